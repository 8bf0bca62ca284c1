"""The inputs that are kept of each target: the fuzzer begins with them, and test_corpus.py repeats them.

A file whose name starts with `found-` once caused an error. It is never removed.
"""

import sys
import traceback
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from types import FrameType
from typing import Any, TypeAlias

import ringhold

from .all_targets import TARGETS, Check

FOLDER = Path(__file__).parent
CORPUS = FOLDER / "corpus"
INPUT_BYTES_MAX = 1_024
INPUTS_MAX = 50
"""Inputs that are kept of each target, without findings."""

FINDING = "found-"
PACKAGE = str(Path(ringhold.__file__).parent)

Step: TypeAlias = tuple[str, int, int]
"""A step from one line to another: (file, line, next line)."""


def corpus_of(target: str) -> list[Path]:
    return sorted((CORPUS / target).glob("*"))


def add_findings(target: str, folder: Path) -> list[str]:
    """Add the inputs that libFuzzer has written after an error. Returns a description of each."""
    descriptions = []
    for path in folder.iterdir():
        data = path.read_bytes()
        name = f"{FINDING}{name_of(data)}"
        (CORPUS / target / name).write_bytes(data)
        is_error = path.name.startswith("crash-")  # to repeat any other could take forever
        descriptions.append(describe_error(target, data) if is_error else f"{name} took too much time or memory")
    return descriptions


def describe_error(target: str, data: bytes) -> str:
    """The traceback of the error that an input causes."""
    try:
        TARGETS[target](data)
    except Exception:
        return traceback.format_exc(limit=-8)
    return "no error: the effect of the input depends on earlier ones"


def keep_useful(target: str, folder: Path) -> None:
    """Reduce the corpus and the new inputs in a folder to small ones that together reach the same steps."""
    check = TARGETS[target]
    known = [path for path in corpus_of(target) if not path.name.startswith(FINDING)]
    inputs = {path.read_bytes() for path in (*known, *folder.iterdir())}
    for path in known:
        path.unlink()
    for data in useful(check, inputs):
        (CORPUS / target / name_of(data)).write_bytes(data)


def useful(check: Check, inputs: Iterable[bytes]) -> list[bytes]:
    """At most INPUTS_MAX inputs, each of which reaches steps that no smaller one does. Those with the most come first.

    Inputs that cause an error are left out.
    """
    reached: set[Step] = set()
    chosen: list[tuple[int, bytes]] = []
    for data in sorted(inputs, key=lambda each: (len(each), each)):
        try:
            new = steps_of(check, data) - reached
        except Exception:
            continue
        if new:
            reached |= new
            chosen.append((len(new), data))
    return [data for _, data in sorted(chosen, reverse=True)[:INPUTS_MAX]]


def steps_of(check: Check, data: bytes) -> set[Step]:
    """The steps between lines of the project's code that an input causes."""
    steps: set[Step] = set()
    lines: dict[FrameType, int] = {}

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        if event == "line":
            steps.add((frame.f_code.co_filename, lines.get(frame, 0), frame.f_lineno))
            lines[frame] = frame.f_lineno
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        check(data)
    finally:
        sys.settrace(before)
    return steps


def name_of(data: bytes) -> str:
    return sha256(data).hexdigest()[:16]
