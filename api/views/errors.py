"""Exit codes and error messages of commands. See docs/reference/cli.md."""

import shlex
import sys
from contextvars import ContextVar
from enum import IntEnum
from pathlib import Path

from ...core.host.system import IS_POSIX
from ...core.text.escaping import escaped
from ..connecting.suggestions import with_directory
from ..errors import (
    ConditionNotMet,
    DuplicateValue,
    Incomplete,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    Overloaded,
    Reason,
    RingholdError,
    TimedOut,
    Unavailable,
)

LOCAL_DIRECTORY: ContextVar[Path | None] = ContextVar("local_directory", default=None)
"""The `--local` of the running command."""

OPTION_ADVICE = {
    "give allow_scan": "add --allow-scan",
    "pass allow_scan": "add --allow-scan",
    "a filter or skip_invalid": "a filter or --skip-invalid",
    "see keep_ttl, --set-ttl or new_ttl_ms": "to replace it, use --set-ttl",
    "use the edit add_missing": "use --add-missing",
    "use the edit remove or remove_where": "use --remove or --remove-where",
    "use the edit minimum": "use --min",
    "use the edit maximum": "use --max",
    "use the edit ": "use --",
    ": pass the token of one, as in Client.local(path, token=…)": "",
}
"""Whole phrases, so that a user's key or field of the same name stays as it is. The first that matches applies."""


class ExitCode(IntEnum):
    OK = 0
    FAILURE = 1
    USAGE = 2
    NOT_FOUND = 3
    UNAVAILABLE = 4
    IN_DOUBT = 5
    CONDITION_NOT_MET = 6
    INTERRUPTED = 130
    """The process then ends by SIGINT, which shells report as this code."""


class AbortCode(IntEnum):
    """The exit code of a command that was cut short without Ctrl-C, so that its process must not end by SIGINT."""

    ABORTED = 130


class CommandFailed(Exception):
    """Ends a command with an exit code. The message is printed to stderr."""

    def __init__(self, message: str, exit_code: ExitCode | AbortCode = ExitCode.FAILURE) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class UsageError(CommandFailed):
    """The command line or its input is wrong."""

    def __init__(self, message: str) -> None:
        super().__init__(message, ExitCode.USAGE)


def check_nodes_run_here() -> None:
    """Raises CommandFailed on Windows. Call it before importing the code of a node."""
    if not IS_POSIX:
        raise CommandFailed(
            "nodes and their data directories need Linux or macOS. On Windows, use WSL or the container image"
        )


def exit_code_of(error: RingholdError) -> ExitCode:
    """The exit code for an error of the client.

    >>> exit_code_of(KeyNotFound("KEY_NOT_FOUND", "key not found"))
    <ExitCode.NOT_FOUND: 3>
    """
    match error:
        case KeyNotFound():
            return ExitCode.NOT_FOUND
        case ConditionNotMet() | DuplicateValue():
            return ExitCode.CONDITION_NOT_MET
        case TimedOut() | InDoubt():
            return ExitCode.IN_DOUBT
        case Unavailable() | Incomplete() | Overloaded():
            return ExitCode.UNAVAILABLE
        case InvalidRequest():
            return ExitCode.USAGE
        case _:
            return ExitCode.FAILURE


def error_message(error: RingholdError) -> str:
    """The message to print for an error, with what to do if the command line can change it.

    >>> error_message(InDoubt("IN_DOUBT", "no answer in 10 s", {"request_id": "00ff", "anchor": "7", "key": "6b"}))
    'no answer in 10 s. To find out, run: ringhold resolve --request-id 00ff --anchor 7 -- k'
    """
    if error.reason == Reason.UNAUTHENTICATED:
        variable = "" if LOCAL_DIRECTORY.get() else "RINGHOLD_TOKEN, or "
        return f"{with_option_names(error.message)}. Set {variable}--token-file to a file with a token"
    if not isinstance(error, InDoubt) or not error.request_id or not error.anchor or not error.key:
        return with_option_names(error.message)
    options = f"--request-id {error.request_id.hex()} --anchor {error.anchor}"
    return f"{error.message}. To find out, run: ringhold resolve {options} -- {shell_quote(error.key)}"


def with_option_names(message: str) -> str:
    """Rewrite advice that names a field of the request. Nodes can't know that the command line has an option for it.

    >>> with_option_names("no index has the field allow_scan. To read them all, give allow_scan")
    'no index has the field allow_scan. To read them all, add --allow-scan'
    """
    for advice, with_option in OPTION_ADVICE.items():
        message = message.replace(advice, with_option)
    return message


def runnable(message: str) -> str:
    """The message, with the running command's `--local` added to the commands that it suggests."""
    return with_directory(message, LOCAL_DIRECTORY.get())


def shell_quote(argument: bytes) -> str:
    """Quote an argument for a shell. White space is escaped, because `print_error` collapses it.

    >>> print(shell_quote("Köln".encode()), shell_quote(b"a'b "), shell_quote(bytes([255])))
    'Köln' $'a\\x27b\\x20' $'\\xff'
    """
    text = argument.decode(errors="surrogateescape")
    if text.isprintable() and not any(sign.isspace() for sign in text) and "'" not in text:
        return shlex.quote(text)
    return (
        "$'" + "".join(chr(byte) if chr(byte).isalnum() and byte < 128 else f"\\x{byte:02x}" for byte in argument) + "'"
    )


def cannot_read(path: str, error: OSError) -> CommandFailed:
    return CommandFailed(f"can't read {path}: {error.strerror or error}")


def report_failure(error: RingholdError | CommandFailed) -> ExitCode | AbortCode:
    """Print the error that has ended a command, and return its exit code."""
    if isinstance(error, CommandFailed):
        message, code = str(error), error.exit_code
    else:
        message, code = error_message(error), exit_code_of(error)
    print_error(message)
    return ExitCode.INTERRUPTED if follows_interrupt(error) else code


def follows_interrupt(error: BaseException) -> bool:
    """Whether the error was raised while the command cleaned up after Ctrl-C."""
    earlier = error.__context__
    return earlier is not None and (isinstance(earlier, KeyboardInterrupt) or follows_interrupt(earlier))


def print_error(message: str) -> None:
    print_note(f"ringhold: {' '.join(message.split())}")


def print_note(line: str) -> None:
    """Print one line to stderr. It may contain any data."""
    print(escaped(runnable(line)), file=sys.stderr)
