"""The reads and the buffered writes of one run of a transaction function. No I/O.

As in etcd's STM, the writes are committed on condition that all that was read is unchanged. Otherwise the function runs
again. See docs/guide/transactions.md.
Contending transactions take *turns* on keys (tickets.py). A query stands in that queue by a key derived from its shard,
or else from its filter. Such filter keys are spread over *stripes*, a fixed number of keys for each prefix.
"""

import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from itertools import islice
from types import CoroutineType
from typing import Any, TypeAlias

from ringhold.core.language.arguments import check_seconds
from ringhold.core.wire.read_tokens import (
    STRIPES,
    check_reads_together,
    decode_read_token,
    encode_read_token,
    is_in_scope,
    key_of_query,
    key_of_stripe,
    spans_shards,
    stripe_of,
    tag_of_shard,
)
from ringhold.core.wire.transactions import (
    TRANSACTION_READS_MAX,
    check_operation_counts,
)

from ...errors import format_key
from ...proto.ringhold.v1.kv_pb2 import ReadRanges, SetRequest
from ...proto.ringhold.v1.queries_pb2 import Criteria, QueryResponse
from ..operations import Compare, CompareRead, Comparison, Delete, Set
from ..results import Record
from .routing import Routing
from .value_codecs import Codec, Given, ObjectTracker
from .wire import indexes_of

Records: TypeAlias = Mapping[bytes, Record | None]
"""Records by their keys. None stands for a key without a record."""
Writes: TypeAlias = Mapping[bytes, Set[bytes] | Delete]

FILTER_SHOWN_MAX = 200


class ReadSet:
    """The records that a run has `read`, and its `writes`. Reads try `snapshot` first, which is consistent."""

    def __init__(self, snapshot: Records, routing: Routing) -> None:
        self.read: dict[bytes, Record | None] = {}
        self.writes: dict[bytes, Set[bytes] | Delete] = {}
        self.before_commit: dict[bytes, Callable[[bytes], Any]] = {}
        """For each key, the `before_write` of the view or collection through which the run has stored it."""
        self.called_writes: dict[CoroutineType[Any, Any, Any], object] = {}
        """The key of each asyncio call of `patch` and `increment`, which enters `writes` only when it finishes."""
        self.given: dict[bytes, list[Given]] = {}
        """The objects that the function has for each key. A write recognizes the elements of lists by them."""
        self.moved: ObjectTracker | None = None
        """Follows these objects to other records. None until the function has one."""
        self.has_ended = False
        self.lock = threading.RLock()
        """Guards against the function's threads. Never held during I/O or application code, which may await one."""
        self._key_locks: dict[bytes, threading.RLock] = {}
        self._queries: dict[tuple[bytes, ...], ReadRanges] = {}
        """What the queries have read, by their ranges and digests, so that a repeated query counts once."""
        self._criteria: dict[bytes, Criteria] = {}
        """The criteria of the queries, by the key on which they take turns."""
        self._examined: dict[bytes, None] = {}
        """Some of the keys that the queries have examined."""
        self._found: dict[bytes, Record] = {}
        """The results of the queries, whose tokens cover their versions."""
        self._snapshot = snapshot
        self._routing = routing
        self._reads_during_restores = routing.reads_during_restores

    def close(self) -> None:
        with self.lock:
            self.has_ended = True
        self.called_writes.clear()  # an unfinished one refers to this object
        self.given.clear()
        self.moved = None

    def note_given(
        self, key: bytes, given: list[Given], codec: Codec[Any], new_tracker: Callable[[], ObjectTracker | None]
    ) -> None:
        with self.lock:
            self.given.setdefault(key, []).extend(given)
            moved = self.moved = self.moved or new_tracker()
        if moved:
            moved.note_read(key, given[0], codec)

    def given_for_write(self, key: bytes, codec: Codec[Any]) -> list[Given]:
        given = self.given.get(key, [])
        if self.moved and (followed := self.moved.given_for(key, given, codec)):
            given = self.given[key] = followed
        return given

    def check_moves(self) -> None:
        if self.moved:
            self.moved.check()

    def check_open(self) -> None:
        if self.has_ended:
            raise ValueError("the transaction has ended: use it only inside of its function")

    def lock_of(self, key: bytes) -> "threading.RLock":
        """The lock that a writer of the key holds from reading the record until `write`. Readers don't take it."""
        return self._key_locks.setdefault(key, threading.RLock())

    def missing(self, keys: Iterable[bytes]) -> list[bytes]:
        """Returns the keys that must be fetched and added before `record` knows them. Raises InvalidRequest."""
        known = self.writes, self.read, self._found
        with self.lock:
            new = [key for key in dict.fromkeys(keys) if not any(key in each for each in known)]
            self._check_size_limits(reads=len(new))
            self.read.update({key: self._snapshot[key] for key in new if key in self._snapshot})
        return [key for key in new if key not in self._snapshot]

    def add(self, key: bytes, record: Record | None) -> None:
        """Records a read. If two reads of a key ran concurrently, the first counts for both."""
        with self.lock:
            self._check_size_limits(reads=key not in self.read)
            self.read.setdefault(key, record)

    def add_query(self, criteria: Criteria, page: QueryResponse, records: Iterable[Record]) -> None:
        """Records a query and its results. Raises InvalidRequest if the commit could not compare all queries."""
        read = decode_read_token(page.read_token)
        identity = (read.prefix, read.hash_tag, read.index.encode(), read.digest, *read.edges)
        with self.lock:
            self._check_size_limits(reads=identity not in self._queries)
            check_reads_together([*(self._queries | {identity: read}).values()])
            self._queries[identity] = read
            self._criteria[key_of_query(criteria)] = criteria
            self._examined.update(dict.fromkeys(page.examined_keys))
            for each in records:
                self._found.setdefault(each.key, each)

    def writes_in(self, prefix: bytes, hash_tag: bytes) -> Writes:
        with self.lock:
            return {key: write for key, write in self.writes.items() if is_in_scope(key, prefix, hash_tag)}

    @property
    def depended_on(self) -> list[bytes]:
        """The keys on which the run takes turns: those that it has read, and those that stand for its queries.

        Across shards they include examined records, so that transactions that write these by key wait too.
        """
        examined = self._examined if self.spans_shards else ()
        keys = [*self.read, *self._criteria, *sorted(map(stripe_of, self.filter_keys)), *examined]
        return list(islice(dict.fromkeys(keys), TRANSACTION_READS_MAX))

    @property
    def filter_keys(self) -> set[bytes]:
        """The keys of `depended_on` that stand for the filters of queries across shards."""
        return {key for key, criteria in self._criteria.items() if not tag_of_shard(criteria)}

    @property
    def all_stripes(self) -> set[bytes]:
        """The keys whose write turns exclude all other queries across shards under the same prefixes."""
        prefixes = {self._criteria[key].prefix for key in self.filter_keys}
        return {key_of_stripe(prefix, stripe) for prefix in prefixes for stripe in range(STRIPES)}

    def describe(self) -> list[str]:
        """Names the queries and the keys that were read, for an error."""
        queries = [
            f"the query {each.filter[:FILTER_SHOWN_MAX] or '{}'} under {format_key(each.prefix)}"
            if not tag_of_shard(each)
            else format_key(key)
            for key, each in self._criteria.items()
        ]
        return [*queries, *map(format_key, self.read)]

    def depends_on(self, key: bytes) -> bool:
        """Whether the run has read the key, or has queried its prefix and shard."""
        with self.lock:
            queries = self._queries.values()
            return key in self.read or any(is_in_scope(key, each.prefix, each.hash_tag) for each in queries)

    def is_known_to_depend_on(self, key: bytes) -> bool:
        """Whether a write of the key is certain to fail the commit."""
        with self.lock:
            return key in self.read or self.has_examined(key) or any(scans(it, key) for it in self._queries.values())

    def has_examined(self, key: bytes) -> bool:
        """Whether a query has met the record. A response names only the first of those that it does not return."""
        return key in self._examined or key in self._found

    @property
    def seen_keys(self) -> list[bytes]:
        """The keys of `depended_on`, and the keys that queries have examined or returned."""
        return [*self.depended_on, *self._examined, *self._found]

    @property
    def changed(self) -> set[bytes]:
        """The keys that are written, and those of `depended_on` whose queries may find one of these."""
        scopes = {key: (each.prefix, tag_of_shard(each)) for key, each in self._criteria.items()}
        written = {scope for scope in set(scopes.values()) if any(is_in_scope(key, *scope) for key in self.writes)}
        return {*self.writes, *(key for key, scope in scopes.items() if scope in written)}

    @property
    def records_read(self) -> Records:
        """What the run has read by key, and what its queries have returned."""
        return {**self._found, **self.read}

    def version_read(self, key: bytes) -> int | None:
        """The version that the commit requires of a key: 0 for a missing record, and None if the run hasn't read it."""
        return version_of(self._stored(key)) if key in self.read or key in self._found else None

    def _stored(self, key: bytes) -> Record | None:
        return self.read[key] if key in self.read else self._found.get(key)

    def record(self, key: bytes) -> Record | None:
        """The record as the run sees it. One that it has written has no versions yet."""
        return self.record_after(key, self.writes)

    def record_after(self, key: bytes, writes: Writes) -> Record | None:
        if (write := writes.get(key)) is None:
            return self._stored(key)
        if isinstance(write, Delete):
            return None
        write._fill(request := SetRequest())
        ttl_s = None if write.ttl is None else check_seconds("ttl", write.ttl)
        if write.keep_ttl and (before := self._stored(key)):
            ttl_s = before.ttl_s
        return Record(key, write.value, 0, 0, indexes_of(request.indexes), ttl_s=ttl_s)

    def known_value(self, key: bytes) -> bytes | None:
        """The value as the run sees it. None without a record, and if the run has neither read nor written the key."""
        known = self.writes.get(key) or self._stored(key)
        return None if known is None or isinstance(known, Delete) else known.value

    def write(
        self, key: bytes, write: Set[bytes] | Delete, before_commit: Callable[[bytes], Any] | None = None
    ) -> None:
        """Replaces an earlier write of the key, with the effect that both would have. Raises InvalidRequest."""
        self.check_open()
        earlier = self.writes.get(key)
        if isinstance(write, Set):
            write._fill(request := SetRequest())  # so that a wrong argument fails in the line that has it
            write = replace(write, indexes=indexes_of(request.indexes))
            if write.keep_ttl and isinstance(earlier, Set):
                write = replace(write, ttl=earlier.ttl, keep_ttl=earlier.keep_ttl)
            elif earlier is not None:
                write = replace(write, keep_ttl=False)
        with self.lock:
            self._check_size_limits(writes=earlier is None)
            self.writes[key] = write
            if before_commit is not None:
                self.before_commit[key] = before_commit

    @property
    def is_consistent(self) -> bool:
        """Whether it is known without a check that all records that were read have existed together."""
        return not self._queries and (len(self.read) < 2 or self.read.keys() <= self._snapshot.keys())

    @property
    def spans_shards(self) -> bool:
        return spans_shards(self._queries.values())

    @property
    def count(self) -> int:
        return len(self.read) + len(self._queries)

    @property
    def has_queries(self) -> bool:
        return bool(self._queries)

    @property
    def can_be_reread(self) -> bool:
        """Whether equal versions in two reads prove that a record was unchanged in between."""
        if self._snapshot:
            return False  # such reads do not report a restore
        return self._routing.reads_during_restores == self._reads_during_restores

    def split_for_validation(self) -> tuple[list[bytes], list[bytes]]:
        """The keys to compare at a single moment, together with the queries, and the keys to read again afterwards.

        A missing key may be created and deleted between two reads. A key in the queried shard is cheaper to compare,
        and so is every key beside a query across shards.
        """
        if self.spans_shards or not self.can_be_reread:
            return list(self.read), []
        tags = {each.hash_tag for each in self._queries.values()}
        compared: list[bytes] = []
        reread: list[bytes] = []
        for key, record in self.read.items():
            is_compared = record is None or any(is_in_scope(key, b"", tag) for tag in tags)
            (compared if is_compared else reread).append(key)
        return compared, reread

    def comparisons(self, keys: Iterable[bytes]) -> list[Comparison]:
        """The conditions of the commit: these keys are as the run has read them, and no query has another result."""
        records: list[Comparison] = [
            Compare(key, version=each.version) if (each := self.read[key]) else Compare(key, exists=False)
            for key in keys
        ]
        return records + [CompareRead(encode_read_token(each)) for each in self._queries.values()]

    def agrees_with(self, records: Records) -> bool:
        """Whether the run has read the same versions of these records."""
        return all(version_of(each) == version_of(self.read[key]) for key, each in records.items())

    def _check_size_limits(self, *, reads: int = 0, writes: int = 0) -> None:
        self.check_open()
        check_operation_counts(reads=reads + self.count, writes=writes + len(self.writes))


def scans(read: ReadRanges, key: bytes) -> bool:
    """Whether a query has read a range of keys, rather than of an index, that includes this key."""
    if read.index or not is_in_scope(key, read.prefix, read.hash_tag):
        return False
    ranges = zip(read.edges[::2], read.edges[1::2], strict=True)
    return any(start <= key and (not end or key < end) for start, end in ranges)


def version_of(record: Record | None) -> int:
    return record.version if record else 0
