"""Runs the entries of the shell through the code of the command line."""

import io
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from ...errors import RingholdError
from ...limits import MIB
from ...views.errors import CommandFailed, ExitCode, UsageError, report_failure
from ...views.output import field_table, show_table
from ..options import INPUT_BYTES_MAX, edited_text
from .entries import OUTSIDE_ONLY, ShellEntry, command_words, entries_of, named_command, shell_commands


class ShellExited(Exception):
    """The user has typed `exit`."""


class ShellSession:
    """Runs the entries of one shell. `run_command` runs a command and returns its exit code, or raises its error."""

    def __init__(self, parser: Any, run_command: Callable[[Sequence[str]], int]) -> None:
        self.parser = parser
        self._run_command = run_command

    def exit_codes(self, lines: Iterable[str]) -> Iterator[int]:
        """Run one entry for each exit code that is taken. Errors are printed. Raises ShellExited."""
        for entry in entries_of(self.parser, lines):
            try:
                code = self._run(entry)
            except (RingholdError, CommandFailed) as error:
                code = report_failure(error)
            sys.stdout.flush()
            yield code

    def _run(self, entry: ShellEntry) -> int:
        match words := command_words(entry.line):
            case []:
                return ExitCode.OK
            case ["exit" | "quit"]:
                raise ShellExited
            case ["help"]:
                show_table(field_table(shell_commands(self.parser).items()))
                return ExitCode.OK
            case ["help", *names]:
                return self._run_command([*names, "--help"])
        names = named_command(self.parser, words).names
        if names and names[0] in OUTSIDE_ONLY:
            raise UsageError(f"`ringhold {names[0]}` can't run in the shell")
        if entry.transaction is None:
            return self._run_command(words)
        with stdin_of(entry.transaction):
            return self._run_command(words)


@contextmanager
def stdin_of(text: str) -> Iterator[None]:
    before, sys.stdin = sys.stdin, io.TextIOWrapper(io.BytesIO(os.fsencode(text)))
    try:
        yield
    finally:
        sys.stdin = before


def run_script(session: ShellSession, failures_max: float) -> int:
    """Run the lines of stdin until `failures_max` commands have failed. Returns the exit code of the last failure."""
    last, failures = int(ExitCode.OK), 0
    with suppress(ShellExited):
        for code in filter(None, session.exit_codes(lines_of_stdin())):
            last, failures = code, failures + 1
            if failures >= failures_max or code == ExitCode.INTERRUPTED:
                break
    return last


def lines_of_stdin() -> Iterator[str]:
    """The lines of stdin, without reading ahead, since a command may read the rest. Raises CommandFailed."""
    while line := sys.stdin.buffer.readline(INPUT_BYTES_MAX + 1):
        if len(line) > INPUT_BYTES_MAX:
            raise UsageError(f"a line is longer than {INPUT_BYTES_MAX // MIB} MiB")
        yield os.fsdecode(edited_text(line, "the script").removesuffix(b"\n").removesuffix(b"\r"))
