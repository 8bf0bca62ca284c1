// Keeps what was typed into the editor when the reader leaves it, and puts it back when the reader returns.
// The version is kept too, so that an old text never replaces a newer record without a conflict.

import { keep, kept } from "./console.js";

const NAMES = ["key", "value", "notation", "ttl", "version"];

const form = document.getElementById("editor");
const typed = () => Object.fromEntries(NAMES.map((name) => [name, form.elements[name].value]));
const loaded = JSON.stringify(typed());
const { address, editedVersion } = form.dataset;
let isDiscarded = false;

// The answer to a form gets the address of the editor, so that returning to it does not send the form again.
if (address) history.replaceState(null, "", address);

const draft = address ? null : kept("draft");
if (draft && JSON.stringify(draft) !== loaded) {
  for (const name of NAMES) form.elements[name].value = draft[name];
  form.elements.notation.dispatchEvent(new Event("change"));
  document.getElementById("draft").hidden = false;
  document.getElementById("condition").hidden = true; // it names the version that was loaded
}

document.getElementById("discard").addEventListener("click", () => {
  isDiscarded = true;
  sessionStorage.removeItem("draft");
  location.reload();
});

addEventListener("pagehide", () => {
  if (address) keep("draft", { ...typed(), version: editedVersion });
  else if (!isDiscarded && JSON.stringify(typed()) !== loaded) keep("draft", typed());
});
