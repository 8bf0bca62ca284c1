"""The stored usage counters of quotas, which save a start from reading their records. See node/requests/usage/.

A group's counters are valid only if the newest of them names the group's present state. So whatever changes the rows
without updating them, such as an earlier release, a snapshot or `ringhold recover`, also voids them.
"""

from collections.abc import Callable

import msgspec

from ringhold.core.language.keys import prefix_end

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import node_key
from ..storage.scanning import scan_all

USAGE_COUNTER_PREFIX = node_key("tally/")
"""The prefix of a counter's key. The rest is the stored key with which the counted rows begin."""


class SavedUsageCounter(msgspec.Struct, array_like=True):
    """A stored usage counter: the rows before the stored key `position` have `used_bytes`.

    `serial` is higher in a later batch. `state` is the header of the group's stored state, with its checksum.
    """

    serial: int
    state: bytes
    position: bytes
    used_bytes: int

    def encode(self) -> bytes:
        return add_checksum(msgspec.msgpack.encode(self))


def load_usage_counters(engine: Reader, report: Callable[[Damaged], None]) -> dict[bytes, SavedUsageCounter | None]:
    """The counters, by the stored key with which their rows begin. A damaged one is reported, and is None."""
    counters: dict[bytes, SavedUsageCounter | None] = {}
    for key, stored in scan_all(engine, USAGE_COUNTER_PREFIX, prefix_end(USAGE_COUNTER_PREFIX)):
        start = key.removeprefix(USAGE_COUNTER_PREFIX)
        try:
            counters[start] = _decode(stored)
        except Damaged as error:
            counters[start] = None
            report(error)
    return counters


def _decode(stored: bytes) -> SavedUsageCounter:
    try:
        return msgspec.msgpack.decode(verify_checksum(stored), type=SavedUsageCounter)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Damaged(f"its content can't be read: {error}") from error
