r"""Translates a regular expression from the syntax of PCRE, which MongoDB has, into that of RE2.

The two read some patterns differently, such as `$` and `\s`, and RE2 lacks the option x. So each token is either given
its meaning in PCRE, or refused. Functions raise BadPattern.
"""

import re
from dataclasses import dataclass, field
from itertools import takewhile
from math import inf
from typing import NamedTuple

REPEATS_MAX = 1_000
"""The largest count in braces that RE2 takes. It would read a far larger one as plain text."""

SLOW_CLASS_EFFORT = 128
"""RE2 needs as long to read `\\pL`, or to fold the case of a wide range, as to write out so many repetitions."""

LINE_START = "(?m:^)"

_ESCAPE = r"\\(?:[pPx]\{[^}]{0,40}\}|[pP].|x[0-9a-fA-F]{2}|0[0-7]{0,2}|.)"
_TOKEN = re.compile(
    r"(?P<quoted>\\Q.*?(?:\\E|\Z))"
    rf"|(?P<escape>{_ESCAPE})"
    r"|(?P<set>\[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\])"
    r"|(?P<comment>\(\?#[^)]*+\))"
    r"|(?P<options>\(\?(?!\))(?P<on>[imsx]*+)(?:-(?P<off>[imsx]*+))?[:)])"
    r"|(?P<group>\((?:\?P?<[A-Za-z_]\w*+>|(?![?*])))"
    r"|(?P<unknown>\([?*]<?.?|\{,[0-9]*\}|[\[\\])"
    r"|(?P<repeat>(?:[*+?]|\{(?P<least>[0-9]++)(?P<comma>,(?P<most>[0-9]*+))?\})[?+]?)"
    r"|(?P<plain>.)",
    re.DOTALL,
)
_IN_SET = re.compile(rf"{_ESCAPE}|\[:\^?[a-z]+:\]", re.DOTALL)
_WIDE_RANGE = re.compile(r"-(?:[^\x00-\u07ff]|\\x\{)")
_SPACES = " \t\n\v\f\r\x85\u200e\u200f\u2028\u2029"
_WITH_VERTICAL_TAB = {r"\s": "[:space:]", r"\S": "[:^space:]"}
_END = r"(?:\n?\z)"
"""PCRE's `$` also holds before a last line feed. RE2 can't look ahead, so this takes the line feed with it."""


class BadPattern(Exception):
    """Its text says why."""


class Translated(NamedTuple):
    """`source` is for RE2, with its options. No match has more characters than `width`, which may be infinite.

    Each text that matches begins with `prefix`, and if the pattern `is_prefix`, each such text matches. `effort` grows
    with the time that RE2 needs before it finds a program too large. The last two say where Python reads it otherwise.
    """

    source: str
    width: float
    prefix: str
    is_prefix: bool
    effort: int
    is_caseless: bool
    escapes: frozenset[str]


@dataclass(slots=True)
class _Group:
    """`width` is that of the present branch, and `last_width` that of its last item, if that can be repeated."""

    options: set[str]
    width: float = 0.0
    last_width: float | None = None
    widths: list[float] = field(default_factory=list)
    has_ended: bool = False
    """Whether the present branch may have passed a `$`."""
    has_ended_branch: bool = False


def translated(pattern: str, options: str) -> Translated:
    r"""`options` has letters of imsx.

    >>> translated(r"^ab c+ \s  # a comment", "x")[:3]
    ('\\Aabc+[[:space:]]', inf, 'ab')
    """
    return _Translator(options).run(pattern)


class _Translator:
    def __init__(self, options: str) -> None:
        self._groups = [_Group(set(options))]
        self._source: list[str] = []
        self._literals: list[str | None] = []
        """For each item of `_source`, the one character that it matches."""
        self._effort = 0
        self._is_caseless = False
        self._escapes: set[str] = set()

    def run(self, pattern: str) -> Translated:
        at = 0
        while token := _TOKEN.match(pattern, at):
            at = token.end()
            if token[0] == "#" and "x" in self._group.options:
                at = pattern.find("\n", at) + 1 or len(pattern)
            else:
                self._take(token)
        if len(self._groups) > 1:
            raise BadPattern("a ( is not closed")
        is_anchored = self._source[:1] == [r"\A"] and not self._group.widths
        prefix = "".join(map(str, takewhile(bool, self._literals[1:]))) if is_anchored else ""
        return Translated(
            source="".join(self._source),
            width=max([self._group.width, *self._group.widths]),
            prefix=prefix,
            is_prefix=bool(prefix) and len(prefix) == len(self._source) - 1,
            effort=self._effort,
            is_caseless=self._is_caseless,
            escapes=frozenset(self._escapes),
        )

    @property
    def _group(self) -> _Group:
        return self._groups[-1]

    def _take(self, token: re.Match[str]) -> None:
        text = token[0]
        match token.lastgroup:
            case "quoted":
                for character in text[2:].removesuffix(r"\E"):
                    self._literal(character)
            case "escape":
                self._escape(text)
            case "set":
                self._set(text)
            case "options":
                self._options(token)
            case "group":
                self._open(self._group.options)
            case "repeat":
                self._repeat(token)
            case "plain":
                self._plain(text)
            case "unknown":
                raise BadPattern(_why_unknown(text))

    def _options(self, token: re.Match[str]) -> None:
        """For the rest of the present group, or for a new one."""
        options = (self._group.options | set(token["on"])) - set(token["off"] or "")
        if token[0].endswith(":"):
            self._open(options)
        else:
            self._group.options = options
            self._group.last_width = None

    def _plain(self, character: str) -> None:
        options = self._group.options
        match character:
            case ")":
                self._close()
            case "|":
                self._branch()
            case ".":
                self._item("(?s:.)" if "s" in options else ".")
            case "^":
                self._assertion(LINE_START if "m" in options else r"\A")
            case "$" if "m" in options:
                self._assertion("(?m:$)")
            case "$":
                self._end()
            case _ if character not in _SPACES or "x" not in options:
                self._literal(character)

    def _escape(self, text: str) -> None:
        self._escapes.add(text[:2])
        if text == r"\Z":
            self._end()
        elif text in (r"\A", r"\z", r"\b", r"\B"):
            self._assertion(text)
        elif _is_quoting(text):
            self._literal(text[1])
        else:
            self._set(f"[{text}]")

    def _set(self, text: str) -> None:
        inner = _IN_SET.sub(lambda found: self._in_set(found[0]), text[1:-1])
        if "i" in self._group.options:
            self._effort += SLOW_CLASS_EFFORT * len(_WIDE_RANGE.findall(inner))
        self._item(self._in_case(f"[{inner}]"))

    def _in_set(self, text: str) -> str:
        self._escapes.add(text[:2])
        if text.startswith("["):
            return text
        if _is_quoting(text):
            return _quoted(text[1])
        if text[1] in "123456789gk":
            raise BadPattern(f"{text} is a backreference, whose time has no bound")
        if text[1] not in "dDwWsSafnrt0xpP":
            raise BadPattern(rf"{text} is not known here: write a character as it is, or as in \x{{20AC}}")
        if text[1] in "pP":
            self._effort += SLOW_CLASS_EFFORT
        return _WITH_VERTICAL_TAB.get(text, text)

    def _literal(self, character: str) -> None:
        self._item(self._in_case(_quoted(character)))
        if "i" not in self._group.options:
            self._literals[-1] = character

    def _in_case(self, source: str) -> str:
        if "i" not in self._group.options:
            return source
        self._is_caseless = True
        return f"(?i:{source})"

    def _item(self, source: str) -> None:
        self._check_not_ended()
        self._group.width += 1
        self._group.last_width = 1
        self._write(source)

    def _assertion(self, source: str) -> None:
        self._check_not_ended()
        self._group.last_width = None
        self._write(source)

    def _end(self) -> None:
        self._group.width += 1
        self._group.last_width = None
        self._group.has_ended = True
        self._write(_END)

    def _check_not_ended(self) -> None:
        if self._group.has_ended:
            raise BadPattern(r"it goes on after $: write \$ for a dollar, \z for the very end, or give the option m")

    def _open(self, options: set[str]) -> None:
        self._check_not_ended()
        self._groups.append(_Group(options))
        self._write("(?:")

    def _branch(self) -> None:
        group = self._group
        group.widths.append(group.width)
        group.has_ended_branch |= group.has_ended
        group.width = 0.0
        group.last_width = None
        group.has_ended = False
        self._write("|")

    def _close(self) -> None:
        if len(self._groups) == 1:
            raise BadPattern("a ) closes nothing")
        inner = self._groups.pop()
        self._group.last_width = max([inner.width, *inner.widths])
        self._group.width += self._group.last_width
        self._group.has_ended = inner.has_ended or inner.has_ended_branch
        self._write(")")

    def _repeat(self, token: re.Match[str]) -> None:
        """Whether a repetition is lazy changes which match is found, but not whether there is one."""
        text, group = token[0], self._group
        if len(text) > 1 and text.endswith("+"):
            raise BadPattern(f"{text[:20]} is possessive, which needs backtracking")
        if group.last_width is None:
            raise BadPattern(rf"{text[:20]} has nothing to repeat: write \{text[0]} for the character")
        source = text[0]
        most = 1 if source == "?" else inf
        if token["least"]:
            counts = [int(each) for each in (token["least"], token["most"]) if each]
            if max(counts) > REPEATS_MAX:
                raise BadPattern(f"a count in braces is at most {REPEATS_MAX}")
            is_open = token["comma"] == ","
            most = inf if is_open else counts[-1]
            source = f"{{{counts[0]},{'' if is_open else counts[-1]}}}"
            self._effort += counts[-1]
        if most > 1 and group.last_width:
            group.width += group.last_width * (most - 1)
        group.last_width = None
        self._literals[-1] = None
        self._write(source)

    def _write(self, source: str) -> None:
        self._source.append(source)
        self._literals.append(None)


def _is_quoting(escape: str) -> bool:
    return not (escape[1].isascii() and escape[1].isalnum())


def _quoted(character: str) -> str:
    return character if character.isalnum() or not character.isascii() else rf"\x{ord(character):02x}"


def _why_unknown(text: str) -> str:
    if text in ("(?=", "(?!", "(?<=", "(?<!"):
        return f"{text} is a lookaround, whose time has no bound: join two conditions with $and or $not"
    if text.startswith("{"):
        return f"versions of PCRE read {text[:20]} differently: write {{0{text[1:20]}"
    if text == "[":
        return "a [ is not closed"
    if text == "\\":
        return "it ends in a backslash"
    return f"the group {text!a} is not known here: backreferences, recursion and conditions have no bound on their time"
