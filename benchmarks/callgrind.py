"""Counts instructions with valgrind's callgrind, between marks that the counted program sets.

callgrind counts the instructions of all threads in user space, not those of the kernel. Its output format is described
at valgrind.org/docs/manual/cl-format.html.
"""

import os
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from .errors import BenchmarkFailed
from .servers import create_package_folder

MARKING = "getsid"
"""A libc function that nothing else calls. At each call callgrind writes its counts to a file and resets them."""

WAITING = "CALLGRIND_WAITS_FOR_MARK"
"""In the environment of a program until its first mark. Imports take ten times as long if they are counted."""

UNKNOWN = "???"
OUTPUT = "callgrind.out"
REST = "rest"

PARTS: Mapping[str, re.Pattern[str]] = {
    "Python": re.compile(r"/(lib)?python3[^/]*$|/lib-dynload/(?!_sqlite3)"),
    "protobuf": re.compile(r"/google/_upb/"),
    "engine": re.compile(r"/rocksdict/|/lib-dynload/_sqlite3|/libsqlite3[^/]*$"),
    "libc": re.compile(r"/(libc|libm|libpthread|ld-linux)[-.][^/]*$"),
    "xxhash": re.compile(r"/_?xxhash[^/]*(/[^/]*)?$"),
}
"""The component that a shared object belongs to, by its path. Everything else counts as "rest"."""

COST = re.compile(r"[-+*\d]")


class ValgrindMissing(BenchmarkFailed):
    """valgrind is not installed."""


def require_valgrind() -> None:
    """Raises ValgrindMissing."""
    if shutil.which("valgrind") is None:
        raise ValgrindMissing("counting instructions needs valgrind: run make system-tools")


def mark() -> None:
    """End one counted section and begins the next. Has no effect without callgrind."""
    if os.environ.pop(WAITING, None):
        command = ["vgdb", "--max-invoke-ms=0", f"--pid={os.getpid()}", "instrumentation", "on"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as vgdb:
            while vgdb.poll() is None:  # valgrind takes commands only while the program runs
                pass
        if vgdb.returncode:
            raise BenchmarkFailed("vgdb could not make callgrind count")
    os.getsid(0)


def counted_sections(
    command: Sequence[str], folder: Path, sections: int, *, skips_start: bool = False, source: Path | None = None
) -> tuple[list[Counter[str]], str]:
    """The instructions by shared object for each section, and the program's standard output.

    The first section ends at the first mark. With `skips_start` it is not counted, and the program must call `mark`.
    With `source`, the program runs in that clone, and imports it as `ringhold`.
    callgrind writes its files to `folder`. Raises BenchmarkFailed if the program fails or sets another number of marks.
    """
    require_valgrind()
    output = folder / OUTPUT
    options = ["--tool=callgrind", f"--dump-before={MARKING}", f"--callgrind-out-file={output}"]
    path = {"PYTHONPATH": str(create_package_folder(source, folder))} if source else {}
    ended = subprocess.run(
        ["valgrind", "-q", *options, f"--instr-atstart={'no' if skips_start else 'yes'}", *command],
        cwd=source or Path(__file__).parents[1],
        env={**os.environ, **path, "PYTHONHASHSEED": "0", WAITING: "1" if skips_start else ""},
        check=False,
        capture_output=True,
        text=True,
    )
    if ended.returncode:
        raise BenchmarkFailed("the counted program failed:\n" + "\n".join(ended.stderr.splitlines()[-20:]))
    files = [output.with_name(f"{OUTPUT}.{number}") for number in range(1, sections + 1)]
    if not files[-1].exists() or output.with_name(f"{OUTPUT}.{sections + 1}").exists():
        raise BenchmarkFailed(f"the counted program has not set {sections} marks")
    return [read(file) for file in files], ended.stdout


def read(file: Path) -> Counter[str]:
    with file.open() as lines:
        return instructions_by_object(lines)


def instructions_by_object(lines: Iterable[str]) -> Counter[str]:
    """The instructions that each shared object's own code executed, from one callgrind file.

    Raises BenchmarkFailed if the format is not as expected.

    >>> profile = ["summary: 7", "ob=(1) /lib/libc.so.6", "fn=(1) f", "12 3", "cob=(2) /bin/python3.11", "cfn=(2) g"]
    >>> instructions_by_object([*profile, "calls=1 40", "12 4", "ob=(2)", "fn=(2)", "+4 4"])
    Counter({'/bin/python3.11': 4, '/lib/libc.so.6': 3})
    """
    names: dict[str, str] = {}
    counts: Counter[str] = Counter()
    summary, current, is_call = 0, UNKNOWN, False
    for line in lines:
        key, _, value = line.strip().partition("=")
        if key == "ob":
            current = resolve_name(value, names)
        elif key == "cob":
            resolve_name(value, names)
        elif key == "calls":
            is_call = True  # the next line has the cost of the called function, which counts for that function
        elif COST.match(key):
            counts[current] += 0 if is_call else cost(key)
            is_call = False
        elif key.startswith("summary:"):
            summary = int(key.split()[1])
    if counts.total() != summary:
        raise BenchmarkFailed(
            f"{counts.total():,} of {summary:,} instructions were read: callgrind's format has changed"
        )
    return counts


def resolve_name(value: str, names: dict[str, str]) -> str:
    """Resolve a compressed name: `(3) /lib/x.so` defines number 3, and a later `(3)` refers to it."""
    number, _, name = value.partition(" ")
    return names.setdefault(number, name)


def cost(line: str) -> int:
    """The cost in a line `position cost`; a line without a cost counts as 0."""
    _, _, instructions = line.partition(" ")
    return int(instructions or 0)


def difference(once: Counter[str], twice: Counter[str], operations: int) -> dict[str, float]:
    """Instructions per operation by shared object, from a run of `operations` and a run of twice as many.

    The fixed cost of a run is in both, so the difference cancels it.

    >>> difference(Counter({"a": 110, "b": 5}), Counter({"a": 210, "b": 5, "c": 10}), 10)
    {'a': 10.0, 'b': 0.0, 'c': 1.0}
    """
    return {name: (twice[name] - once[name]) / operations for name in sorted(once | twice)}


def by_part(instructions: Mapping[str, float]) -> dict[str, float]:
    """Add up the instructions of shared objects by component.

    >>> found = by_part({"/usr/bin/python3.11": 2.0, "/usr/lib/x86_64-linux-gnu/libc.so.6": 1.0, UNKNOWN: 0.5})
    >>> {part: each for part, each in found.items() if each}
    {'Python': 2.0, 'libc': 1.0, 'rest': 0.5}
    """
    found = dict.fromkeys([*PARTS, REST], 0.0)
    for path, each in instructions.items():
        found[part_of(path)] += each
    return found


def part_of(path: str) -> str:
    return next((part for part, pattern in PARTS.items() if pattern.search(path)), REST)
