# Written by `make client` from _async/transactions.py: change that module instead.
"""Transactions that are functions: they read, decide and write, and run again after a conflict.

Each *run* of the function collects its reads and writes in a `ReadSet`. `commit` and the `validate` functions return
None on success. Any dict means a conflict: it is the snapshot from which the next run reads, and {} if there is none.
See docs/guide/transactions.md.
"""

import time
from collections.abc import Callable, Coroutine, Generator, Iterable, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Generic, Never, Protocol, TypeVar, Unpack, overload

from ringhold.core.host.system import suspended_s
from ringhold.core.language.arguments import (
    Duration,
    NoDefault,
    Text,
    check_bool,
    check_keys,
    check_seconds,
    wrong_type,
)

from ...errors import (
    TRANSIENT_ERRORS,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    Reason,
    TransactionConflict,
)
from ...proto.ringhold.v1.kv_pb2 import IncrementRequest
from .._core.conflicts import transaction_pause_s
from .._core.outside_calls import FunctionRun, SelfConflicts, current_run, note_nested_reads, running
from .._core.read_sets import ReadSet, Records
from .._core.record_changes import incremented_number
from .._core.retry_state import without_doubt
from .._core.value_codecs import Decoded
from .._transport.channels import now_s
from ..operations import (
    AnyKey,
    Delete,
    Fields,
    Filter,
    Increment,
    Indexes,
    MergeOptions,
    OrderBy,
    Set,
    check_edit_names,
    check_patch_ttl,
)
from ..results import Key, Record
from .key_spaces import KeySpace
from .sender import sender_of
from .transact import Transaction
from .transaction_queries import TransactionQuery

if TYPE_CHECKING:
    from .client import Client

Result = TypeVar("Result")
Other = TypeVar("Other")
OtherKey = TypeVar("OtherKey")

KEYS_SHOWN_MAX = 4


class ViewOrCollection(Protocol[Decoded, Key]):
    @property
    def _space(self) -> KeySpace[Decoded, Key]: ...


class TransactionScope(Generic[Decoded, Key]):
    """The `txn` argument through which a transaction function reads and writes. See `Client.transaction`.

    It converts keys and values like the client, view or collection that started the transaction. Each key is fetched
    once per run, and later reads return the same record or the function's own write. Writes are buffered and committed
    together when the function returns. Using the scope after that raises ValueError.
    """

    def __init__(self, *, space: KeySpace[Decoded, Key], reads: ReadSet, timeout: Duration | None) -> None:
        self._space = space
        self._reads = reads
        self._timeout = timeout

    def of(self, records: ViewOrCollection[Other, OtherKey]) -> "TransactionScope[Other, OtherKey]":
        """Returns a scope for another view or collection of the same client, within the same transaction."""
        self._reads.check_open()
        if not hasattr(records, "codec"):
            raise wrong_type("records", "a view or a collection", records)
        if records._space.client is not self._space.client:
            raise ValueError("the view or collection belongs to another client, not to the transaction's")
        return TransactionScope(space=records._space, reads=self._reads, timeout=self._timeout)

    @overload
    def get(self, key: AnyKey) -> Record[Decoded, Key]: ...

    @overload
    def get(self, key: AnyKey, *, default: Other) -> Record[Decoded, Key] | Other: ...

    def get(self, key: AnyKey, *, default: Any = NoDefault.NO_DEFAULT) -> Any:
        """Returns the record under `key`. If it is missing, returns `default` or raises KeyNotFound.

        A record that this transaction has written has a `version` and `create_version` of 0.
        """
        if default is NoDefault.NO_DEFAULT:
            (whole_key,) = self._fetch([key])
            return self._handed_out(self._space.decoded, self._existing(whole_key))
        (record,) = self.get_many([key])
        return record or default

    def exists(self, key: AnyKey) -> bool:
        """Returns whether `key` exists."""
        return self._whole_records([key]) != [None]

    def get_many(self, keys: Iterable[AnyKey]) -> list[Record[Decoded, Key] | None]:
        """Fetches `keys` concurrently, and returns their records in the same order, with None for missing keys."""
        records = self._whole_records(check_keys(keys))
        return [self._handed_out(self._space.decoded, each) if each else None for each in records]

    def _handed_out(self, decode: Callable[[Record], Record[Decoded, Key]], record: Record) -> Record[Decoded, Key]:
        """Decodes a record for the function, and remembers the objects in it for a later `set`."""
        decoded = decode(record)
        if given := self._space.remembered(record.value, decoded.value):
            self._reads.note_given(record.key, given, self._space.codec, self._space.object_tracker)
        return decoded

    def query(
        self,
        filter: Filter | None = None,
        *,
        order_by: OrderBy | None = None,
        limit: int | None = None,
        prefix: Text = b"",
        hash_tag: Text | None = None,
        allow_scan: bool = False,
    ) -> TransactionQuery[Record[Decoded, Key]]:
        """Returns the records that match `filter`, including this transaction's own writes.

        The function runs again if the result changes before the commit, including when a new record starts to match.
        See `Client.query` for the arguments. A query within one shard never needs `allow_scan`.

        The commit is cheaper if all queries stay within the same shard.

        The queries in a run can examine at most 5,000 records and 8 MiB in total, and return 3 MiB each. Beyond that,
        they raise InvalidRequest.
        """
        may_scan = check_bool("allow_scan", allow_scan) or filter in (None, {}, "{}")
        options = {"order_by": order_by, "prefix": prefix, "hash_tag": hash_tag, "allow_scan": may_scan}
        selection = self._space.transaction_selection(filter, {**options, "timeout": self._timeout})
        return TransactionQuery(
            sender=sender_of(self._space.client),
            selection=replace(selection, converter=lambda: partial(self._handed_out, selection.converter())),
            limit=limit,
            reads=self._reads,
            timeout=self._timeout,
        )

    @overload
    def set(
        self: "TransactionScope[bytes]",
        key: AnyKey,
        value: Text,
        indexes: Indexes | None = None,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
    ) -> None: ...

    @overload
    def set(
        self,
        key: AnyKey,
        value: Decoded,
        indexes: Indexes | None = None,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
    ) -> None: ...

    def set(
        self,
        key: AnyKey,
        value: Any,
        indexes: Indexes | None = None,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        **unsupported: Never,
    ) -> None:
        """Stores `value` on commit. Like `Client.set`, it replaces the explicit index entries and the TTL.

        In a collection or a JSON view, a record that the function has read keeps its unknown and unchanged fields as
        stored. To replace them, `delete` the key first. An object that was read from another record brings its own.
        """
        refuse_options("set", unsupported)
        whole_key = self._space.key(key)
        with self._reads.lock_of(whole_key):
            given = self._reads.given_for_write(whole_key, self._space.codec)
            if (stored := self._reads.known_value(whole_key)) is None and given:
                stored = self._space.encoded(whole_key, value, None)  # which the objects of other records add to
                self._note_created(value, given)
            encoded = self._space.encoded(whole_key, value, stored, given)
            entries = {} if indexes is None else indexes
            write = Set(whole_key, encoded, entries, ttl=ttl, keep_ttl=keep_ttl)
            sender_of(self._space.client).core.check_sizes(write)
            self._reads.write(whole_key, write, self._space.before_write)
            if given:  # the function may go on editing the value, and set it again
                self._reads.given[whole_key] = self._space.remembered(encoded, value, given)

    def delete(self, key: AnyKey, **unsupported: Never) -> None:
        """Deletes `key` on commit, if it exists."""
        refuse_options("delete", unsupported)
        whole_key = self._space.key(key)
        with self._reads.lock_of(whole_key):
            self._reads.write(whole_key, Delete(whole_key))
            self._reads.given.pop(whole_key, None)  # a later `set` inherits nothing
            if self._reads.moved:
                self._reads.moved.note_deleted(whole_key)

    def _note_created(self, value: Decoded, given: Sequence[Any]) -> None:
        if self._reads.moved:
            self._reads.moved.note_created(value, given[0], self._space.codec)

    def patch(
        self,
        key: AnyKey,
        changes: Fields | None = None,
        *,
        upsert: bool = False,
        ttl: Duration | None = None,
        keep_ttl: bool = True,
        **edits: Unpack[MergeOptions],
    ) -> None:
        """Reads the record and updates it on commit, following the `patch` rules of the client, view or collection.

        A missing record raises KeyNotFound, unless `upsert` is true; the new record then expires after `ttl`. An
        existing record keeps its explicit index entries, and its TTL unless `keep_ttl` is false.
        """
        check_edit_names(edits)
        check_patch_ttl(ttl, keep_ttl, upsert=check_bool("upsert", upsert))
        (whole_key,) = self._fetch([key])
        if not keep_ttl and changes is None:  # a new TTL is enough for a patch
            changes = {}
        with self._reads.lock_of(whole_key):
            given = self._reads.given_for_write(whole_key, self._space.codec)
            if upsert and self._reads.record(whole_key) is None:
                write = Set(whole_key, self._space.upserted(whole_key, changes, edits), ttl=ttl)
                if given:
                    self._note_created(self._space.codec.decode(write.value), given)
            else:
                record = self._existing(whole_key)
                value = self._space.patched(record, changes, edits, given)
                write = Set(whole_key, value, record.indexes, ttl=None if keep_ttl else ttl, keep_ttl=keep_ttl)
            self._reads.write(whole_key, write, self._space.before_write)

    def increment(self, key: AnyKey, by: int = 1, *, ttl: Duration | None = None) -> int:
        """Reads the number under `key`, adds `by` on commit like `Client.increment`, and returns the sum."""
        whole_key = self._space.key(key)
        self._space.check_numbers()
        Increment(whole_key, by, ttl=ttl)._fill(IncrementRequest())  # checks the arguments
        self._fetch([key])
        with self._reads.lock_of(whole_key):
            if (record := self._reads.record(whole_key)) is None:
                self._reads.write(whole_key, Set(whole_key, b"%d" % by, ttl=ttl))
                return int(by)
            number = incremented_number(whole_key, record.value, int(by))
            self._reads.write(whole_key, Set(whole_key, b"%d" % number, record.indexes, keep_ttl=True))
        return number

    def _existing(self, whole_key: bytes) -> Record:
        if (record := self._reads.record(whole_key)) is None:
            raise KeyNotFound(Reason.KEY_NOT_FOUND, "there is no record under this key").with_key(whole_key)
        return record

    def _whole_records(self, keys: Iterable[AnyKey]) -> list[Record | None]:
        return [self._reads.record(key) for key in self._fetch(keys)]

    def _fetch(self, keys: Iterable[AnyKey]) -> list[bytes]:
        """Reads the keys that the run does not know yet. Returns all keys with their prefixes."""
        client, reads, whole_keys = self._space.client, self._reads, [self._space.key(key) for key in keys]
        if not (missing := reads.missing(whole_keys)):
            return whole_keys
        with running(None):  # these are not direct reads
            if len(missing) == 1:
                records = [client.get(missing[0], default=None, timeout=self._timeout)]
            else:
                records = client.get_many(missing, timeout=self._timeout)
        for key, record in zip(missing, records, strict=True):
            reads.add(key, record)
        return whole_keys


def run_transaction(
    space: KeySpace[Decoded, Key],
    function: Callable[[TransactionScope[Decoded, Key]], Result],
    timeout: Duration | None,
) -> Result:
    """Runs `function` until a run commits or time is up. It waits for a *turn* on contended keys (turns.py)."""
    if not callable(function):
        raise wrong_type("function", "a function of the transaction", function)
    client = space.client
    routing = sender_of(client).core.routing
    timeout_s = client.default_timeout_s if timeout is None else check_seconds("timeout", timeout)
    deadline = now_s() + timeout_s
    awake_deadline = deadline - suspended_s()  # a laptop's sleep is no time spent on conflicts
    snapshot: Records | None = None  # for the next run
    self_conflicts = SelfConflicts()
    turn = sender_of(client).transaction_turns.new(deadline, timeout_s)
    try:
        for runs in count(1):
            reads, started_at = ReadSet(snapshot or {}, routing), now_s()
            run = FunctionRun(reads, routing, current_run())
            has_waited = False
            try:
                with closing(reads), running(run):
                    result = function(TransactionScope(space=space, reads=reads, timeout=timeout))
                    check_has_run(result)
                    reads.check_moves()
            except (*TRANSIENT_ERRORS, InDoubt):  # these come from the cluster, and not from what was read
                raise
            except Exception:  # it counts only if the function has read a consistent state
                if (snapshot := validate_reads(client, reads, timeout)) is None:
                    raise
            else:
                run.check_direct_reads()
                has_waited = turn.wait_before_commit(reads, runs)
                # After a wait for rivals the reads are outdated, so the run is repeated without trying to commit.
                is_outdated = has_waited or run.has_torn_read
                if (snapshot := {} if is_outdated else commit(client, reads, timeout)) is None:
                    note_nested_reads(run)
                    return result
            finally:
                run.has_ended = True
            run.check_can_rerun(self_conflicts)
            deadline = awake_deadline + suspended_s()
            if (now := now_s()) >= deadline:
                break
            has_snapshot = runs == 1 and bool(snapshot)  # a function that only reads then ends without a turn
            may_run = has_waited or has_snapshot or turn.wait_after_conflict(reads)
            if not may_run and runs > 1:  # without a turn, it backs off
                time.sleep(transaction_pause_s(runs, now - started_at, deadline - now))
    finally:
        turn.close()
    descriptions = reads.describe()
    keys = ", ".join(descriptions[:KEYS_SHOWN_MAX]) + ", …" * (len(descriptions) > KEYS_SHOWN_MAX)
    raise TransactionConflict(
        Reason.TRANSACTION_CONFLICT,
        f"the transaction did not commit: in each of its {runs} runs within {timeout_s:g} s, "
        f"another writer was changing a record that it had read or queried ({keys}). "
        "Any write outside `txn` ran each time",
        {"runs": str(runs)},
    )


def refuse_options(method: str, names: Iterable[str]) -> None:
    for name in names:
        message = f"{method}() of a transaction has no option {name!r}"
        if name in ("if_absent", "if_present", "if_version", "return_previous"):
            message += ": call txn.exists() or txn.get() first, and the commit checks that the record is unchanged"
        raise TypeError(message)


def check_has_run(result: object) -> None:
    if isinstance(result, Coroutine | Generator):
        result.close()
        raise TypeError(f"the transaction function returned a {type(result).__name__} instead of running")


def commit(client: "Client", reads: ReadSet, timeout: Duration | None) -> Records | None:
    """Commits a run, or only validates it if it has no writes. Returns None on success."""
    if not reads.writes:
        return validate_reads(client, reads, timeout)
    for key, check in reads.before_commit.items():
        check(key)
    # Without a branch `otherwise`, a commit that has lost waits for no lock.
    transaction = client.transact().when(*reads.comparisons(reads.read)).then(*reads.writes.values())
    done = transaction.commit(timeout=timeout)
    return None if done.succeeded else {}


class Reader(Protocol):
    def get_many(
        self, keys: Iterable[bytes], *, atomic: bool = False, timeout: Duration | None = None
    ) -> list[Record | None]: ...

    def transact(self) -> Transaction: ...


def validate_reads(client: Reader, reads: ReadSet, timeout: Duration | None) -> Records | None:
    """Returns None if the run has read a consistent snapshot. That usually needs no log entry.

    See "Read-only transactions" in docs/internals/transactions.md.
    """
    if reads.is_consistent:
        return None
    # If all keys need a transaction anyway, an atomic read validates them and also provides the next snapshot.
    is_checked_first = reads.can_be_reread or reads.has_queries
    try:
        if is_checked_first and are_consistent(client, reads, timeout):
            return None
        if reads.has_queries:
            return {}
        if (snapshot := read_snapshot(client, reads, timeout)) is not None:
            return None if reads.agrees_with(snapshot) else snapshot
        # The records are too large for an atomic read, so only the other check is left.
        return None if not is_checked_first and are_consistent(client, reads, timeout) else {}
    except InDoubt as error:
        raise without_doubt(error) from error
    except InvalidRequest as error:
        if error.reason != Reason.ANSWER_TOO_LARGE:  # then the records have grown
            raise
        return {}


def are_consistent(client: Reader, reads: ReadSet, timeout: Duration | None) -> bool:
    compared, reread = reads.split_for_validation()
    # The order matters: the moment of the comparison must lie between the two reads of every other record.
    have_held = hold_together(client, reads, compared, timeout)
    return have_held and are_unchanged(client, reads, reread, timeout)


def read_snapshot(client: Reader, reads: ReadSet, timeout: Duration | None) -> Records | None:
    """Reads all keys atomically. Returns None if the records are too large for that."""
    try:
        records = client.get_many(reads.read, atomic=True, timeout=timeout)
    except InvalidRequest as error:
        if error.reason != Reason.ANSWER_TOO_LARGE:
            raise
        return None
    return dict(zip(reads.read, records, strict=True))


def hold_together(client: Reader, reads: ReadSet, keys: Sequence[bytes], timeout: Duration | None) -> bool:
    """Whether these keys and all queries have, at a single moment, the results that the function has seen."""
    if len(keys) <= 1 and not reads.has_queries:
        return are_unchanged(client, reads, keys, timeout)
    done = client.transact().when(*reads.comparisons(keys)).commit(timeout=timeout)
    return done.succeeded


def are_unchanged(client: Reader, reads: ReadSet, keys: Sequence[bytes], timeout: Duration | None) -> bool:
    """Whether the keys are unchanged. It reads them again, each at its own moment."""
    if not keys:
        return True
    records = client.get_many(keys, timeout=timeout)
    return reads.agrees_with(dict(zip(keys, records, strict=True)))
