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
CLIENT = ROOT / "api" / "client"
SOURCE = CLIENT / "_async" / "client.py"
BY_HAND = ("__init__", "connections", "direct_calls", "shared_calls", "timers", "unawaited_writes")
"""The modules of _async/ that have no blocking form, or one that is written by hand."""

SOURCES = sorted(path for path in CLIENT.glob("**/_async/*.py") if path.stem not in BY_HAND)
HEADER = "# Written by `make client` from _async/{}: change that module instead.\n"

MAPPING = '''def mapping(
        self, prefix: Text = b"", codec: Codec[Any] | CodecName = "bytes", *, require_separator: bool = True
    ) -> RecordMapping[Any]:
        """Returns the values under a prefix as a dictionary. See `namespace` and `with_codec`."""
        return RecordMapping(self.namespace(prefix, require_separator=require_separator).with_codec(codec))'''

NO_TRUTH = 'raise TypeError("the results are not fetched yet: write `if await results.exists()`, or `is not None`")'

CLIENT_PHRASES = {
    "A client for asyncio. The tasks of an event loop can": "A client for programs with threads. Threads can",
    "# `make client` adds `mapping` here. The methods of a dictionary can only block.": MAPPING,
    "from .view import AsyncView": "from .mapping import RecordMapping\nfrom .view import AsyncView",
}
PHRASES = {
    SOURCE.name: CLIENT_PHRASES,
    "sender.py": {
        "await self.lease.in_thread(self.lease.release)": "self.lease.release()",
        "await self.lease.in_thread(self.lease.renew, ": "self.lease.renew(",
    },
    "iterators.py": {NO_TRUTH: "return self._read_ahead()"},
    "transaction_queries.py": {NO_TRUTH: "return self.exists()"},
    "transactions.py": {
        "        note_awaited_writes(self, reads)\n": "",
        "                    await check_writes_ended(reads)\n": "",
    },
}
"""Text that differs by more than a name, by its module. Each phrase must occur."""

AWAITABLE = re.compile(r"Awaitable\[((?:[^][]|\[\w+\])*)\]")

CLASSES = (
    "Admin",
    "BackupCalls",
    "Client",
    "Collection",
    "CollectionIndexes",
    "CollectionLookup",
    "CollectionSpace",
    "Counter",
    "Deletion",
    "Diagnostics",
    "Election",
    "Iterator",
    "JsonSpace",
    "KeySpace",
    "Lock",
    "Lookup",
    "LookupDiagnostics",
    "MatchPatches",
    "Matches",
    "ModelRecords",
    "ModelSource",
    "ModelSpace",
    "ModelViewSpace",
    "PageMigration",
    "PlannedCalls",
    "PlannedPages",
    "Query",
    "QuerySource",
    "RateLimiter",
    "Reader",
    "RecordStore",
    "Results",
    "Run",
    "Sampler",
    "Sender",
    "StoredSource",
    "Transaction",
    "TransactionQuery",
    "TransactionScope",
    "Turn",
    "Turns",
    "TypedSpace",
    "View",
    "ViewIndexes",
    "ViewLookup",
    "ViewOrCollection",
    "ViewSpace",
    "ViewTransaction",
    "Waiter",
    "Watch",
    "Watchdog",
)
NAMES = {
    **{f"Async{name}": name for name in CLASSES},
    **{f"Async{name}": f"Blocking{name}" for name in ("Connections", "Repeater", "Signal")},
    "AsyncWakeup": "BlockingSignal",
    "StopAsyncIteration": "StopIteration",
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "__anext__": "__next__",
}
"""Names in code, in quoted types and in strings."""


def blocking(source: str, path: Path = SOURCE) -> str:
    """The blocking form of a module. Fails if a word about asyncio is left, for example in a docstring."""
    for phrase, replacement in PHRASES.get(path.name, {}).items():
        if phrase not in source:
            sys.exit(f"{path.name} no longer contains {phrase!r}: adapt PHRASES in scripts/client.py")
        source = source.replace(phrase, replacement)
    source = source.replace("import asyncio", "import time").replace("asyncio.sleep", "time.sleep")
    source = re.sub(r"from \S+ import timers", "import time", source).replace("timers.sleep", "time.sleep")
    source = source.replace("._async.", "._blocking.")
    module = formatted(without_async(AWAITABLE.sub(r"\1", source)))
    if left := re.findall(r".*(?:async|await).*", module, re.IGNORECASE):
        sys.exit("\n".join(["add the blocking form to NAMES or PHRASES in scripts/client.py:", *left]))
    return HEADER.format(path.name) + module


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
    for command in (["check", "--fix", "--unsafe-fixes", "--select=F401,I001,C416"], ["format"]):
        ruff = [sys.executable, "-m", "ruff", *command, "--quiet", f"--stdin-filename={SOURCE}", "-"]
        source = subprocess.run(ruff, input=source, stdout=subprocess.PIPE, text=True, check=True, cwd=ROOT).stdout
    return source


def main() -> int:
    for source in SOURCES:
        module, target = blocking(source.read_text(), source), source.parent.with_name("_blocking") / source.name
        if "--check" not in sys.argv[1:]:
            target.write_text(module)
        elif module != target.read_text():
            print(f"stale: {target.relative_to(ROOT)}; run `make client`", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
