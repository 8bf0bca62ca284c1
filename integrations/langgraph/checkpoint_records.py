"""How checkpoints are kept in records. Their content is opaque here.

Keys begin with `PREFIX{thread:THREAD}/NAMESPACE/ID/`, where each name is escaped or replaced by its digest:

    checkpoint            MessagePack with the real names, the parent, the run and the content;
                          indexed in `langgraph.checkpoints` and `langgraph.runs`
    tasks/TASK            the same, with the task's writes as content; indexed in `langgraph.checkpoints`
    chunks/DIGEST/NUMBER  a piece of large content, which its record names by digest; indexed in `langgraph.chunks`

The index value is the thread, the namespace and the unescaped id, so one query of one partition returns a checkpoint
with its tasks. Each run of a subgraph has its own namespace, so listing a whole thread must sort its entries.

Chunks are written before their record, never change, and are deleted after it. Writing the record is therefore the
commit, and a missing chunk means that the checkpoint is gone. The chunks of a failed write remain until their thread is
deleted or pruned past them. Further writes of a task are merged with `if_version`.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from itertools import groupby, islice

import msgspec

from ...api.client import Client, ConditionNotMet, Match, Set
from ..batches import in_batches, raise_first_error
from ..key_parts import after_all, check_prefix, key_part
from .plain_values import plain_value

CHECKPOINTS, CHUNKS, RUNS = "langgraph.checkpoints", "langgraph.chunks", "langgraph.runs"
"""The indexes. The value in the first two is the `position` of a checkpoint."""

CHUNK_BYTES = 256 * 1024
"""The size above which content is divided. More means fewer records, but each write delays its partition longer."""
PAGE_RECORDS = 100
SORTED_KEYS_MAX = 100_000
"""The keys that a listing of several namespaces holds. Lowering it: a long listing reads the index more often."""


class Address(msgspec.Struct, frozen=True):
    thread: str
    namespace: str
    id: str


class Envelope(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of the record of a checkpoint, or of the writes of a `task`. Has its content, or names its chunks."""

    address: Address
    task: str | None = None
    parent: str | None = None
    run: str | None = None
    content: bytes = b""
    digest: str = ""
    chunks: int = 0


@dataclass(frozen=True, slots=True)
class SavedCheckpoint:
    """The records of a checkpoint and of its tasks."""

    head: Envelope
    tasks: list[Envelope]


class CheckpointRecords:
    """Reads and writes the checkpoints under a prefix. All records of a thread are in one partition."""

    def __init__(self, client: Client, prefix: str) -> None:
        self._client = client
        # The indexes have only explicit entries, so they are missing until the first checkpoint.
        self._entries = partial(client.find, missing_ok=True)
        self._prefix = check_prefix(prefix)

    def write(self, envelope: Envelope, content: bytes, *, if_version: int | None = None) -> None:
        """Stores the chunks and then the record, so that readers see all or nothing. Version 0 expects no record."""
        address = envelope.address
        if len(content) <= CHUNK_BYTES:
            envelope = msgspec.structs.replace(envelope, content=content, digest="", chunks=0)
        else:
            starts = range(0, len(content), CHUNK_BYTES)
            digest = sha256(content).hexdigest()[:32]
            envelope = msgspec.structs.replace(envelope, content=b"", digest=digest, chunks=len(starts))
            chunks = (
                Set(key, content[start : start + CHUNK_BYTES], {CHUNKS: self._position(address)})
                for key, start in zip(self._chunk_keys(envelope), starts, strict=True)
            )
            for batch in in_batches(chunks):
                raise_first_error(self._client.batch(batch, raise_on_error=False))
        indexes = {CHECKPOINTS: self._position(address)}
        if envelope.run is not None:
            indexes[RUNS] = self._run_value(envelope.run)
        key = self._key(envelope)
        value = msgspec.msgpack.encode(envelope, enc_hook=plain_value)
        self._client.set(key, value, indexes, if_absent=if_version == 0, if_version=if_version or None)

    def change(self, envelope: Envelope, changed: Callable[[bytes | None], bytes]) -> None:
        """Replaces a record's content by `changed(content)`, retrying after a conflict. A missing record gives None."""
        content, version = None, 0  # most tasks write once
        while True:
            try:
                return self.write(envelope, changed(content), if_version=version)
            except ConditionNotMet:  # each time, another writer has succeeded
                record = self._client.get(self._key(envelope), default=None)
                content = None if record is None else self.content_of(envelope_of(record.value))
                version = 0 if record is None else record.version

    def content_of(self, envelope: Envelope) -> bytes | None:
        """Reads a record's content, or None if it was just deleted. Raises ValueError if only its chunks are gone."""
        if not envelope.chunks:
            return envelope.content
        chunks = [chunk.value for chunk in self._client.get_many(self._chunk_keys(envelope)) if chunk is not None]
        if len(chunks) == envelope.chunks:
            return b"".join(chunks)
        if self._client.exists(self._key(envelope)):
            raise ValueError(f"chunks of {self._key(envelope)} were deleted while it was written: delete its thread")
        return None

    def get(self, address: Address) -> SavedCheckpoint | None:
        return self._get(address.thread, self._position(address))

    def latest(self, thread: str, namespace: str) -> SavedCheckpoint | None:
        start = self._scope(thread, namespace)
        return self._last(thread, start, after_all(start))

    def latest_of_namespaces(self, thread: str) -> Iterator[SavedCheckpoint]:
        start = self._scope(thread)
        end = after_all(start)
        while (saved := self._last(thread, start, end)) is not None:
            yield saved
            end = self._scope(thread, saved.head.address.namespace)

    def newest_first(self, thread: str | None, namespace: str | None, before: str | None) -> Iterator[SavedCheckpoint]:
        """The checkpoints with ids below `before`, by descending id. `namespace` counts only with a `thread`."""
        if thread is None or namespace is None:
            return with_tasks(self._envelopes(self._keys_by_id(thread, before)))
        start = self._scope(thread, namespace)
        end = after_all(start) if before is None else start + before.encode()
        return grouped(self._find(thread, start, end, descending=True))

    def oldest_first(self, thread: str) -> Iterator[SavedCheckpoint]:
        start = self._scope(thread)
        return grouped(self._find(thread, start, after_all(start), descending=False))

    def ancestors(self, child: Envelope) -> Iterator[SavedCheckpoint]:
        """The parent of a checkpoint, its parent and so on. They are read by pages as long as they are neighbours."""
        thread, namespace = child.address.thread, child.address.namespace
        parent, seen = child.parent, {child.address.id}
        earlier: Iterator[SavedCheckpoint] = iter(())
        while parent is not None and parent not in seen:
            saved = next(earlier, None)
            if saved is None or saved.head.address.id != parent:
                earlier = self.newest_first(thread, namespace, before=parent + "\0")  # includes the parent
                saved = next(earlier, None)
            if saved is None or saved.head.address.id != parent:
                return
            yield saved
            seen.add(parent)
            parent = saved.head.parent

    def delete_thread(self, thread: str) -> None:
        start = self._scope(thread)
        self._delete(thread, start, after_all(start))

    def delete_before(self, address: Address) -> None:
        """Deletes the older checkpoints of the same namespace."""
        self._delete(address.thread, self._scope(address.thread, address.namespace), self._position(address))

    def delete_run(self, run: str) -> None:
        for match in self._entries(RUNS, self._run_value(run)):
            address = envelope_of(match.record.value).address
            self._delete(address.thread, self._position(address), self._position(address) + b"\0")

    def _delete(self, thread: str, start: bytes, end: bytes) -> None:
        """Deletes a range oldest first, a checkpoint before its tasks, and chunks last, so the rest stays readable."""
        for index in (CHECKPOINTS, CHUNKS) if start < end else ():
            self._client.delete_matches(
                index, start=start, end=end, hash_tag=tag_of(thread), key_prefix=self._prefix, missing_ok=True
            )

    def _get(self, thread: str, position: bytes) -> SavedCheckpoint | None:
        return next(grouped(self._entries(CHECKPOINTS, position, hash_tag=tag_of(thread))), None)

    def _last(self, thread: str, start: bytes, end: bytes) -> SavedCheckpoint | None:
        while start < end:
            positions = self._entries(
                CHECKPOINTS, start=start, end=end, hash_tag=tag_of(thread), descending=True, limit=1, with_records=False
            )
            if (match := next(positions, None)) is None:
                break
            if (saved := self._get(thread, match.index_value)) is not None:
                return saved
            end = match.index_value  # LangGraph may save the writes of a task before their checkpoint
        return None

    def _keys_by_id(self, thread: str | None, before: str | None) -> Iterator[bytes]:
        """The keys of checkpoints and their tasks, the newest first. The index has this order only in a namespace."""
        start = self._scope(thread)
        tag = None if thread is None else tag_of(thread)
        bound = (after_all(b"") if before is None else before.encode(), b"")
        while True:
            matches = self._entries(
                CHECKPOINTS, start=start, end=after_all(start), hash_tag=tag, with_records=False, page_size=1_000
            )
            entries = ((self._id_in(match.index_value), match.key) for match in matches)
            newest = heapq.nlargest(SORTED_KEYS_MAX, (entry for entry in entries if entry < bound))
            yield from (key for _, key in newest)
            if len(newest) < SORTED_KEYS_MAX:
                return
            bound = newest[-1]

    def _envelopes(self, keys: Iterator[bytes]) -> Iterator[Envelope]:
        """Reads the records by pages, and skips those that have been deleted since they were found."""
        while page := list(islice(keys, PAGE_RECORDS)):
            yield from (envelope_of(record.value) for record in self._client.get_many(page) if record is not None)

    def _find(self, thread: str, start: bytes, end: bytes, *, descending: bool) -> Iterator[Match]:
        return self._entries(
            CHECKPOINTS, start=start, end=end, hash_tag=tag_of(thread), descending=descending, page_size=PAGE_RECORDS
        )

    def _scope(self, thread: str | None, namespace: str | None = None) -> bytes:
        """What the positions of all threads, of one, or of one of its namespaces begin with."""
        if thread is None:
            return f"{self._prefix}{{".encode()
        within = "" if namespace is None else f"{key_part(namespace)}/"
        return f"{self._prefix}{{{tag_of(thread)}}}/{within}".encode()

    def _position(self, address: Address) -> bytes:
        """The index value of a checkpoint. The id is not escaped, because LangGraph orders checkpoints by it."""
        return self._scope(address.thread, address.namespace) + address.id.encode()

    def _id_in(self, position: bytes) -> bytes:
        _thread, _namespace, checkpoint_id = position.removeprefix(self._prefix.encode()).split(b"/", 2)
        return checkpoint_id

    def _run_value(self, run: str) -> bytes:
        return f"{self._prefix}{{{key_part(run)}}}".encode()

    def _checkpoint_prefix(self, address: Address) -> str:
        return f"{self._scope(address.thread, address.namespace).decode()}{key_part(address.id)}/"

    def _key(self, envelope: Envelope) -> str:
        name = "checkpoint" if envelope.task is None else f"tasks/{key_part(envelope.task)}"
        return self._checkpoint_prefix(envelope.address) + name

    def _chunk_keys(self, envelope: Envelope) -> list[str]:
        prefix = self._checkpoint_prefix(envelope.address)
        return [f"{prefix}chunks/{envelope.digest}/{n}" for n in range(envelope.chunks)]


def tag_of(thread: str) -> str:
    """The hash tag of a thread. It is never empty."""
    return f"thread:{key_part(thread)}"


def envelope_of(value: bytes) -> Envelope:
    return msgspec.msgpack.decode(value, type=Envelope)


def grouped(matches: Iterable[Match]) -> Iterator[SavedCheckpoint]:
    return with_tasks(envelope_of(match.record.value) for match in matches)


def with_tasks(neighbours: Iterable[Envelope]) -> Iterator[SavedCheckpoint]:
    """Joins each checkpoint with its tasks, and skips tasks without one."""
    for _, group in groupby(neighbours, lambda envelope: envelope.address):
        envelopes = list(group)
        if (head := next((each for each in envelopes if each.task is None), None)) is not None:
            yield SavedCheckpoint(head, [each for each in envelopes if each.task is not None])
