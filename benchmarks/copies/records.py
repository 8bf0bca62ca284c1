"""The records of the drill. Each is computed from its number and its revision, so that any answer can be checked."""

from base64 import b64encode
from hashlib import shake_128
from typing import NamedTuple

from ..versus.records import scrambled

PREFIX = b"order/"
SMALL_BYTES = 500
LARGE_BYTES = 100_000
PER_CUSTOMER = 10
WRITES_PER_DELETE = 50
STATUSES = ("new", "paid", "packed", "sent", "returned")


def key_of(number: int) -> bytes:
    return b"%s%010d" % (PREFIX, number)


def number_of(key: bytes) -> int:
    return int(key[len(PREFIX) :])


def is_deleted(number: int, revision: int) -> bool:
    """Revision 0 is the one that is loaded."""
    return revision > 0 and (number + revision) % WRITES_PER_DELETE == 0


def customer_of(number: int, revision: int) -> str:
    """The same in all revisions, so that the matches of a query are known while records are rewritten."""
    return f"c{scrambled(number // PER_CUSTOMER):015}"


def status_of(number: int, revision: int) -> str:
    return STATUSES[(number + revision) % len(STATUSES)]


def total_of(number: int, revision: int) -> int:
    return (number * 7_919 + revision * 104_729) % 1_000_003


FIELDS = {"customer": customer_of, "status": status_of, "total": total_of}
"""Each has an index of the same name."""


def order_of(number: int, revision: int) -> bytes:
    """JSON of SMALL_BYTES. Four fifths of it are random text, which compresses by a quarter at best."""
    head = (
        f'{{"revision":{revision},"customer":"{customer_of(number, revision)}",'
        f'"status":"{status_of(number, revision)}","total":{total_of(number, revision)},"note":"'
    ).encode()
    note = b64encode(noise_of(number, revision, SMALL_BYTES * 3 // 4))
    return (head + note)[: SMALL_BYTES - 2] + b'"}'


def noise_of(number: int, revision: int, size: int) -> bytes:
    return shake_128(b"%d/%d" % (number, revision)).digest(size)


class Dataset(NamedTuple):
    """What a cluster is loaded with: indexed orders, or large random values without indexes."""

    engine: str
    records: int
    partitions: int
    is_large: bool = False
    nodes: int = 1

    @property
    def name(self) -> str:
        name = f"{self.engine}-{self.records}x{self.value_bytes}-in-{self.partitions}"
        return name if self.nodes == 1 else f"{name}-on-{self.nodes}"

    @property
    def value_bytes(self) -> int:
        return LARGE_BYTES if self.is_large else SMALL_BYTES

    @property
    def indexes(self) -> list[str]:
        return [] if self.is_large else list(FIELDS)

    def value_of(self, number: int, revision: int) -> bytes:
        return noise_of(number, revision, LARGE_BYTES) if self.is_large else order_of(number, revision)
