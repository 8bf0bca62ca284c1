"""The names of slots, which stand for the destinations of continuous backups."""

from ...ring.node import is_plain_text

UNNAMED_SLOT = "unnamed"
"""The slot of a restore point that names none, as all did below feature level 4."""

SLOT_CHARACTERS_MAX = 200
SLOT_RULE = f"the name of a slot has 1 to {SLOT_CHARACTERS_MAX} printable characters"


def is_slot_name(name: str) -> bool:
    return 0 < len(name) <= SLOT_CHARACTERS_MAX and is_plain_text(name)
