// Keeps the element #live up to date, and says so when the node does not answer.
// The node renders all HTML. No script here makes markup from a text.

const INTERVAL_MS = 2000;
const TIMEOUT_MS = 12000; // more than the deadline of a request

const live = document.getElementById("live");
const notice = document.getElementById("connection");
const pause = document.getElementById("pause");
const isRetried = "retried" in document.body.dataset;
let answeredAt = new Date();
let isLeaving = false;
let sentAt = -Infinity;

export const isPaused = () => pause.classList.contains("paused");

// Calls `resumed` whenever the reader ends a pause.
export function offerPause(resumed) {
  const label = () => (pause.textContent = isPaused() ? "Paused · Resume" : "Live · Pause");
  label();
  pause.hidden = false;
  pause.addEventListener("click", () => {
    pause.classList.toggle("paused");
    label();
    if (!isPaused()) resumed?.();
  });
}

// Where a page keeps what its reader needs later. That stays in this tab, and only its user gets it back.
// Another cluster may answer at this address later, as through a forwarded port, and have a user of the same name.
const { cluster, user } = document.body.dataset;
export const storageName = () => `${cluster} ${user} ${location.pathname}${location.search}`;

// Links to this page at the other nodes that answered last. Behind a proxy their addresses would be of no use.
function otherNodes() {
  const rows = [...document.querySelectorAll("[data-http]")];
  if (!rows.some((row) => row.dataset.http === location.host)) return [];
  return rows
    .filter((row) => row.dataset.http !== location.host)
    .slice(0, 3)
    .map((row) => {
      const link = document.createElement("a");
      link.href = `${location.protocol}//${row.dataset.http}${location.pathname}`;
      link.textContent = `Open at ${row.dataset.name}`;
      return link;
    });
}

function showProblem(problem) {
  const age = live ? ` This page shows the state of ${answeredAt.toLocaleTimeString()}.` : "";
  const text = `${problem}${age} Trying again…`;
  if (notice.hidden || notice.firstChild.textContent !== text) {
    const span = document.createElement("span");
    span.textContent = text;
    notice.replaceChildren(span, ...otherNodes());
  }
  notice.hidden = false;
  live?.classList.add("outdated");
}

function showRecovery() {
  answeredAt = new Date();
  notice.hidden = true;
  live?.classList.remove("outdated");
}

async function refresh() {
  const isPage = live || isRetried;
  const address = isPage ? location.pathname + location.search : "/health/ready";
  let response, text;
  try {
    response = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch {
    return showProblem("The node that serves this page does not answer.");
  }
  if (isLeaving) return; // signing out makes this answer a 401, and following that would cancel the form
  if (!isPage) return response.status >= 500 ? showProblem("The node that serves this page is not ready.") : showRecovery();
  const page = new DOMParser().parseFromString(text, "text/html");
  const fresh = page.getElementById("live");
  if (isRetried) return response.status >= 500 || response.status === 429 ? showRecovery() : location.reload();
  if (response.status === 401 || response.redirected) return location.assign(address);
  if (!fresh) return showProblem(page.querySelector("#error span")?.textContent ?? `The answer has the status ${response.status}.`);
  if (isPaused()) return;
  Idiomorph.morph(live, fresh, { callbacks: { beforeNodeMorphed: (old) => old.dataset?.kept === undefined } });
  showRecovery();
  live.dispatchEvent(new Event("refreshed"));
}

async function keepRefreshing() {
  try {
    if (!document.hidden && !isPaused()) await refresh();
  } finally {
    setTimeout(keepRefreshing, INTERVAL_MS);
  }
}

// A form that changes something is sent once, also after a double click. One that got no answer can be sent again.
document.addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (performance.now() - sentAt < TIMEOUT_MS) return event.preventDefault();
  sentAt = performance.now();
  isLeaving = event.target.matches("#sign-out");
});
addEventListener("pageshow", () => (sentAt = -Infinity));

for (const button of document.querySelectorAll("[data-copies]")) {
  button.hidden = false;
  button.addEventListener("click", () => {
    getSelection().selectAllChildren(document.getElementById(button.dataset.copies));
    // Without HTTPS there is no navigator.clipboard.
    button.textContent = document.execCommand("copy") ? "Copied" : "Press Ctrl-C";
  });
}

if (live) offerPause();
setTimeout(keepRefreshing, INTERVAL_MS);

// A message about what was done is not repeated when the page is loaded again.
const address = new URL(location);
if (address.searchParams.has("ended")) sessionStorage.clear(); // after signing out, no record stays in the tab
const isSaved = address.pathname.endsWith("/record") && ["saved", "unchanged"].includes(address.searchParams.get("done"));
if (isSaved) sessionStorage.removeItem(sessionStorage.getItem("sent"));
if (address.searchParams.has("done")) {
  address.searchParams.delete("done");
  history.replaceState(null, "", address);
}

// Ctrl-Enter sends a form from its text area.
document.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) event.target.form?.requestSubmit();
});
