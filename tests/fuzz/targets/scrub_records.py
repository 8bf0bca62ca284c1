"""The records with which a scrub continues after a restart. Their checksums are right."""

import json

from fuzz.choices import Choices

from ringhold.node.cluster.scrub.differences import Difference
from ringhold.node.cluster.scrub.progress import FailedComparisons, ScrubPass, ScrubPosition, ScrubRecord, Stage
from ringhold.node.cluster.scrub.sweep import Sweep, listed_entries
from ringhold.node.state.storage.checksums import Damaged, add_checksum, verify_checksum
from ringhold.node.state.storage.keyspace import Kind, kind_range

POSITION = ScrubPosition(1, Stage.LOG, kind_range(Kind.LOG, 1))
DIFFERENCE = Difference(1, b"a", b"b", ("id",), is_minority=True)
RECORD = ScrubRecord(
    saved_at_ms=5,
    background=ScrubPass(POSITION),
    duplicates=(b"key",),
    differences=(DIFFERENCE,),
    uncompared={1: FailedComparisons(1, 2)},
)
DOCUMENT = json.loads(verify_checksum(RECORD.encode()))


def check(data: bytes) -> None:
    check_record(data)
    check_sweep(data)
    listed_entries(1, [(b"any key", data)])


def check_sweep(data: bytes) -> None:
    """It is refused as damaged, or it can move on and be stored again."""
    choices = Choices(data)
    payload = bytearray(verify_checksum(Sweep(1, rest=kind_range(Kind.ROW, 1)).encode()))
    start = choices.byte()
    payload[start : start + choices.byte()] = choices.rest()
    try:
        sweep = Sweep.decode(add_checksum(bytes(payload)))
    except Damaged:
        return
    sweep.end_kind()
    assert Sweep.decode(sweep.encode()) == sweep


def check_record(data: bytes) -> None:
    """It is refused as damaged, or it has an age and can be stored again."""
    try:
        record = ScrubRecord.decode(add_checksum(Choices(data).json_text(DOCUMENT)))
    except Damaged:
        return
    assert record.age_s(1_000) >= 0
    assert ScrubRecord.decode(record.encode()) == record
