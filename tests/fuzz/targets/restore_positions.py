"""The position of a restore, which nodes read from a record that a user may have written."""

from fuzz.choices import Choices
from fuzz.targets.backup_files import ID, spliced

from ringhold.core.wire.restore_positions import RestorePosition, position_in, position_key

VALID = RestorePosition(ID, ["n"], 2, {1: b"k"}, prefix=b"a/", to_prefix=b"b/").encode()


def check(data: bytes) -> None:
    """A value is no position, or one that can be saved again and shown on one line."""
    key = position_key(b"b/")
    if position := position_in(key, spliced(VALID, Choices(data))):
        assert position_in(key, position.encode()) == position
        assert position.describe().isprintable()
