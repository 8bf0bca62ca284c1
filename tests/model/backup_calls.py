"""Points of a continuous backup, and freezes. The calls on records know what a frozen model refuses."""

import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

from ringhold import decode_index_value
from ringhold.api.backup.contents import ArchivedRecord
from ringhold.api.backup.snapshots import records_in_page
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode, ReadInstantResponse

from .calls import Call, Failure, Part, Session
from .checker import ROUNDING_S
from .query_calls import Query
from .reference import Model, rank
from .worlds import KEYS, Palette, World


@dataclass(frozen=True, repr=False)
class TakePoint(Query):
    """A base with the changes up to a point is an atomic read of all records, so it may overlap with writes (P20).

    Afterwards the program "stores" the point, "forgets" it, or "ends" the journal, so that the next call begins one.
    """

    then: str = "stores"

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.dice.choices(("stores", "forgets", "ends"), (6, 3, 1))[0])

    async def send(self, session: Session) -> Any:
        calls = session.client.admin.backups
        if session.followed is None:
            base = await calls.begin(begins_journal=True)
            pages = [partial(calls.read, base.instant, number) for number in range(len(base.partitions))]
            session.followed = base, [await read_all(each) for each in pages]
            await calls.end(base.instant)
        stored, records = session.followed
        point = await calls.take_point(stored.instant, [each.interval for each in stored.partitions])
        records = [dict(each) for each in records]
        found = {}
        for number, partition in enumerate(point.partitions):
            for interval in range(stored.partitions[number].interval, partition.interval):
                records[number] |= await read_all(partial(calls.read_journal, stored.instant, number, interval))
            found |= {key: as_read(record, partition.log_time_ms) for key, record in records[number].items()}
        if self.then == "stores":
            session.followed = point, records
            slot = stored.instant.hex()
            await calls.record_point(1, slot=slot, journal=stored.instant)
            assert (await calls.state()).journals_by_slot[slot] == stored.instant
        elif self.then == "ends":
            session.followed = None
            await calls.end_journal(stored.instant)
            await calls.record_point(0, slot=stored.instant.hex())
        lasting = sum(each.lasting_keys for each in point.partitions)
        return [*map(found.get, KEYS)], lasting, {bool(each.frozen_step) for each in point.partitions}

    def expect(self, model: Model, world: World) -> Any:
        lasting = sum(record.expiry is None for record in model.records.values())
        return tuple(map(model.get, KEYS)), lasting, {model.is_read_only}

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        """A point lacks a record whose TTL is over, also if the lock of a transaction keeps it for later reads."""
        if isinstance(result, Failure):
            return super().parts(result, world)

        def expect(model: Model) -> Any:
            seen = model.copy()
            for key, record in model.records.items():
                is_due = record.expiry is not None and record.expiry.low - ROUNDING_S <= model.now.high
                if is_due and result[0][KEYS.index(key)] is None:
                    del seen.records[key]
            return self.expect(seen, world)

        return [[Part(expect, result)]]


async def read_all(page_after: Callable[[bytes], Awaitable[ReadInstantResponse]]) -> dict[bytes, ArchivedRecord]:
    pages = [await page_after(b"")]
    while pages[-1].next_after:
        pages.append(await page_after(pages[-1].next_after))
    return {record.key: record for page in pages for record in records_in_page(page)}


def as_read(record: ArchivedRecord, log_time_ms: int) -> tuple[Any, ...] | None:
    """What `plain` makes of a Get at that time."""
    if not record.version or 0 < record.expires_ms <= log_time_ms:
        return None
    explicit = sorted((name, rank(decode_index_value(value))) for name, value in record.entries)
    ttl_s = (record.expires_ms - log_time_ms) / 1000 if record.expires_ms else None
    return record.value, record.version, record.create_version, explicit, ttl_s


@dataclass(frozen=True, repr=False)
class ChangeMode(Call):
    """It runs alone, because the partitions change their modes one by one."""

    freezes: bool

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.dice.chance(0.5))

    async def send(self, session: Session) -> Any:
        calls = session.client.admin.backups
        before = await calls.mode()
        kind = ClusterMode.KIND_FROZEN if self.freezes else ClusterMode.KIND_NORMAL
        await calls.change_mode(ClusterMode(kind=kind, step=before.step + 1, request_id=os.urandom(16)))
        return before.kind == ClusterMode.KIND_FROZEN

    def expect(self, model: Model, world: World) -> Any:
        was_frozen = model.is_read_only
        model.is_read_only = self.freezes
        return was_frozen


@dataclass(frozen=True, repr=False)
class Purge(Call):
    """It changes no record. It would wait for a journal, so the program ends that first."""

    seconds_max = 1_000.0

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls()

    async def send(self, session: Session) -> Any:
        if session.followed is not None:
            await session.client.admin.backups.end_journal(session.followed[0].instant)
            session.followed = None
        return (await session.client.admin.purge()).nodes

    def expect(self, model: Model, world: World) -> Any:
        return world.nodes
