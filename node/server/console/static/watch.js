// Shows the changes of a watch. After an interruption, the browser continues it from the id of the last event.

import { isPaused, offerPause } from "./console.js";

const ROWS_MAX = 100;
const DRAW_MS = 200;
const RECONNECT_MS = 2000;
const TONES = { set: "good", delete: "bad", expire: "warn" };

const watch = document.getElementById("watch");
const state = document.getElementById("watch-state");
const problem = document.getElementById("watch-problem");
const rows = watch.querySelector("tbody");
let waiting = [];
let count = 0;
let connection = "connecting";

function rowOf(change) {
  const row = watch.querySelector("template").content.firstElementChild.cloneNode(true);
  const [time, kind, key, value, version] = row.cells;
  time.textContent = change.seenAt.toLocaleTimeString();
  kind.firstChild.textContent = change.kind;
  kind.firstChild.classList.add(TONES[change.kind]);
  key.firstChild.textContent = change.key;
  if (change.link) key.firstChild.href = change.link;
  value.textContent = change.value;
  version.textContent = change.version;
  return row;
}

function draw() {
  const shown = count > ROWS_MAX ? `, the last ${ROWS_MAX} shown` : "";
  state.textContent = count ? `${connection}, ${count.toLocaleString("en")} so far${shown}` : connection;
  if (isPaused() || !waiting.length) return;
  rows.prepend(...waiting.map(rowOf).reverse());
  waiting = [];
  while (rows.children.length > ROWS_MAX) rows.lastElementChild.remove();
  watch.querySelector(".scroll").hidden = false;
  watch.querySelector(".empty").hidden = true;
}

function showProblem(text) {
  problem.textContent = text;
  problem.hidden = false;
}

function connect(after = "") {
  const address = new URL(watch.dataset.events, location);
  if (after) address.searchParams.set("after", after);
  const events = new EventSource(address);
  events.onopen = () => (connection = "watching");
  events.onmessage = (event) => {
    const seenAt = new Date();
    const changes = JSON.parse(event.data);
    count += changes.length;
    waiting = [...waiting, ...changes.map((change) => ({ ...change, seenAt }))].slice(-ROWS_MAX);
    after = event.lastEventId;
  };
  events.onerror = () => {
    connection = "reconnecting";
    if (events.readyState !== EventSource.CLOSED) return;
    // The browser gives up after the error page of a proxy. Scripts know only the ids of events with changes.
    if (!after) showProblem("The watch was interrupted. Changes of that time are missing.");
    setTimeout(() => connect(after), RECONNECT_MS);
  };
  events.addEventListener("problem", (event) => {
    const { status, detail } = JSON.parse(event.data);
    if (status === 429 || status === 503) return;
    events.close();
    connection = "ended";
    showProblem(`The watch has ended: ${detail}.`);
  });
}

offerPause(draw);
setInterval(draw, DRAW_MS);
connect();
