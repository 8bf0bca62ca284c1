"""Lets the client give advice in the words of the interface that shows it: `prefix=` in Python, `--prefix` in a shell.

The commands are built on the client, so its warnings and errors reach both kinds of users.
"""

from contextvars import ContextVar

IS_COMMAND_LINE: ContextVar[bool] = ContextVar("is_command_line", default=False)
"""Whether the client is being called by a command of `ringhold`."""


def worded(*, python: str, command: str) -> str:
    """Chooses between two wordings of the same advice. Call it when the message is made, not at import."""
    return command if IS_COMMAND_LINE.get() else python
