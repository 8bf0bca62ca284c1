"""The inputs that are kept of each target: the fuzzer begins with them, and test_corpus.py repeats them.

Each target has one file, with a line for each input: its name, and its bytes in hexadecimal. An input whose name starts
with `found-` once caused an error. It is never removed.
"""

import sys
import traceback
from collections.abc import Iterable, Mapping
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


def corpus_of(target: str) -> dict[str, bytes]:
    """The inputs of a target by their names. A new target has none."""
    path = CORPUS / f"{target}.txt"
    lines = path.read_text().splitlines() if path.exists() else []
    return {name: bytes.fromhex(digits) for name, _, digits in (line.partition(" ") for line in lines)}


def write_corpus(target: str, inputs: Mapping[str, bytes]) -> None:
    lines = [f"{name} {data.hex()}".rstrip() + "\n" for name, data in sorted(inputs.items())]
    (CORPUS / f"{target}.txt").write_text("".join(lines))


def add_findings(target: str, folder: Path) -> list[str]:
    """Add the inputs that libFuzzer has written after an error. Returns a description of each."""
    descriptions = []
    for path in folder.iterdir():
        data = path.read_bytes()
        name = f"{FINDING}{name_of(data)}"
        write_corpus(target, corpus_of(target) | {name: data})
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
    corpus = corpus_of(target)
    findings = {name: data for name, data in corpus.items() if name.startswith(FINDING)}
    inputs = {data for name, data in corpus.items() if name not in findings}
    inputs |= {path.read_bytes() for path in folder.iterdir()}
    write_corpus(target, findings | {name_of(data): data for data in useful(TARGETS[target], inputs)})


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
