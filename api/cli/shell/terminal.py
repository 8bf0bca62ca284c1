"""The shell on a terminal: the prompt, with editing, history and completion."""

import sys
from pathlib import Path
from typing import Any

from prompt_toolkit import PromptSession
from prompt_toolkit.filters import is_searching
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.output import create_output

from ..errors import ExitCode, print_note
from .completion import ClusterNames, ShellCompleter
from .entries import open_section
from .history import open_history
from .session import ShellExited, ShellSession

PROMPT = "ringhold> "


def run_interactively(session: ShellSession, names: ClusterNames, history_file: Path | None) -> None:
    """Return after `exit` or Ctrl-D. Ctrl-C discards the entry that is being typed, or ends the running command."""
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
        except (EOFError, ShellExited):
            return


def new_prompt(parser: Any, names: ClusterNames, history_file: Path | None) -> PromptSession[str]:
    """A transaction is edited and recalled as one entry. The prompt of each of its lines names the section."""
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
