"""The public surface of a version, as facts that can be stored and compared.

A surface maps subjects to sets of words, and is stored as one line for each subject: `command get: 1 !1 --stale`. A
word is something that the version offers. A word with `!` is something that it demands, such as a required argument.
"""

import re
from pathlib import Path

RECORDING = Path(__file__).with_name("last_release.txt")
DEMAND = "!"
PROTO = "proto "
"""A line with this beginning has a statement of a .proto file instead of words."""


def text_of(surface):
    return "".join(
        f"{subject}: {' '.join(sorted(words))}".rstrip() + "\n" for subject, words in sorted(surface.items())
    )


def parse(text):
    lines = [line for line in text.splitlines() if not line.startswith(("#", PROTO))]
    return {subject: set(words.split()) for subject, _, words in (f"{line} ".partition(": ") for line in lines)}


def of_kinds(surface, *kinds):
    """The subjects whose first word is one of `kinds`."""
    return {subject: words for subject, words in surface.items() if subject.split()[0] in kinds}


def breaks(release, present):
    """What the release offered and the present version does not, and what only the present version demands."""
    found = set()
    for subject, words in release.items():
        if subject not in present:
            found.add(subject)
            continue
        gone = {word for word in words - present[subject] if not word.startswith(DEMAND)}
        demanded = {word for word in present[subject] - words if word.startswith(DEMAND)}
        found |= {f"{subject}: {word}" for word in gone | demanded}
    return found


def unannounced(found):
    """Those of the breaks that announced_breaks.txt does not list."""
    lines = RECORDING.with_name("announced_breaks.txt").read_text().splitlines()
    return {each for each in found if not any(re.fullmatch(line, each) for line in lines if line[:1] != "#")}
