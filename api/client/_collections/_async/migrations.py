"""Rewrites the records of a collection page by page, while others change them. See docs/guide/schema-migrations.md."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ringhold.api.errors import ConditionNotMet, Reason, RingholdError, format_key
from ringhold.core.language.arguments import Duration, check_seconds, to_bytes

from ..._async import timers
from ..._async.sender import sender_of
from ..._core.conflicts import conflict_pauses
from ..._core.model_mismatch import ModelMismatch
from ..._transport.channels import now_s
from ...operations import Set
from ...results import Record
from ..checks import RecordProblem
from ..migrations import Migration, ShardMove, batches_of

if TYPE_CHECKING:
    from ..._async.client import AsyncClient

REFUSALS = (Reason.DUPLICATE_VALUE, Reason.RECORD_NOT_INDEXABLE, Reason.VALUE_TOO_LARGE, Reason.KEY_TOO_LARGE)
"""The errors that concern one record. Any other one ends the migration."""

RECORDS_PER_TURN = 100
"""After this many records the rest of the application gets a turn. A grown page takes tenths of a second."""


class AsyncPageMigration:
    """The migration of one page, which counts the `rewritten` records and collects the `problems`."""

    def __init__(self, *, client: "AsyncClient", prefix: bytes, migration: Migration, timeout: Duration | None) -> None:
        self._client = client
        self._prefix = prefix
        self._migration = migration
        self._timeout = timeout
        self.rewritten = 0
        self.problems: list[RecordProblem] = []

    async def rehearse(self, records: Sequence[Record]) -> None:
        self.rewritten += len(await self._writes(records))

    async def run(self, records: Sequence[Record]) -> None:
        """Rewrites the records. Until the timeout, it reads a record again if another writer has changed it."""
        client, timeout = self._client, self._timeout
        timeout_s = client.default_timeout_s if timeout is None else check_seconds("timeout", timeout)
        changed = await self._store(await self._writes(records))
        deadline, pauses = now_s() + timeout_s, conflict_pauses()
        while changed and now_s() < deadline:
            await timers.sleep(next(pauses))
            present = [each for each in await client.get_many(changed, timeout=timeout) if each is not None]
            changed = await self._store(await self._writes(present))
        for key in changed:
            self._fail(key, "", f"somebody else has kept changing {format_key(key)}: migrate again")

    async def _writes(self, records: Sequence[Record]) -> list[Set[bytes] | ShardMove]:
        writes = []
        for number, record in enumerate(records):
            if number and number % RECORDS_PER_TURN == 0:
                await timers.sleep(0)
            try:
                if (write := self._migration.write_for(record)) is not None:
                    writes.append(write)
            except ModelMismatch as error:
                self._fail(record.key, error.field, str(error))
            except Exception as error:
                error.add_note(f"in the migration of {format_key(record.key)}")
                raise
        return writes

    async def _store(self, writes: Sequence[Set[bytes] | ShardMove]) -> list[bytes]:
        """Applies the writes, and returns the keys of the records that have changed since they were read."""
        changed = []
        for move in [each for each in writes if isinstance(each, ShardMove)]:
            changed += await self._move(move)
        sets = [each for each in writes if isinstance(each, Set)]
        for batch in batches_of(sets, sender_of(self._client).core.routing.partition_count):
            for write, result in zip(
                batch, await self._client.batch(batch, timeout=self._timeout, raise_on_error=False), strict=True
            ):
                key = to_bytes("key", write.key)
                if isinstance(result, ConditionNotMet):
                    changed.append(key)
                elif not isinstance(result, RingholdError):
                    self.rewritten += 1
                elif result.reason in REFUSALS:
                    self._fail(key, "", str(result))
                else:
                    raise result
        return changed

    async def _move(self, move: ShardMove) -> list[bytes]:
        """Moves a record to its shard. Returns its key if the record has changed since it was read."""
        key = move.record.key
        transaction = self._client.transact().when(*move.comparisons()).then(*move.operations())
        try:
            done = await transaction.commit(timeout=self._timeout)
        except RingholdError as error:
            if error.reason not in REFUSALS:
                raise
            self._fail(key, "", str(error))
            return []
        if done.succeeded:
            self.rewritten += 1
            return []
        present = await self._client.get(key, default=None, timeout=self._timeout)
        if present is None or present.version != move.record.version:
            return [key]
        self._fail(key, "", f"{format_key(key)} belongs at {format_key(move.target)}, which has a record: delete one")
        return []

    def _fail(self, key: bytes, field: str, message: str) -> None:
        self.problems.append(RecordProblem(key.removeprefix(self._prefix), field, message))
