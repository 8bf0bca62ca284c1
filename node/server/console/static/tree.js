// Fetches the tree of prefixes, so that the records need not wait for its count.

const PAUSE_MS = 500;
const openedAt = performance.now();

// A count that takes long must stay acceptable, or the node would begin another one.
function addressOf(tree, firstAge) {
  const address = new URL(tree.dataset.pending, location);
  const stored = new URL(location).searchParams.get("stored");
  if (stored) address.searchParams.set("stored", stored);
  // The first answer took at most the deadline of a request, which is less than 15 s.
  if (firstAge) address.searchParams.set("age", Number(firstAge) + 15 + Math.ceil((performance.now() - openedAt) / 1000));
  return address;
}

async function load(tree) {
  let firstAge = tree.dataset.age;
  while (tree.dataset.pending) {
    const response = await fetch(addressOf(tree, firstAge));
    const fresh = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("tree");
    if (!fresh) throw new Error(`the answer has the status ${response.status}`);
    tree.replaceWith(fresh);
    tree = fresh;
    firstAge ??= tree.dataset.age;
    if (tree.dataset.pending) await new Promise((resume) => setTimeout(resume, PAUSE_MS));
  }
  const box = tree.querySelector(".scroll");
  const current = tree.querySelector(".current");
  const isBelow = current && current.offsetTop + 3 * current.offsetHeight > box.clientHeight;
  if (isBelow) box.scrollTop = current.offsetTop - box.clientHeight / 3;
}

const tree = document.getElementById("tree");
const offer = tree?.dataset.pending && !tree.dataset.age ? tree.querySelector(".caption a") : null;
if (offer) offer.textContent = "Counting…";
if (tree) {
  load(tree).catch(() => {
    if (offer) offer.textContent = "The count did not arrive. Try again";
  });
}
