"""Divides the input of the shell into entries: one line, or a `txn` with the lines of its transaction."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from ...views.errors import CommandFailed
from ...views.words import split_words
from ..parsers import split_arguments
from ..transaction_format import SECTIONS

OUTSIDE_ONLY = ("serve", "dev", "recover", "upgrade", "shell")
"""Commands that take over the process, or work without a cluster."""


class ShellEntry(NamedTuple):
    """A command `line`, with its `transaction` if it reads one, and that one's `open_section` if it is unfinished."""

    line: str
    transaction: str | None = None
    open_section: str | None = None


class NamedCommand(NamedTuple):
    """The command or group that the words of a line name, and the words after its name."""

    names: list[str]
    command: Any
    rest: Sequence[str]


def entries_of(parser: Any, lines: Iterable[str]) -> Iterator[ShellEntry]:
    """Group lines into entries. A transaction is taken whole, so that none of its lines ever runs as a command."""
    remaining = iter(lines)
    for line in remaining:
        if not reads_transaction(parser, line):
            yield ShellEntry(line)
            continue
        body, ended = [], 0
        while ended < len(SECTIONS) and (following := next(remaining, None)) is not None:
            body.append(following)
            ended += not following.strip()
        yield ShellEntry(line, "\n".join(body), SECTIONS[ended] if ended < len(SECTIONS) else None)


def open_section(parser: Any, lines: Iterable[str]) -> str | None:
    """The section of a transaction to which the next line belongs. None if that line is a command."""
    return [None, *(entry.open_section for entry in entries_of(parser, lines))][-1]


def reads_transaction(parser: Any, line: str) -> bool:
    try:
        words = command_words(line)
    except CommandFailed:
        words = line.split()[:1]
    names, command, arguments = named_command(parser, words)
    if names != ["txn"]:
        return False
    split = split_arguments(command, arguments)
    return split.positional in ([], ["-"]) and not {"-h", "--help"}.intersection(split.options)


def command_words(line: str) -> list[str]:
    """The arguments of `ringhold` for a line. Raises CommandFailed.

    >>> command_words("GET Key"), command_words("ringhold get k"), command_words("# a comment")
    (['get', 'Key'], ['get', 'k'], [])
    """
    words = [] if line.lstrip().startswith("#") else split_words(line)
    words = words[1:] if words[:1] == ["ringhold"] else words
    return [words[0].lower(), *words[1:]] if words and words[0].isalpha() else words


def named_command(parser: Any, words: Sequence[str]) -> NamedCommand:
    """Follow the names of groups and commands in `words` as far as they exist."""
    names, command = [], parser
    while hasattr(command, "commands"):
        name = next(iter(split_arguments(command, words).positional), None)
        if name is None or name not in command.commands:
            break
        names.append(name)
        command, words = command.commands[name], words[words.index(name) + 1 :]
    return NamedCommand(names, command, words)


def shell_commands(parser: Any) -> dict[str, str]:
    """The first sentence of the help of each command that the shell runs."""
    summaries = {name: command.help.partition("\n")[0] for name, command in parser.commands.items()}
    return {
        **{name: summary for name, summary in summaries.items() if name not in OUTSIDE_ONLY},
        "help": "Show this list, or the help of a command.",
        "exit": "Leave the shell. So does Ctrl-D.",
    }
