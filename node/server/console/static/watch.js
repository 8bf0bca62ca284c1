// Shows the changes of a watch. It continues from the id of the last event, so an interruption loses no change.
//
// A browser has only six connections to a node. So the tabs that watch count each other, and if they are too many to
// keep a stream each, they take turns.

import { isPaused, offerPause, storageName } from "./console.js";

const ROWS_MAX = 100;
const DRAW_MS = 200;
const RECONNECT_MS = 1000;
const STREAMS_MAX = 3;
const PAUSE_PER_TAB_MS = 400;
const TONES = { set: "good", delete: "bad", expire: "warn" };

const watch = document.getElementById("watch");
const state = document.getElementById("watch-state");
const problem = document.getElementById("watch-problem");
const rows = watch.querySelector("tbody");
const hasReturned = ["back_forward", "reload"].includes(performance.getEntriesByType("navigation")[0]?.type);
const tabs = new BroadcastChannel("watches");
const thisTab = Math.random();
const otherTabs = new Set();
const takesTurns = () => otherTabs.size >= STREAMS_MAX;
let { latest, count, position } = (hasReturned && JSON.parse(sessionStorage.getItem(storageName()))) || { latest: [], count: 0, position: "" };
let drawnCount = 0;
let stream;
let isTurn = false;
let hasLeft = false;
let connection = "connecting";

function rowOf(change) {
  const row = watch.querySelector("template").content.firstElementChild.cloneNode(true);
  const [time, kind, key, value, version] = row.cells;
  time.textContent = new Date(change.seenAt).toLocaleTimeString();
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
  const how = connection === "watching" && takesTurns() ? `watching in turns with ${otherTabs.size} other tabs` : connection;
  state.textContent = count ? `${how}, ${count.toLocaleString("en")} so far${shown}` : how;
  if (isPaused() || drawnCount === count) return;
  rows.prepend(...latest.slice(drawnCount - count).map(rowOf).reverse());
  drawnCount = count;
  while (rows.children.length > ROWS_MAX) rows.lastElementChild.remove();
  watch.querySelector(".scroll").hidden = false;
  watch.querySelector(".empty").hidden = true;
}

function showProblem(text) {
  problem.textContent = text;
  problem.hidden = false;
}

function receive(event) {
  const { id, event: type, data } = Object.fromEntries(event.split("\n").map((line) => line.split(/: ?(.*)/s, 2)));
  if (type === "problem") {
    const { status, detail } = JSON.parse(data);
    connection = status === 429 || status === 503 ? "reconnecting" : "ended";
    if (connection === "ended") showProblem(`The watch has ended: ${detail}.`);
    return;
  }
  connection = "watching";
  position = id ?? position;
  if (!data) return;
  const changes = JSON.parse(data).map((change) => ({ ...change, seenAt: Date.now() }));
  count += changes.length;
  latest = [...latest, ...changes].slice(-ROWS_MAX);
}

// Reads one stream to its end. An EventSource would hide the ids of events without changes, which the next one needs.
async function read() {
  isTurn = takesTurns();
  const address = new URL(watch.dataset.events, location);
  if (position) address.searchParams.set("after", position);
  if (isTurn) address.searchParams.set("turn", "on");
  stream = new AbortController();
  const response = await fetch(address, { signal: stream.signal });
  if (!response.ok) throw new Error(`the answer has the status ${response.status}`);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const events = (rest + part.value).split("\n\n");
    rest = events.pop();
    events.forEach(receive);
    giveWay();
  }
}

// Ends a lasting stream that other tabs leave no room for, as soon as it has a position from which to continue.
function giveWay() {
  if (takesTurns() && !isTurn && position) stream.abort();
}

async function follow() {
  while (connection !== "ended" && !hasLeft) {
    try {
      await read();
    } catch {
      if (!stream.signal.aborted) connection = "reconnecting";
    }
    // A turn takes a second, so all tabs together use fewer than two connections on average.
    const pause = takesTurns() ? otherTabs.size * PAUSE_PER_TAB_MS * (1 + Math.random()) : RECONNECT_MS;
    await new Promise((resume) => setTimeout(resume, pause));
  }
}

tabs.onmessage = ({ data: [news, tab] }) => {
  if (news === "closed") return otherTabs.delete(tab);
  if (news === "opened") tabs.postMessage(["open", thisTab]);
  otherTabs.add(tab);
  giveWay();
};
tabs.postMessage(["opened", thisTab]);

addEventListener("pagehide", () => {
  hasLeft = true;
  stream.abort();
  tabs.postMessage(["closed", thisTab]);
  tabs.close();
  const kept = connection === "ended" ? null : { latest, count, position }; // a new watch would leave a gap
  sessionStorage.setItem(storageName(), JSON.stringify(kept));
});
addEventListener("pageshow", (event) => event.persisted && location.reload());

offerPause(draw);
setInterval(draw, DRAW_MS);
follow();
