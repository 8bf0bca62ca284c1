r"""Parses a regular expression into a postfix program, from which pattern_automaton.py builds an automaton.

Each token gets the meaning that it has in the pattern's dialect, or is refused. The dialects are PCRE, which MongoDB
uses, and Python's `re`. Functions raise BadPattern.
"""

import re
import sys
from dataclasses import dataclass
from enum import Enum, auto
from itertools import groupby, takewhile
from typing import NamedTuple, TypeAlias

from .pattern_characters import (
    POSIX_CLASSES,
    Assertion,
    CharacterSet,
    CharacterTest,
    Dialect,
    property_test,
    shorthand_test,
)

REPEATS_MAX = 1_000
INSTRUCTIONS_MAX = 20_000
"""The limit for all patterns of a filter together. It bounds their memory, and the time for one character."""
PROPERTIES_MAX = 32
"""The different names after `\\p` in a pattern. Looking up a script can't pause."""

_ESCAPE = r"\\(?:[pPx]\{[^}]{0,40}\}|[pP].|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|0[0-7]{0,2}|.)"
_POSIX_CLASS = r"\[:\^?[a-z]+:\]"
_HEXADECIMAL = re.compile(r"\\[xuU]\{?([0-9a-fA-F]+)\}?")
_CONTROLS = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}
_ASSERTIONS = {
    r"\A": Assertion.TEXT_START,
    r"\z": Assertion.TEXT_END,
    r"\b": Assertion.WORD_BOUNDARY,
    r"\B": Assertion.NO_WORD_BOUNDARY,
}
_COUNTS: dict[str, tuple[int, int | None]] = {"*": (0, None), "+": (1, None), "?": (0, 1)}


class BadPattern(Exception):
    """A pattern is invalid or not supported. The message says why."""


class Operation(Enum):
    """An operator of the program. EMPTY has no operand, OPTIONAL (`?`) and LOOP (`+`) one, and the others two."""

    EMPTY = auto()
    OPTIONAL = auto()
    LOOP = auto()
    SEQUENCE = auto()
    EITHER = auto()


Instruction: TypeAlias = str | CharacterSet | Assertion | Operation | int
"""A string is one literal character. A number n joins the n copies of a test x before it into `x{0,n}`."""


class PatternProgram(NamedTuple):
    """A parsed pattern: its postfix instructions, and the literals that every match has.

    A matching text starts with `prefix` and contains `required`. If `is_prefix`, the prefix alone decides.
    In lower case, it also contains `required_lower`, which is ASCII.
    """

    instructions: list[Instruction]
    dialect: Dialect
    prefix: str
    is_prefix: bool
    required: str
    required_lower: str
    is_caseless: bool
    escapes: frozenset[str]


class _Syntax(NamedTuple):
    token: re.Pattern[str]
    set_item: re.Pattern[str]
    ignored: re.Pattern[str]
    """What the option x skips."""


def _syntax(*, set_item: str, comment: str, ignored: str) -> _Syntax:
    token = (
        r"(?P<quoted>\\Q.*?(?:\\E|\Z))"
        rf"|(?P<escape>{_ESCAPE})"
        rf"|(?P<set>\[\^?+\]?+(?:{set_item}|[^\]])*+\])"
        rf"|(?P<comment>\(\?#(?:{comment})*+\))"
        r"|(?P<options>\(\?(?!\))(?P<on>[imsx]*+)(?:-(?P<off>[imsx]*+))?[:)])"
        r"|(?P<group>\((?:\?P?<[A-Za-z_]\w*+>|(?![?*])))"
        r"|(?P<unknown>\(\?[imsx-]{0,9}[auLUJn]|\([?*]<?.?|\{,[0-9]*\}|[\[\\])"
        r"|(?P<repeat>(?:[*+?]|\{(?P<least>[0-9]++)(?P<comma>,(?P<most>[0-9]*+))?\})[?+]?)"
        r"|(?P<plain>.)"
    )
    return _Syntax(*(re.compile(each, re.DOTALL) for each in (token, f"{set_item}|.", ignored)))


_PCRE = _syntax(
    set_item=f"{_ESCAPE}|{_POSIX_CLASS}", comment="[^)]", ignored=r"[ \t-\r\x85\u200e\u200f\u2028\u2029]|#[^\n]*"
)
_PYTHON = _syntax(set_item=_ESCAPE, comment=r"\\.|[^)]", ignored=r"[ \t-\r]|#(?:\\.|[^\n])*")


@dataclass(slots=True)
class _Group:
    """An open group. `items` counts its current branch. The last item starts at `repeatable_start`, if repeatable."""

    options: set[str]
    start: int = 0
    items: int = 0
    branches: int = 0
    repeatable_start: int | None = None
    has_ended: bool = False
    """Whether the current branch has passed a `$`."""


def parse_program(pattern: str, options: str) -> PatternProgram:
    r"""Parses a pattern. `options` has letters of imsx.

    >>> program = parse_program(r"^ab c+ \s milk # a comment", "x")
    >>> program.prefix, program.required
    ('ab', 'milk')
    """
    dialect = next(each for each in Dialect if pattern.startswith(each.value))
    return _Parser(options, dialect).run(pattern)


def check_size(instructions: int) -> None:
    if instructions > INSTRUCTIONS_MAX:
        raise BadPattern("the patterns of the filter are too large: use smaller counts in braces, or * and +")


class _Parser:
    """Emits the instructions token by token, with a stack of open groups: `ab|c` gives a, b, SEQUENCE, c, EITHER.

    An *item* is a character test, an assertion or a group. A quantifier rewrites the instructions of the last item.
    """

    def __init__(self, options: str, dialect: Dialect) -> None:
        self._dialect = dialect
        self._syntax = _PCRE if dialect is Dialect.PCRE else _PYTHON
        self._group = _Group(set(options))
        self._outer_groups: list[_Group] = []
        self._instructions: list[Instruction] = []
        self._outline: list[Instruction | None] = []
        """The items outside of groups, with None for a group or a repetition."""
        self._discarded = 0  # instructions that `{0}` has removed, which still count for the limit
        self._is_caseless = False
        self._escapes: set[str] = set()
        self._properties: set[str] = set()

    def run(self, pattern: str) -> PatternProgram:
        at = 0
        while token := self._syntax.token.match(pattern, at):
            if "x" in self._group.options and (ignored := self._syntax.ignored.match(pattern, at)):
                at = ignored.end()
            else:
                at = token.end()  # `_take` skips comments
                self._take(token)
        if self._outer_groups:
            raise BadPattern("a ( is not closed")
        outline = [] if self._group.branches else self._outline
        self._end_branch()
        literals = [each if isinstance(each, str) else "" for each in outline]
        prefix = "".join(takewhile(bool, literals[1:])) if outline[:1] == [Assertion.TEXT_START] else ""
        return PatternProgram(
            instructions=self._instructions,
            dialect=self._dialect,
            prefix=prefix,
            is_prefix=bool(prefix) and len(prefix) == len(outline) - 1,
            required=_longest_run(literals),
            required_lower=_longest_run([_caseless_literal(each) for each in outline]),
            is_caseless=self._is_caseless,
            escapes=frozenset(self._escapes),
        )

    def _take(self, token: re.Match[str]) -> None:
        text = token[0]
        match token.lastgroup:
            case "quoted":
                for character in text[2:].removesuffix(r"\E"):
                    self._literal(character)
            case "escape":
                self._escape(text)
            case "set":
                self._set(text[1:-1])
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
        """Sets inline options for the rest of the current group, or opens a new group with them."""
        options = (self._group.options | set(token["on"])) - set(token["off"] or "")
        if token[0].endswith(":"):
            self._open(options)
        else:
            self._group.options = options
            self._group.repeatable_start = None

    def _plain(self, character: str) -> None:
        options = self._group.options
        match character:
            case ")":
                self._close()
            case "|":
                self._end_branch()
            case ".":
                self._item(CharacterSet(() if "s" in options else (("\n", "\n"),), is_negated=True))
            case "^":
                self._item(Assertion.LINE_START if "m" in options else Assertion.TEXT_START)
            case "$":
                self._item(Assertion.LINE_END if "m" in options else Assertion.LAST_LINE_END)
            case _:
                self._literal(character)

    def _escape(self, text: str) -> None:
        self._escapes.add(text[:2])
        if text == r"\Z":
            self._item(Assertion.LAST_LINE_END if self._dialect is Dialect.PCRE else Assertion.TEXT_END)
        elif text in _ASSERTIONS:
            self._item(_ASSERTIONS[text])
        elif _is_quoting(text):
            self._literal(text[1])
        else:
            self._set(text)

    def _set(self, inner: str) -> None:
        remaining = self._syntax.set_item.findall(inner.removeprefix("^"))[::-1]  # reversed, to pop the next
        ranges = []
        classes = []
        while remaining:
            text = remaining.pop()
            if _is_class(text):
                classes.append(self._class(text))
                continue
            low = high = _character(text)
            if len(remaining) > 1 and remaining[-1] == "-":
                remaining.pop()
                end = remaining.pop()
                if _is_class(end) or (high := _character(end)) < low:
                    raise BadPattern(rf"{text + '-' + end!r} is not a range: write \- for a hyphen")
            ranges.append((low, high))
        self._item(CharacterSet(tuple(ranges), tuple(classes), inner.startswith("^"), "i" in self._group.options))

    def _class(self, text: str) -> tuple[CharacterTest, bool]:
        self._escapes.add(text[:2])
        is_caseless = "i" in self._group.options and self._dialect is Dialect.PCRE
        if text.startswith("["):
            name = text.strip("[:^]")
            if (members := POSIX_CLASSES.get("alpha" if is_caseless and name in ("lower", "upper") else name)) is None:
                raise BadPattern(f"there is no class {text[:40]}")
            return members.__contains__, "^" in text
        if text[1] not in "pP":
            return shorthand_test(text[1].lower(), self._dialect), text[1].isupper()
        name = text[2:].removeprefix("{").removesuffix("}")
        self._properties.add(name)
        if len(self._properties) > PROPERTIES_MAX:
            raise BadPattern(f"a pattern names at most {PROPERTIES_MAX} Unicode categories and scripts")
        if (test := property_test(name.removeprefix("^"), is_caseless=is_caseless)) is None:
            raise BadPattern(f"{name!r} is neither a Unicode category such as Lu, nor a script such as Greek")
        return test, text[1].isupper() != name.startswith("^")

    def _literal(self, character: str) -> None:
        if "i" in self._group.options:
            self._item(CharacterSet(((character, character),), is_caseless=True))
        else:
            self._item(character)

    def _item(self, item: str | CharacterSet | Assertion) -> None:
        group = self._group
        if group.has_ended and not isinstance(item, Assertion):
            raise BadPattern(r"it continues after $: write \$ for a dollar sign, or give the option m")
        self._start_item(item)
        group.has_ended |= item is Assertion.LAST_LINE_END
        group.repeatable_start = None if isinstance(item, Assertion) else len(self._instructions)
        self._is_caseless |= isinstance(item, CharacterSet) and item.is_caseless
        self._instructions.append(item)

    def _start_item(self, item: Instruction | None) -> None:
        """Joins the previous item to those before it, now that no quantifier can follow it."""
        if self._group.items > 1:
            self._instructions.append(Operation.SEQUENCE)
        self._group.items += 1
        if not self._outer_groups:
            self._outline.append(item)

    def _open(self, options: set[str]) -> None:
        self._start_item(None)
        self._outer_groups.append(self._group)
        self._group = _Group(options, start=len(self._instructions), has_ended=self._group.has_ended)

    def _end_branch(self) -> None:
        group = self._group
        if group.items != 1:  # joins the last item to those before it, or stands for an empty branch
            self._instructions.append(Operation.SEQUENCE if group.items else Operation.EMPTY)
        if group.branches:
            self._instructions.append(Operation.EITHER)
        self._group = _Group(group.options, start=group.start, branches=group.branches + 1)

    def _close(self) -> None:
        if not self._outer_groups:
            raise BadPattern("a ) closes nothing")
        self._end_branch()
        start = self._group.start
        self._group = self._outer_groups.pop()
        self._group.repeatable_start = start

    def _repeat(self, token: re.Match[str]) -> None:
        """Applies a quantifier. Laziness is ignored: it changes which match is found, but not whether there is one."""
        text, start = token[0], self._group.repeatable_start
        if len(text) > 1 and text.endswith("+"):
            raise BadPattern(f"{text[:20]} is possessive, which needs backtracking")
        if start is None:
            raise BadPattern(rf"{text[:20]} has nothing to repeat: write \{text[0]} for the character")
        least, most = _counts(token)
        if most == 0:  # it would hide the work of expanding its item from the size limit
            self._discarded += len(self._instructions) - start
        copies = max(1, least, most or 0)
        check_size(self._discarded + start + (len(self._instructions) - start) * copies)
        if copies > 1 or most == 0:
            self._instructions[start:] = _repeated(self._instructions[start:], least, most)
        else:
            self._instructions += [Operation.LOOP] * (most is None) + [Operation.OPTIONAL] * (least == 0)
        self._group.repeatable_start = None
        self._outline[-1] = None


def _longest_run(characters: list[str]) -> str:
    """The longest run of literals. The last wins a tie, because the automaton looks for the first anyway."""
    runs = ["".join(run) for is_literal, run in groupby(characters, bool) if is_literal]
    return max(reversed(runs), key=len, default="")


def _caseless_literal(item: Instruction | None) -> str:
    if isinstance(item, CharacterSet) and item.is_caseless and item.literal.isascii():
        return item.literal.lower()
    return ""


def _counts(token: re.Match[str]) -> tuple[int, int | None]:
    if not token["least"]:
        return _COUNTS[token[0][0]]
    least = int(token["least"])
    most = int(token["most"] or least)
    if not least <= most <= REPEATS_MAX:
        raise BadPattern(f"a count in braces is at most {REPEATS_MAX}, and the smaller one comes first")
    return least, None if token["comma"] == "," else most


def _repeated(item: list[Instruction], least: int, most: int | None) -> list[Instruction]:
    if most is None:
        return [*item * least, Operation.LOOP, *[Operation.SEQUENCE] * (least - 1)]
    spare = most - least
    optional: list[Instruction]
    if not spare:
        optional = [Operation.EMPTY]
    elif len(item) == 1 and isinstance(item[0], str | CharacterSet):
        optional = [*item * spare, spare]
    else:  # nested as in (x(x)?)?, so that each copy leads only to the next
        optional = [*item * spare, Operation.OPTIONAL, *[Operation.SEQUENCE, Operation.OPTIONAL] * (spare - 1)]
    return [*item * least, *optional, *[Operation.SEQUENCE] * least]


def _is_class(text: str) -> bool:
    return len(text) > 1 and (text[0] == "[" or text[1] in "dDwWsSpP")


def _is_quoting(escape: str) -> bool:
    return not (escape[1].isascii() and escape[1].isalnum())


def _character(text: str) -> str:
    """Decodes a literal character or an escape."""
    if len(text) == 1 or _is_quoting(text):
        return text[-1]
    if text[1] in _CONTROLS:
        return _CONTROLS[text[1]]
    if text[1] == "0":
        return chr(int(text[1:], 8))
    if (digits := _HEXADECIMAL.fullmatch(text)) and int(digits[1], 16) <= sys.maxunicode:
        return chr(int(digits[1], 16))
    if text[1] in "123456789gk":
        raise BadPattern(f"{text} is a backreference, whose time has no bound")
    raise BadPattern(rf"{text} is not known here: write a character as it is, or as in \u20AC")


def _why_unknown(text: str) -> str:
    if text in ("(?=", "(?!", "(?<=", "(?<!"):
        return f"{text} is a lookaround, whose time has no bound: join two conditions with $and or $not"
    if text.startswith("(?") and text[-1] in "auLUJn":
        remedy = {"a": "pass re.ASCII to re.compile instead", "u": "use re.compile without it"}
        return f"the inline flag {text[-1]!r} is not supported: {remedy.get(text[-1], 'use only i, m, s and x')}"
    if text.startswith("{"):
        return f"versions of PCRE read {text[:20]} differently: write {{0{text[1:20]}"
    if text == "[":
        return "a [ is not closed"
    if text == "\\":
        return "it ends in a backslash"
    return f"the group {text!r} is not known here: backreferences, recursion and conditions have no bound on their time"
