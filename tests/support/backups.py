"""Backups that are made without a cluster, and what the tests with real clusters fill in and compare."""

import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path
from threading import Event

from ringhold import Client, Record, Set
from ringhold.api.backup import BackupDestination, BackupManifest
from ringhold.api.backup.chains import BackupChain
from ringhold.api.backup.contents import (
    INVENTORY,
    MANIFEST,
    RECORD_ENCODER,
    ArchivedAccess,
    ArchivedIndex,
    ArchivedRecord,
    BackupInventory,
    BackupOrigin,
    BackupSegment,
    chunk_name,
    encode_chunk,
)
from ringhold.api.backup.creating import next_id, now_ms
from ringhold.ring.access import Role

from .nodes import wait_until

TTL_S = 100_000
ORDERED = b"ordered/"


def archived(key: bytes, version: int = 1) -> ArchivedRecord:
    return ArchivedRecord(key, b"value of " + key, version, 1)


def handmade_backup(
    destination: BackupDestination,
    chunks: Sequence[Sequence[ArchivedRecord]] = ((archived(b"a"),), (archived(b"b"),)),
    *,
    parent: str | None = None,
    records: int = 2,
    revision: int = 100,
    age_s: float = 0,
    log_time_s: float = 0,
    origin: BackupOrigin | None = None,
    indexes: Sequence[ArchivedIndex] = (),
    roles: Sequence[Role] = (),
) -> str:
    """Write a backup with one segment, whose state has `records`. Returns its id."""
    files = destination.backup(next_id([each.id for each in destination.backups()]))
    contents = [encode_chunk(list(map(RECORD_ENCODER.encode, chunk))) for chunk in chunks]
    size = sum(files.write(chunk_name(0, number), content) for number, content in enumerate(contents))
    created_ms = now_ms() - int(1000 * age_s)
    manifest = BackupManifest(files.id, parent, created_ms, destination.key is not None, records, size, origin)
    segment = BackupSegment(chunks=len(chunks), records=records, clock_ms=int(1000 * log_time_s), revision=revision)
    access = ArchivedAccess(roles=tuple(roles))
    files.write_document(INVENTORY, BackupInventory(manifest, tuple(indexes), access, (segment,)))
    files.write_document(MANIFEST, manifest)
    return files.id


def flip_bit(path: Path, position: int = -40) -> None:
    content = bytearray(path.read_bytes())
    content[position] ^= 1
    path.write_bytes(content)


def records_in(destination: BackupDestination, backup_id: str | None = None) -> list[ArchivedRecord]:
    chain = BackupChain(destination, destination.finished(backup_id))
    return sorted(
        (each for segment in range(len(chain.inventory.segments)) for each in chain.records(segment)),
        key=lambda each: each.key,
    )


def fill(client: Client, records: int) -> None:
    """Records of all kinds: with a declared index, explicit entries, TTLs, later versions, and any bytes."""
    client.create_index("by_age", prefix="user/", fields=["age"])
    operations = [
        Set(
            f"user/{number:06}",
            json.dumps({"age": number % 50, "id": hash((number, 0.5))}),
            indexes={"tag": ["b", "a"], "number": number} if number % 3 else {},
            ttl=TTL_S + number if number % 4 == 0 else None,
        )
        for number in range(records)
    ]
    operations += [*operations[:10], Set(b"\x00\xff{tag}", bytes(range(256))), Set("empty", "")]
    for first in range(0, len(operations), 500):
        assert all(isinstance(each, int) for each in client.batch(operations[first : first + 500]))


def entries_in_hex(record):
    return {name: [value.hex() for value in values] for name, values in record.indexes.items()}


def assert_same_records(expected: Sequence[Record], client: Client, *, with_versions: bool = True) -> None:
    """The cluster has exactly these records. TTLs may differ by the time that a test takes, which is far less than
    the difference to no TTL or to that of `fill`."""

    def comparable(record: Record) -> Record:
        versions = {} if with_versions else {"version": 0, "create_version": 0}
        return replace(record, ttl_s=None, **versions)

    found = list(client.scan(page_size=1_000))
    assert list(map(comparable, found)) == list(map(comparable, expected))
    for before, after in zip(expected, found, strict=True):
        assert after.version >= before.version
        assert abs((after.ttl_s or 0) - (before.ttl_s or 0)) < 1_000


def index_contents(client: Client) -> dict[str, list[tuple[bytes, bytes]]]:
    """All entries of all indexes, as queries return them."""
    return {
        name: [(match.index_value, match.key) for match in client.find(name, with_records=False, page_size=1_000)]
        for name in client.index_sizes()
    }


@contextmanager
def ordered_writer(endpoints: Sequence[str], token: str | None = None) -> Iterator[list[int]]:
    """Sets key 0, then key 1, and so on. Yields the acknowledged numbers. No write may fail."""
    written: list[int] = []
    stop = Event()

    def write() -> None:
        with Client(endpoints, token=token, timeout=60) as client:
            for number in count():
                if stop.is_set():
                    return
                client.set(ORDERED + b"%09d" % number, b"")
                written.append(number)

    with ThreadPoolExecutor(1) as thread:
        writing = thread.submit(write)
        try:
            wait_until(lambda: len(written) > 20 or writing.done(), "the writer has begun")
            yield written
        finally:
            stop.set()
        writing.result()


def assert_no_hole(keys: Sequence[bytes], at_least: int) -> None:
    """The writer's keys are the first of its sequence, and include the `at_least` that preceded the backup."""
    numbers = sorted(int(key.removeprefix(ORDERED)) for key in keys if key.startswith(ORDERED))
    assert numbers == list(range(len(numbers)))
    assert len(numbers) >= at_least
