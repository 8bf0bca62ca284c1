"""The position of a standby, which any program with the right to change the mode may have stored, and tickets."""

from contextlib import suppress

import msgspec
from fuzz.choices import Choices
from fuzz.targets.backup_files import spliced
from fuzz.targets.point_files import FIRST

from ringhold.api.backup import InvalidBackupOptions, RestoreRefused
from ringhold.api.backup.continuous.modes import (
    CopiedAccess,
    StandbyPosition,
    WholeRestorePoint,
    next_mode,
    position_of,
)
from ringhold.api.backup.continuous.moments import time_text
from ringhold.api.backup.continuous.tickets import FreezeTicket
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode

WHOLE = WholeRestorePoint(
    name=FIRST, journal=b"j", marker=2, created_ms=10, lasting=1, frozen_step=1, indexes_digest=b"d", unready=("n",)
)
TICKET = FreezeTicket("0" * 16, 1, 2, 10, 9, 0, 5)
VALID = msgspec.msgpack.encode(
    StandbyPosition(source_id="s", cluster_id="c", whole=WHOLE, access=CopiedAccess(frozenset("a")), problems=("p",))
)


def encoded_position(choices: Choices) -> bytes:
    if choices.byte() % 2:
        with suppress(OverflowError):  # MessagePack has no such number
            return msgspec.msgpack.encode(choices.altered(msgspec.msgpack.decode(VALID)))
    return spliced(VALID, choices)


def check(data: bytes) -> None:
    """It is refused, or it can be saved with the next step, and its time can be shown."""
    with suppress(InvalidBackupOptions):
        ticket = FreezeTicket.parse(spliced(str(TICKET).encode(), Choices(data)).decode(errors="replace"))
        assert FreezeTicket.parse(str(ticket)) == ticket
    mode = ClusterMode(position=encoded_position(Choices(data)))
    try:
        position = position_of(mode)
    except RestoreRefused:
        return
    saved = next_mode(mode, ClusterMode.KIND_STANDBY, position)
    assert position_of(ClusterMode(position=saved.position)) == position
    time_text(saved.point_ms)
