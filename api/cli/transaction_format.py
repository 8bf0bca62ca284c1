"""Parses the text of a transaction, which has the format of `etcdctl txn`. See docs/reference/cli.md."""

import json
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from typing import Any, NamedTuple, cast

from ...core.language.arguments import to_bytes
from ...core.language.documents.json_forms import parse_token
from ...core.language.documents.relations import check_relation
from ...core.text.durations import NEVER, parse_ttl
from ...core.wire.read_tokens import decode_read_token
from ...core.wire.transactions import OPERATOR_SIGNS, Operator
from ..client.operations import Compare, CompareField, CompareNumber, CompareRead, Comparison, JsonOperand, Operation
from ..errors import InvalidRequest, Reason
from ..views.errors import CommandFailed, UsageError
from ..views.output import OutputView
from ..views.words import QUOTED, split_words, unquoted
from .parsers import repetition_text

SECTIONS = ("compares", "success", "failure")
"""The sections of a transaction, each of which ends with an empty line."""

HEADING = re.compile(r"(compares|success|failure)(?: requests(?: \([a-z, ]*\))?)?:")
"""The prompts of `etcdctl txn --interactive`."""

COMPARISON = re.compile(
    rf"(?P<target>value|version|mod|create|number|field)\(\s*+(?P<key>{QUOTED})\s*+(?:,\s*+(?P<path>{QUOTED})\s*+)?+\)"
    r"\s*+(?P<sign>==?+|!=|[<>]=?+)\s*+(?P<wanted>.+)"
)
UNCHANGED = re.compile(rf"unchanged\(\s*+(?P<token>{QUOTED})\s*+\)")
NUMBER = re.compile(r"[-+]?[0-9]{1,20}")

SWITCHES = ("--keep-ttl", "--literal-names", "--upsert")
"""The options without a value."""

ETCDCTL_VERBS = {"put": "set", "del": "delete"}


class OperationWords(NamedTuple):
    """The words after a verb, which fit its usage."""

    key: bytes
    arguments: list[str]
    options: dict[str, list[str]]
    ttl: timedelta | None


class Verb(NamedTuple):
    """An operation as a line of a transaction, and its result.

    `usage` is its grammar: what stands in brackets may be left out. `make` returns an operation of the class `kind`.
    `view` gets the key, the operation and its result.
    """

    usage: str
    kind: type[Operation]
    make: Callable[[OperationWords], Operation]
    view: Callable[[bytes, Any, Any], OutputView]


@dataclass(frozen=True, slots=True)
class TransactionParts:
    """The arguments of `when`, `then` and `otherwise` of a transaction."""

    when: list[Comparison] = field(default_factory=list)
    then: list[Operation] = field(default_factory=list)
    otherwise: list[Operation] = field(default_factory=list)


def parse_transaction(text: bytes, verbs: Mapping[str, Verb]) -> TransactionParts:
    """Parse the three sections. Raises UsageError, with the number of the line."""
    parts, section = TransactionParts(), 0
    for number, content in enumerate(text.splitlines(), 1):
        line = os.fsdecode(content.strip())
        if not line:
            section += 1
        elif not line.startswith("#"):
            try:
                add_line(parts, section, line, verbs)
            except (CommandFailed, InvalidRequest) as error:
                raise UsageError(f"line {number} of the transaction: {error}") from error
    return parts


def add_line(parts: TransactionParts, section: int, line: str, verbs: Mapping[str, Verb]) -> None:
    if section >= len(SECTIONS):
        raise UsageError("the transaction has ended with its third empty line")
    if heading := HEADING.fullmatch(line):
        if heading[1] != SECTIONS[section]:
            raise UsageError(f"this is the section `{SECTIONS[section]}`; one empty line ends each section")
    elif section == 0:
        parts.when.append(parse_comparison(line))
    elif section == 1:
        parts.then.append(parse_operation(split_words(line), verbs))
    elif parts.when:
        parts.otherwise.append(parse_operation(split_words(line), verbs))
    else:
        raise UsageError("an operation after the second empty line is never executed, because nothing is compared")


def parse_comparison(line: str) -> Comparison:
    if unchanged := UNCHANGED.fullmatch(line):
        decode_read_token(token := parse_token(unquoted(unchanged["token"]), Reason.CONDITION_INVALID))
        return CompareRead(token)
    match = COMPARISON.fullmatch(line)
    if match is None:
        raise UsageError('expected a comparison such as value("KEY") = "VALUE", or an empty line before operations')
    key, sign = os.fsencode(unquoted(match["key"])), match["sign"].replace("==", "=")
    path = unquoted(match["path"]) if match["path"] else ""
    if (match["target"] == "field") != bool(path) or (match["path"] and not path):
        raise UsageError('a field is compared like field("KEY", "PATH") >= 5, and only field takes a path')
    if match["target"] in ("number", "field"):
        return parse_relation(key, path, cast("Operator", "==" if sign == "=" else sign), match["wanted"])
    match match["target"], sign, split_words(match["wanted"]):
        case "value", "=", [value]:
            return Compare(key, value=os.fsencode(value))
        case "version" | "mod" | "create", "=" | "!=" | ">", ["0"]:
            return Compare(key, exists=sign != "=")
        case "version" | "mod", "=", [version]:
            return Compare(key, version=parse_number(version))
        case _:
            raise UsageError(
                "a comparison is one of value(KEY) = VALUE, version(KEY) = N and version(KEY) > 0, "
                "or has any operator after number(KEY) or field(KEY, PATH)"
            )


def parse_relation(key: bytes, path: str, operator: Operator, text: str) -> CompareNumber | CompareField:
    """A comparison with a JSON operand, so that "5" and 5 differ as they do in the record. Raises InvalidRequest."""
    to_bytes("the path", path)
    check_relation(path, OPERATOR_SIGNS[operator], os.fsencode(text))
    operand = json.loads(text, parse_int=Decimal, parse_float=Decimal)
    if path and isinstance(operand, Decimal | dict):  # a Decimal would also be compared with a string
        operand = JsonOperand(text)
    return CompareField(key, path, operator, operand) if path else CompareNumber(key, operator, operand)


def parse_operation(words: Sequence[str], verbs: Mapping[str, Verb]) -> Operation:
    verb = verbs.get(ETCDCTL_VERBS.get(words[0], words[0]))
    if verb is None:
        raise UsageError(f"expected one of {', '.join(verbs)}")
    arguments, options = split_options(words[1:])
    # The usage is parsed like a line: once without its brackets, and once up to the first of them.
    all_arguments, all_options = split_options(re.sub(r"[][]", "", verb.usage).split()[1:])
    required_arguments, required_options = split_options(verb.usage.partition("[")[0].split()[1:])
    if options.keys() - all_options or any(value for name in SWITCHES for value in options.get(name, ())):
        raise UsageError(f"expected {verb.usage}")
    for flag in ("--ttl", "--set-ttl"):
        if len(set(options.get(flag, ()))) > 1:
            raise UsageError(repetition_text(flag))
    ttl = parse_ttl(options.get("--ttl", [NEVER])[-1])
    if required_options.keys() - options or not len(required_arguments) <= len(arguments) <= len(all_arguments):
        raise UsageError(f"expected {verb.usage}")
    return verb.make(OperationWords(os.fsencode(arguments[0]), arguments[1:], options, ttl))


def split_options(words: Sequence[str]) -> tuple[list[str], dict[str, list[str]]]:
    """The arguments, and the values of each option. All options but the SWITCHES have a value.

    >>> split_options(["k", "--ttl=2s", "--index", "a=b", "--", "--v"])
    (['k', '--v'], {'--ttl': ['2s'], '--index': ['a=b']})
    """
    arguments: list[str] = []
    options: dict[str, list[str]] = {}
    remaining = iter(words)
    for word in remaining:
        if word == "--":
            arguments += remaining
        elif word.startswith("--"):
            name, sign, value = word.partition("=")
            options.setdefault(name, []).append(value if sign or name in SWITCHES else next(remaining, ""))
        else:
            arguments.append(word)
    return arguments, options


def parse_number(word: str) -> int:
    if not NUMBER.fullmatch(word):
        raise UsageError(f"{word!r} is not a whole number")
    return int(word)
