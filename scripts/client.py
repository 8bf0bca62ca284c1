"""Writes the blocking client, which is the asynchronous one without `async` and `await`. `--check` only compares.

No library does this here: unasync does not rename in docstrings and quoted types, and unasyncd needs an older rich.
"""

import io
import re
import subprocess
import sys
import tokenize
from itertools import accumulate
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SOURCE = ROOT / "api" / "client" / "asynchronous.py"
TARGET = ROOT / "api" / "client" / "blocking.py"
HEADER = "# Written by `make client` from asynchronous.py: change that module instead.\n"

PHRASES = {
    "The client for asyncio. After a change run `make client`, which writes blocking.py from this module.": (
        "The client for programs with threads."
    ),
    "A client for asyncio. The tasks of an event loop can": "A client for programs with threads. Threads can",
    "Awaitable[list[Item] | None]": "list[Item] | None",
    "Awaitable[TransactionResult]": "TransactionResult",
    "import asyncio": "import time",
    "asyncio.sleep": "time.sleep",
}
"""Text that differs by more than a name. Each phrase must occur."""

NAMES = {
    "AsyncClient": "Client",
    "AsyncConnections": "BlockingConnections",
    "AsyncIterator": "Iterator",
    "AsyncMatches": "Matches",
    "AsyncResults": "Results",
    "AsyncTransaction": "Transaction",
    "StopAsyncIteration": "StopIteration",
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "__anext__": "__next__",
    "async_connections": "blocking_connections",
}
"""Names in code, in quoted types and in strings."""


def blocking(source: str) -> str:
    """The blocking form of a module. Fails if a word about asyncio is left, for example in a docstring."""
    for phrase, replacement in PHRASES.items():
        if phrase not in source:
            sys.exit(f"{SOURCE.name} no longer contains {phrase!r}: adapt PHRASES in scripts/client.py")
        source = source.replace(phrase, replacement)
    module = formatted(without_async(source))
    if left := re.findall(r".*(?:async|await).*", module, re.IGNORECASE):
        sys.exit("\n".join(["add the blocking form to NAMES or PHRASES in scripts/client.py:", *left]))
    return HEADER + module


def without_async(source: str) -> str:
    """Removes `async` and `await` from the code, and replaces NAMES. Keeps everything else, also the spaces."""
    line_starts = [0, *accumulate(len(line) for line in io.StringIO(source))]
    written, end = "", 0
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        start = line_starts[token.start[0] - 1] + token.start[1]
        written += source[end:start]
        end = line_starts[token.end[0] - 1] + token.end[1]
        if token.string in {"async", "await"}:
            end += 1  # the space after it
        else:
            written += re.sub(r"\w+", lambda word: NAMES.get(word[0], word[0]), source[start:end])
    return written


def formatted(source: str) -> str:
    """The module as `make lint` wants it, without the imports that only the asynchronous form uses."""
    for command in (["check", "--fix", "--select=F401,I001"], ["format"]):
        ruff = [sys.executable, "-m", "ruff", *command, "--quiet", f"--stdin-filename={TARGET}", "-"]
        source = subprocess.run(ruff, input=source, stdout=subprocess.PIPE, text=True, check=True, cwd=ROOT).stdout
    return source


def main() -> int:
    client = blocking(SOURCE.read_text())
    if "--check" not in sys.argv[1:]:
        TARGET.write_text(client)
    elif client != TARGET.read_text():
        print(f"stale: {TARGET.relative_to(ROOT)}; run `make client`", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
