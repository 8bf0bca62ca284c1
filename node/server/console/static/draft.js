// Keeps what was typed into the editor of each record until it is saved or discarded, and puts it back when the reader
// opens that editor again. The version is kept too, so that an old text never replaces a newer record without a conflict.

import { storageName } from "./console.js";

const NAMES = ["key", "value", "notation", "ttl", "version", "earlier_ttl", "earlier_entries"];

const form = document.getElementById("editor");
const typed = () => Object.fromEntries(NAMES.map((name) => [name, form.elements[name].value]));
const loaded = JSON.stringify(typed());
const { editedVersion } = form.dataset;
const isRefused = editedVersion !== undefined;
let isOutdated = false;

// Returning to the answer to a form must not send the form again.
if (isRefused) history.replaceState(null, "", location.href);

const draft = isRefused ? null : sessionStorage.getItem(storageName());
if (draft && draft !== loaded) {
  for (const [name, text] of Object.entries(JSON.parse(draft))) form.elements[name].value = text;
  form.elements.notation.dispatchEvent(new Event("change"));
  document.getElementById("draft").hidden = false;
  document.getElementById("condition").hidden = true; // it names the version that was loaded
}

function keepDraft() {
  if (isOutdated) return;
  const text = JSON.stringify(isRefused ? { ...typed(), version: editedVersion } : typed());
  if (isRefused || text !== loaded) sessionStorage.setItem(storageName(), text);
  else sessionStorage.removeItem(storageName());
}

function discard() {
  isOutdated = true;
  sessionStorage.removeItem(storageName());
}

document.getElementById("cancel").addEventListener("click", discard);
document.getElementById("discard").addEventListener("click", () => {
  discard();
  location.reload();
});

// console.js removes the draft of this name once the record is saved.
form.addEventListener("submit", () => sessionStorage.setItem("sent", storageName()));

addEventListener("pagehide", keepDraft);
addEventListener("beforeunload", (event) => {
  try {
    keepDraft();
  } catch {
    event.preventDefault(); // the tab's storage is full, so the browser asks before the text is lost
  }
});

// A page that the browser has kept in memory may show a text that has been saved since.
addEventListener("pageshow", (event) => {
  if (!event.persisted) return;
  isOutdated = true;
  location.reload();
});
