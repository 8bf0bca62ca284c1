"""The present records of a watch and its changes give each key's states in order."""

from ringhold import Change, ChangeKind, Record
from ringhold.api.client._core.present_records import PresentRecords
from ringhold.core.wire.watch_token import WatchToken
from ringhold.ring.hashing import partition_of


def token_at(revision: int, partitions: range = range(4)) -> bytes:
    return WatchToken(b"checksum", dict.fromkeys(partitions, revision)).encode()


def test_changes_up_to_a_present_record_are_left_out() -> None:
    """Until the watch has passed them, its token would bring them back."""
    present = PresentRecords(token_at(10))
    assert present.change_of(Record(b"old", b"", 7, 7)).partition == partition_of(b"old", 4)
    assert present.are_before(token_at(10))
    present.change_of(Record(b"new", b"", 13, 2))
    changes = [(b"new", 11), (b"old", 12), (b"new", 13), (b"new", 14)]
    included = [present.include(Change(ChangeKind.SET, key, 0, version, None, None)) for key, version in changes]
    assert included == [True, False, True, False]
    assert [present.are_before(token_at(revision)) for revision in (12, 13)] == [False, True]


def test_the_watch_of_a_key_has_one_partition() -> None:
    """Its token does not say how many there are."""
    assert PresentRecords(token_at(1, range(3, 4))).change_of(Record(b"k", b"", 1, 1)).partition == 3
