"""Makes the commands that messages suggest work on a local directory."""

import re
import shlex
from pathlib import Path

SUGGESTION = r"(?:(?<=`)|(?<=: ))ringhold (?!(?:certs|config|dev|recover|serve|upgrade|backup (?:list|prune|verify))\b)"
"""A command follows a backtick or a colon. The listed ones connect to no cluster."""


def with_directory(message: str, directory: Path | None) -> str:
    """Adds `--local` to the commands in a message.

    >>> with_directory("see `ringhold index list` or `ringhold serve`", Path("my data"))
    "see `ringhold --local 'my data' index list` or `ringhold serve`"
    """
    if directory is None:
        return message
    return re.sub(f"{SUGGESTION}(?=[a-z])", lambda _: f"ringhold --local {shlex.quote(str(directory))} ", message)
