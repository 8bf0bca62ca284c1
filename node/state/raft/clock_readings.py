"""Encodes *clock readings*: log times that are in no log entry, but in heartbeats, votes and a node's storage.

A reading names the last entry of the log from which it was counted, and is valid only for a log that ends with the same
entry. So log time never advances by more than the time between two entries. See docs/internals/consensus.md#log-time.
"""

from collections.abc import Iterable
from itertools import starmap
from struct import Struct
from typing import TypeAlias

ClockReading: TypeAlias = tuple[int, int, int, int]
"""The group, the index and term of its last entry, and the log time in milliseconds."""

LOG_TIME_MS_MAX = 1 << 62

_READING = Struct(">IQQQ")


def encode_readings(readings: Iterable[ClockReading]) -> bytes:
    return b"".join(starmap(_READING.pack, readings))


def decode_readings(encoded: bytes) -> list[ClockReading]:
    """The inverse of `encode_readings`. Raises ValueError.

    >>> decode_readings(encode_readings([(1, 7, 2, 5_000)]))
    [(1, 7, 2, 5000)]
    """
    if len(encoded) % _READING.size:
        raise ValueError("a clock reading is incomplete")
    readings: list[ClockReading] = list(_READING.iter_unpack(encoded))
    for _, _, _, log_time_ms in readings:
        if log_time_ms >= LOG_TIME_MS_MAX:
            raise ValueError(f"log time {log_time_ms} is not below 2^62")
    return readings
