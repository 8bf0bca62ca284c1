// Checks the value of a record, or the JSON of a filter, while it is typed. The node checks it again.
// Nothing here parses JSON into objects and writes it back: that would round numbers and drop repeated names.

const PAUSE_MS = 150;
const DEPTH_MAX = 64; // as in nodes
const SPACE = /[ \t\r\n]*/y;
const PLAIN_CHARACTERS = /[^"\\\x00-\x1f]*/y;
const ESCAPE = /\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})/y;
const LITERAL = /-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|true|false|null|NaN|-?Infinity/y;
const JSON_NOTATIONS = ["compact", "spaced"];

const area = document.querySelector("[data-checked]");
const notation = area.form.elements.notation; // a filter has none
const verdict = document.getElementById("verdict");
const jump = document.getElementById("jump");
const indent = document.getElementById("indent");
let markedAt = null;
let timer;

class Broken extends Error {
  constructor(message, at) {
    super(message);
    this.at = at;
  }
}

// Reads JSON as nodes do. `indented` gets its tokens with new white space, and `repeatedAt` the first repeated name.
class Reader {
  at = 0;
  indented = [];
  repeatedAt = null;

  constructor(text) {
    this.text = text;
    if (text.startsWith("\ufeff")) this.indented.push(text[this.at++]);
    this.value(0);
    if (this.next() !== undefined) throw new Broken("more follows after the end", this.at);
  }

  skip(pattern) {
    pattern.lastIndex = this.at;
    const isFound = pattern.test(this.text);
    if (isFound) this.at = pattern.lastIndex;
    return isFound;
  }

  next() {
    this.skip(SPACE);
    return this.text[this.at];
  }

  take(sign) {
    const isNext = this.next() === sign;
    if (isNext) this.indented.push(this.text[this.at++]);
    return isNext;
  }

  expected(what) {
    return new Broken(this.next() === undefined ? `it ends where ${what} must follow` : `expected ${what}`, this.at);
  }

  value(depth) {
    const first = this.next();
    const start = this.at;
    if (first === "{" || first === "[") return this.container(depth + 1);
    if (first === '"') return this.string();
    if (!this.skip(LITERAL)) throw this.expected("a value");
    this.indented.push(this.text.slice(start, this.at));
  }

  string() {
    const start = this.at++;
    do this.skip(PLAIN_CHARACTERS);
    while (this.skip(ESCAPE));
    const last = this.text[this.at];
    if (last === "\\") throw new Broken("a backslash begins no escape", this.at);
    if (last === undefined || last === "\n") throw new Broken("a string has no closing quote", this.at);
    if (last !== '"') throw new Broken("a string has a tab or another control character", this.at);
    const token = this.text.slice(start, ++this.at);
    this.indented.push(token);
    return token;
  }

  name(earlier) {
    if (this.next() !== '"') throw this.expected("a name in double quotes");
    const start = this.at;
    const name = JSON.parse(this.string());
    if (earlier.has(name)) this.repeatedAt ??= start;
    earlier.add(name);
    if (!this.take(":")) throw this.expected("a colon");
    this.indented.push(" ");
  }

  container(depth) {
    if (depth > DEPTH_MAX) throw new Broken(`it has more than ${DEPTH_MAX} levels`, this.at);
    const isObject = this.take("{") || !this.take("[");
    const end = isObject ? "}" : "]";
    const names = new Set();
    if (this.take(end)) return;
    do {
      this.indented.push("\n" + "  ".repeat(depth));
      if (isObject) this.name(names);
      this.value(depth);
    } while (this.take(","));
    this.indented.push("\n" + "  ".repeat(depth - 1));
    if (!this.take(end)) throw this.expected(`a comma or ${end}`);
  }
}

function placeOf(text, at) {
  const lines = text.slice(0, at).split("\n");
  return `line ${lines.length}, column ${[...lines.at(-1)].length + 1}`;
}

// Returns the tone, the message, the position in the text that it is about, and the indented text if it is JSON.
function judged(text) {
  if (!notation && !text.trim()) return ["", "Without a filter, all records match."];
  if (notation?.value === "base64") {
    const at = text.search(/[^A-Za-z0-9+/= \t\n]/);
    if (at >= 0) return ["bad", `Not Base64 at ${placeOf(text, at)}.`, at];
    const signs = text.replace(/\s/g, "");
    const isWhole = signs.length % 4 === 0 && !signs.replace(/==?$/, "").includes("=");
    return isWhole ? ["good", "Valid Base64."] : ["bad", "Not Base64: it has groups of four signs, and = only at its end."];
  }
  const isMeantAsJson = !notation || JSON_NOTATIONS.includes(notation.value) || /^\s*[{[]/.test(text);
  if (!isMeantAsJson) return ["", text ? "Text, not JSON." : "Empty."];
  try {
    const { repeatedAt, indented } = new Reader(text);
    if (repeatedAt === null) return ["good", "Valid JSON.", null, indented.join("")];
    return ["warn", `Valid JSON, but the name at ${placeOf(text, repeatedAt)} is repeated.`, repeatedAt, indented.join("")];
  } catch (error) {
    if (!(error instanceof Broken)) throw error;
    return ["bad", `Not JSON at ${placeOf(text, error.at)}: ${error.message}.`, error.at];
  }
}

function check() {
  clearTimeout(timer);
  const [tone, message, at = null, indented = area.value] = judged(area.value);
  if (verdict.textContent !== message) verdict.textContent = message;
  verdict.className = tone;
  area.setAttribute("aria-invalid", tone === "bad");
  markedAt = at;
  jump.hidden = at === null;
  indent.hidden = indented === area.value;
  return indented;
}

area.addEventListener("input", () => {
  clearTimeout(timer);
  timer = setTimeout(check, PAUSE_MS);
});
notation?.addEventListener("change", check);

jump.addEventListener("click", () => {
  area.setSelectionRange(markedAt, markedAt);
  area.focus(); // which scrolls to the caret
  area.setSelectionRange(markedAt, markedAt + 1);
});

indent.addEventListener("click", () => {
  area.value = check();
  check();
  area.focus();
});

check();
