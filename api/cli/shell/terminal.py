"""The shell on a terminal: the prompt, with editing, history and completion."""

import os
import stat
import sys
from pathlib import Path
from typing import Any

from prompt_toolkit import PromptSession
from prompt_toolkit.filters import is_searching
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.output import create_output

from ringhold.core.host.durability import DIRECTORY_MODE, FILE_MODE
from ringhold.core.host.system import set_mode

from ...limits import MIB
from ...views.errors import ExitCode, print_note
from .completion import ClusterNames, ShellCompleter
from .entries import open_section
from .session import ShellExited, ShellSession

PROMPT = "ringhold> "


HISTORY_BYTES_MAX = MIB
"""A larger file loses its older entries at the start of a shell, down to half of this size."""

ENTRY_START = b"\n# "
"""How an entry begins in the format of FileHistory."""


def run_interactively(session: ShellSession, names: ClusterNames, history_file: Path | None) -> None:
    """Run the shell until `exit` or Ctrl-D. Ctrl-C discards the entry being typed, or ends the running command."""
    prompt = new_prompt(session.parser, names, history_file)
    print_note("`help` lists the commands, Tab completes, Ctrl-D exits.")
    while True:
        try:
            # Pasted text can have several commands. Those after a failure may depend on it, and are not run.
            failure = next(filter(None, session.exit_codes(prompt.prompt().split("\n"))), None)
            if failure == ExitCode.INTERRUPTED:
                print(file=sys.stderr)  # after the ^C that the terminal shows
        except KeyboardInterrupt:
            continue
        except EOFError, ShellExited:
            return


def new_prompt(parser: Any, names: ClusterNames, history_file: Path | None) -> PromptSession[str]:
    """The prompt. A transaction is edited and recalled as one entry, and each of its lines shows its section."""
    keys = KeyBindings()

    @keys.add("enter", filter=~is_searching)
    def continue_or_run(event: KeyPressEvent) -> None:
        buffer = event.current_buffer
        if open_section(parser, buffer.document.lines):
            buffer.newline(copy_margin=False)
        else:
            buffer.validate_and_handle()

    def continuation(width: int, number: int, wrap_count: int) -> str:
        if wrap_count:
            return ""
        section = open_section(parser, prompt.default_buffer.document.lines[:number])
        return f"{section}> ".rjust(width) if section else PROMPT

    prompt: PromptSession[str] = PromptSession(
        PROMPT,
        multiline=True,
        prompt_continuation=continuation,
        key_bindings=keys,
        history=open_history(history_file),
        completer=ShellCompleter(parser, names),
        complete_while_typing=False,
        complete_in_thread=True,
        output=create_output(always_prefer_tty=True),
    )
    return prompt


class PrivateHistory(FileHistory):
    """A history file that only its user may read: it has data. As in bash, it omits entries that start with a space."""

    def store_string(self, string: str) -> None:
        if string.startswith(" "):
            return
        try:
            os.close(open_private(os.fsdecode(self.filename), os.O_RDWR))  # the file may have been deleted
            super().store_string(string)
        except OSError as error:
            print_note(f"this entry is not saved in the history: {error.strerror}")


def open_history(path: Path | None) -> History:
    """The history in a file. If that can't be used, this is reported, and the history ends with the shell."""
    state = os.path.expanduser(os.environ.get("XDG_STATE_HOME") or "~/.local/state")  # XDG Base Directory Specification
    if path is None and state.startswith("~"):
        print_note("the history is not saved, because you have no home directory: set XDG_STATE_HOME")
        return InMemoryHistory()
    path = path or Path(state, "ringhold", "history")
    try:
        path.parent.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
        with open(path, "r+b", opener=open_private) as file:
            if file.seek(0, os.SEEK_END) > HISTORY_BYTES_MAX:
                file.seek(-HISTORY_BYTES_MAX // 2, os.SEEK_END)
                _, start, newer = file.read().partition(ENTRY_START)
                file.seek(0)
                file.truncate(file.write(start + newer))
    except OSError as error:
        print_note(f"the history is not saved in {path}: {error.strerror or error}")
        return InMemoryHistory()
    return PrivateHistory(path)


def open_private(path: str | Path, flags: int) -> int:
    """The descriptor of a file, which is created if necessary. A device such as /dev/null keeps its mode."""
    descriptor = os.open(path, flags | os.O_CREAT, FILE_MODE)
    try:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            set_mode(descriptor, FILE_MODE)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor
