"""Parses the text of a transaction, which has the format of `etcdctl txn`. See docs/cli.md."""

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from ..client.operations import Compare, Delete, Get, Increment, Operation, Set, Touch
from ..durations import NEVER, parse_ttl
from ..errors import InvalidRequest
from .errors import CommandFailed, ExitCode
from .index_values import indexes_of
from .words import QUOTED, split_words, unquoted

SECTIONS = ("compares", "success", "failure")
"""Each ends with an empty line."""

HEADING = re.compile(r"(compares|success|failure)(?: requests(?: \([a-z, ]*\))?)?:")
"""The prompts of `etcdctl txn --interactive`."""

COMPARISON = re.compile(
    rf"(?P<target>value|version|mod|create)\(\s*+(?P<key>{QUOTED})\s*+\)\s*+(?P<sign>==?+|!=|[<>]=?+)\s*+(?P<wanted>.+)"
)
NUMBER = re.compile(r"[-+]?[0-9]{1,20}")

USAGES = {
    "get": "get KEY",
    "set": "set KEY VALUE [--ttl TIME] [--keep-ttl] [--index NAME=VALUE] [--typed-index NAME=TYPE:VALUE]",
    "delete": "delete KEY",
    "incr": "incr KEY [BY] [--ttl TIME]",
    "touch": "touch KEY --ttl TIME",
}
ETCDCTL_VERBS = {"put": "set", "del": "delete"}


@dataclass(frozen=True, slots=True)
class TransactionParts:
    """The arguments of `when`, `then` and `otherwise` of a transaction."""

    when: list[Compare] = field(default_factory=list)
    then: list[Operation] = field(default_factory=list)
    otherwise: list[Operation] = field(default_factory=list)


def parse_transaction(text: bytes) -> TransactionParts:
    r"""Raises CommandFailed, with the number of the line.

    >>> parts = parse_transaction(b'value("a") = "1"\n\nput a 2\n\nget a\n')
    >>> parts.when[0].value, parts.then[0].value, parts.otherwise[0].key
    (b'1', b'2', b'a')
    """
    parts, section = TransactionParts(), 0
    for number, content in enumerate(text.split(b"\n"), 1):
        line = os.fsdecode(content.strip())
        if not line:
            section += 1
        elif not line.startswith("#"):
            try:
                add_line(parts, section, line)
            except (CommandFailed, InvalidRequest) as error:
                raise invalid_line(f"line {number} of the transaction: {error}") from error
    return parts


def add_line(parts: TransactionParts, section: int, line: str) -> None:
    if section >= len(SECTIONS):
        raise invalid_line("the transaction has ended with its third empty line")
    if heading := HEADING.fullmatch(line):
        if heading[1] != SECTIONS[section]:
            raise invalid_line(f"this is the section `{SECTIONS[section]}`; one empty line ends each section")
    elif section == 0:
        parts.when.append(parse_comparison(line))
    elif section == 1:
        parts.then.append(parse_operation(split_words(line)))
    elif parts.when:
        parts.otherwise.append(parse_operation(split_words(line)))
    else:
        raise invalid_line("an operation after the second empty line is never executed, because nothing is compared")


def parse_comparison(line: str) -> Compare:
    match = COMPARISON.fullmatch(line)
    if match is None:
        raise invalid_line('expected a comparison such as value("KEY") = "VALUE", or an empty line before operations')
    key, sign = os.fsencode(unquoted(match["key"])), match["sign"].replace("==", "=")
    match match["target"], sign, split_words(match["wanted"]):
        case "value", "=", [value]:
            return Compare(key, value=os.fsencode(value))
        case "version" | "mod" | "create", "=" | "!=" | ">", ["0"]:
            return Compare(key, exists=sign != "=")
        case "version" | "mod", "=", [version]:
            return Compare(key, version=parse_number(version))
        case _:
            raise invalid_line("a comparison is one of value(KEY) = VALUE, version(KEY) = N and version(KEY) > 0")


def parse_operation(words: Sequence[str]) -> Operation:
    verb = ETCDCTL_VERBS.get(words[0], words[0])
    if verb not in USAGES:
        raise invalid_line(f"expected one of {', '.join(USAGES)}")
    arguments, options = split_options(words[1:])
    if options.keys() - re.findall(r"--[a-z-]+", USAGES[verb]) or any(options.get("--keep-ttl", ())):
        raise invalid_line(f"expected {USAGES[verb]}")
    ttl = parse_ttl(options.get("--ttl", [NEVER])[-1])
    match verb, list(map(os.fsencode, arguments)):
        case "get", [key]:
            return Get(key)
        case "set", [key, value]:
            indexes = indexes_of(options.get("--index", []), options.get("--typed-index", []))
            return Set(key, value, indexes, ttl=ttl, keep_ttl="--keep-ttl" in options)
        case "delete", [key]:
            return Delete(key)
        case "incr", [key]:
            return Increment(key, ttl=ttl)
        case "incr", [key, _]:
            return Increment(key, parse_number(arguments[1]), ttl=ttl)
        case "touch", [key] if options:
            return Touch(key, ttl)
        case _:
            raise invalid_line(f"expected {USAGES[verb]}")


def split_options(words: Sequence[str]) -> tuple[list[str], dict[str, list[str]]]:
    """The arguments, and the values of each option. All options but `--keep-ttl` have a value.

    >>> split_options(["k", "--ttl=2s", "--index", "a=b", "--", "--v"])
    (['k', '--v'], {'--ttl': ['2s'], '--index': ['a=b']})
    """
    arguments: list[str] = []
    options: dict[str, list[str]] = {}
    rest = iter(words)
    for word in rest:
        if word == "--":
            arguments += rest
        elif word.startswith("--"):
            name, sign, value = word.partition("=")
            options.setdefault(name, []).append(value if sign or name == "--keep-ttl" else next(rest, ""))
        else:
            arguments.append(word)
    return arguments, options


def parse_number(word: str) -> int:
    if not NUMBER.fullmatch(word):
        raise invalid_line(f"{word!r} is not a whole number")
    return int(word)


def invalid_line(message: str) -> CommandFailed:
    return CommandFailed(message, ExitCode.USAGE)
