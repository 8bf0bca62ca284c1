"""Deduplication of commands: the outcomes of recent commands, by anchor, request_id and owner (P3, P12).

The anchor is a log time that stays the same in all retries. Commands with an anchor outside of the window are rejected.
A record outside of the window can therefore be deleted, and younger ones never are.

Resolving a request that has no outcome stores the outcome ABORTED for it. If the request arrives later, it finds this
outcome and is not applied.

A request belongs to its user, but its attempts may not all say so: one can pass a gateway that does not know the first
user yet. So the first outcome under a request_id has a key without the user, where all attempts find it. Only if that
one names *another* user, a user's outcome gets a private key. An attempt without a user is applied only if the first
key is free, and after that no attempt gets a private key. So none is applied under both.

Each log entry evicts a few more expired records than it adds. That keeps up with steady writes, but leaves the records
of a burst behind. So the leader also proposes *sweeps* (replication/sweeps.py), which evict more. The first
sweep also raises the limits of the table: a command must do that, so that all replicas do it at the same entry.
"""

from collections.abc import Iterator
from struct import Struct, error
from typing import NamedTuple

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader, Row
from ..storage.keyspace import PREFIX_BYTES, Bounds, Kind, dedupe_key, kind_range, prefix
from .encoding import NotApplied, Outcome, Verdict, decode_outcome, encode_outcome, fingerprint_in, without_rows
from .operations import ParsedCommand, is_read_only, keeps_rows, split_owner, with_owner
from .staged import StagedBatch

DEDUPE_WINDOW_MS = 300_000
"""Retries are recognised within five minutes of log time."""

OWNED_ANCHOR_AHEAD_MS_MAX = 600_000
"""How far the anchor of a command with an owner may be ahead of the log time. Its outcome is kept that much longer.
Clients know log times that a new leader lacks, so it must exceed the interval of an idle leader's entries."""

DEDUPE_RECORDS_MAX = 1_000_000
DEDUPE_BYTES_MAX = 256 * MIB
"""The size of a table before its first sweep. Most records take about 100 bytes on disk. Only those with an owner
count as bytes."""

LARGE_RECORDS_FACTOR = 12
LARGE_BYTES_FACTOR = 4
"""By how much the first sweep raises these limits. A write with only an id stores an outcome for up to 6 minutes and a
note for up to 11, so 5,000 of them per second keep 5.1 million records. With the longest id and user name these have
about 740 MB, which fits into one user's share. Raising them costs disk space, but no memory."""

NEARLY_FULL_RATIO = 0.5
"""From this `used_ratio` on, a user whose outcomes keep rows can be refused. Operators get a warning."""

SHARE_FACTOR = 3
"""A user may hold this multiple of what is still free. So one user gets three quarters, and leaves room for others.
For outcomes that keep rows the factor is 1, so that they never stop the user's other writes."""

READ_ONLY_KEPT_BYTES_MAX = KIB
"""A larger outcome of a transaction without mutations is stored without its rows, and a retry reads again (P12)."""

MINUTE_MS = 60_000
EVICTIONS_PER_COMMAND = 2
EVICTIONS_PER_ENTRY = 16
EVICTIONS_PER_SWEEP = 512
EVICTED_BYTES_MAX = 4 * MIB
"""Ends a scan for records to evict, once the table has records with an owner."""

PRIVATE_MINUTES = 2**63
SHARES_MINUTE = 2**64 - 1
"""No anchor has such a minute. The first is added to the minute of a private key; the second marks `Share` rows."""

SHARES_PER_SCAN_MAX = 10_000

_SHARE = Struct(">QQ")


class Share(NamedTuple):
    """What one user holds of the table: the number of outcomes, and the size of their keys and values."""

    records: int = 0
    size: int = 0


class DedupeTable:
    """The deduplication records of one group. `state` has their number and size, and a row each user's `Share`."""

    def __init__(self, *, group: int, state: GroupState, records_max: int, bytes_max: int) -> None:
        self._group = group
        self._state = state
        self._small_limits = records_max, bytes_max
        self._large_limits = records_max * LARGE_RECORDS_FACTOR, bytes_max * LARGE_BYTES_FACTOR
        self._share_prefix = dedupe_key(group, SHARES_MINUTE, b"")
        self._next_expiry_ms = DEDUPE_WINDOW_MS + MINUTE_MS  # no record expires earlier; only used to skip scans
        self._oldest = {0: prefix(Kind.DEDUPE, group), PRIVATE_MINUTES: dedupe_key(group, PRIVATE_MINUTES, b"")}
        """No record of the two ranges has a lower key, because new ones are in the window."""
        self._minute = -1  # the minute of the last key, and the prefix of its keys
        self._minute_prefix = b""

    @property
    def used_ratio(self) -> float:
        """How full the table is, by the limit that is nearer."""
        return self._ratio_of(Share(self._state.dedupe_records, self._state.dedupe_bytes))

    def _ratio_of(self, share: Share) -> float:
        records_max, bytes_max = self._large_limits if self._state.has_large_dedupe_table else self._small_limits
        return max(share.records / records_max, share.size / bytes_max)

    def largest_user(self, reader: Reader) -> str:
        """The user with the largest share, for operators. Empty if no user has one."""
        end = kind_range(Kind.DEDUPE, self._group).end
        ratios = {b"": 0.0}
        for key, stored in reader.scan(self._share_prefix, end, limit=SHARES_PER_SCAN_MAX):
            try:
                share = decode_share(verify_checksum(stored))
            except Damaged, ValueError:
                continue  # reported by the scrub, and by the user's next command
            ratios[key.removeprefix(self._share_prefix)] = self._ratio_of(share)
        return max(ratios, key=ratios.__getitem__).decode(errors="replace")

    def first_key(self, command: ParsedCommand) -> bytes:
        """The key of the first outcome under the command's request_id."""
        minute = command.anchor_ms // MINUTE_MS
        if minute != self._minute:
            self._minute, self._minute_prefix = minute, dedupe_key(self._group, minute, b"")
        return self._minute_prefix + command.request_id

    def key(self, command: ParsedCommand, staged: StagedBatch) -> bytes:
        """The key of a command's record. Raises Damaged."""
        key, user = self.first_key(command), command.owner
        if user and (stored := staged.get(key)) is not None:
            first_user, _ = split_owner(verify_checksum(stored))
            if first_user and first_user != user:
                return self._private_key(command.request_id, command.anchor_ms, user)
        return key

    def _private_key(self, request_id: bytes, anchor_ms: int, user: bytes) -> bytes:
        return dedupe_key(self._group, PRIVATE_MINUTES + anchor_ms // MINUTE_MS, with_owner(user, request_id))

    def find_note(
        self, name: bytes, anchor_ms: int, user: bytes | None, staged: StagedBatch
    ) -> tuple[bytes, bytes | None]:
        """The key under which a user would resolve this id, and the outcome there. Raises NotApplied and Damaged."""
        key = dedupe_key(self._group, anchor_ms // MINUTE_MS, name)
        stored = staged.get(key)
        if stored is None:
            return key, None
        first_user, outcome = _split_stored(stored)
        if not first_user or first_user == user:
            return key, outcome
        if not user:
            raise NotApplied(Verdict.OWNED)  # the request may have another note under a private key
        key = self._private_key(name, anchor_ms, user)
        stored = staged.get(key)
        return key, None if stored is None else _split_stored(stored)[1]

    def find_outcome(self, key: bytes, command: ParsedCommand, staged: StagedBatch) -> bytes | None:
        """Return the outcome of a command that must not be applied, None if it is new. Rejections are not stored."""
        stored = staged.get(key)
        if stored is not None:
            owner, outcome = _split_stored(stored)
            if owner and not command.owner and fingerprint_in(outcome) != command.fingerprint:
                return self._refusal(Verdict.OWNED)  # the request may have another outcome under a private key
            return outcome if command.is_resolve else self._repeated(outcome, command)
        if command.anchor_ms < self._state.log_time_ms - DEDUPE_WINDOW_MS:
            return self._refusal(Verdict.EXPIRED)
        if not self._has_room(command, staged):
            return self._refusal(Verdict.DEDUPE_FULL)
        return None

    def record(self, key: bytes, outcome: bytes, owner: bytes | None, staged: StagedBatch) -> None:
        """Store the outcome of a new command. Its anchor is in the window, so the records of its minute still exist."""
        self._state.dedupe_records += 1
        if owner is None:
            staged.changes[key] = add_checksum(outcome)
            return
        staged.changes[key] = stored = add_checksum(with_owner(owner, outcome))
        self._state.dedupe_bytes += (size := len(key) + len(stored))
        if owner:
            self._change_share(owner, 1, size, staged)

    def is_in_window(self, anchor_ms: int) -> bool:
        """Whether all outcomes that were ever stored under this anchor are still there."""
        return anchor_ms >= self._state.log_time_ms - DEDUPE_WINDOW_MS

    def key_of_id(self, request_id: bytes, anchor_ms: int) -> bytes:
        """The key of the first outcome under an id that a node has chosen."""
        return dedupe_key(self._group, anchor_ms // MINUTE_MS, request_id)

    def stored(self, request_id: bytes, anchor_ms: int, staged: StagedBatch) -> bytes | None:
        """The first outcome under an id that a node has chosen, with any owner. Raises Damaged."""
        stored = staged.get(self.key_of_id(request_id, anchor_ms))
        return None if stored is None else _split_stored(stored)[1]

    def record_unless_stored(
        self, request_id: bytes, anchor_ms: int, outcome: bytes, owner: bytes | None, staged: StagedBatch
    ) -> None:
        """Store the outcome of a step that releases locks, even if the table is full. An old anchor needs none."""
        key = self.key_of_id(request_id, anchor_ms)
        if self.is_in_window(anchor_ms) and staged.get(key) is None:
            self.record(key, outcome, owner, staged)

    def evict(self, commands: int, staged: StagedBatch) -> None:
        """Delete some of the records whose whole anchor minute is outside of the window.

        Deletes more records than `commands` can add, which is an outcome and a note each, but a limited number, so that
        no entry takes long.
        """
        if self._state.log_time_ms >= self._next_expiry_ms:
            self._evict_expired(EVICTIONS_PER_COMMAND * commands + EVICTIONS_PER_ENTRY, staged)

    def sweep(self, staged: StagedBatch) -> None:
        """Apply a sweep: raise the limits if it is the first, and delete expired records."""
        self._state.has_large_dedupe_table = True
        if self._state.log_time_ms >= self._next_expiry_ms:
            self._evict_expired(EVICTIONS_PER_SWEEP, staged)

    def has_backlog(self, reader: Reader, log_time_ms: int) -> bool:
        """Whether more records have expired by this log time than the next entry would evict anyway."""
        if log_time_ms < self._next_expiry_ms or self._state.dedupe_records <= EVICTIONS_PER_ENTRY:
            return False
        end_minute = first_kept_minute(log_time_ms)
        expired: list[Row] = []
        for offset, start in self._oldest.items():
            end = dedupe_key(self._group, offset + end_minute, b"")
            expired += reader.scan(start, end, limit=EVICTIONS_PER_ENTRY + 1, bytes_max=EVICTED_BYTES_MAX)
        return len(expired) > EVICTIONS_PER_ENTRY or sum(len(stored) for _, stored in expired) >= EVICTED_BYTES_MAX

    def stored_ranges(self, reader: Reader) -> list[Bounds]:
        """Ranges of keys that contain all records so far, and no share."""
        ends = dedupe_key(self._group, PRIVATE_MINUTES, b""), self._share_prefix
        return [
            Bounds(start, last[0][0] + b"\x00")
            for start, end in zip(self._oldest.values(), ends, strict=True)
            if (last := reader.scan(start, end, limit=1, reverse=True))
        ]

    def skip_evicted(self, key: bytes) -> bytes:
        """Where a scan from this key can begin, so that it passes no deleted rows."""
        return max(key, self._oldest[PRIVATE_MINUTES if key >= dedupe_key(self._group, PRIVATE_MINUTES, b"") else 0])

    def _evict_expired(self, slice_max: int, staged: StagedBatch) -> None:
        """Delete up to `slice_max` of the oldest records that have expired.

        The scan starts after the records deleted last, because RocksDB is slow on ranges of deleted rows until it
        compacts them.
        """
        end_minute = first_kept_minute(self._state.log_time_ms)
        rows = list(self._take_oldest(end_minute, slice_max, staged))
        if len(rows) > self._state.dedupe_records:
            raise Damaged("the group has more stored outcomes than its state says")
        for key, stored in rows:
            staged.changes[key] = None
            if self._state.dedupe_bytes:
                self._release(key, stored, staged)
        self._state.dedupe_records -= len(rows)
        if len(rows) < slice_max and sum(len(stored) for _, stored in rows) < EVICTED_BYTES_MAX:
            self._next_expiry_ms = (end_minute + 1) * MINUTE_MS + DEDUPE_WINDOW_MS

    def _take_oldest(self, end_minute: int, count: int, staged: StagedBatch) -> Iterator[Row]:
        """The oldest records before a minute, under private and first keys. Private ones exist only with owners."""
        offsets, bytes_max = ((PRIVATE_MINUTES, 0), EVICTED_BYTES_MAX) if self._state.dedupe_bytes else ((0,), 0)
        for offset in offsets:
            end = dedupe_key(self._group, offset + end_minute, b"")
            if count and (rows := staged.scan(self._oldest[offset], end, limit=count, bytes_max=bytes_max)):
                self._oldest[offset] = rows[-1][0] + b"\x00"
                count -= len(rows)
                yield from rows

    def _release(self, key: bytes, stored: bytes, staged: StagedBatch) -> None:
        """Give back the room of a record that is deleted."""
        owner, _ = split_owner(self._payload_for_counting(stored))
        if owner is not None:
            size = len(key) + len(stored)
            self._state.dedupe_bytes = max(0, self._state.dedupe_bytes - size)
            if owner:
                self._change_share(owner, -1, -size, staged)

    def _has_room(self, command: ParsedCommand, staged: StagedBatch) -> bool:
        state, owner = self._state, command.owner
        records_max, bytes_max = self._large_limits if state.has_large_dedupe_table else self._small_limits
        free_records, free_bytes = records_max - state.dedupe_records, bytes_max - state.dedupe_bytes
        if owner is None:
            return free_records > 0
        records, size = self._share(owner, staged) if owner else (0, state.dedupe_bytes)
        if records >= SHARE_FACTOR * free_records:
            return False
        return size < free_bytes or (size < SHARE_FACTOR * free_bytes and not keeps_rows(command.operations))

    def _share(self, user: bytes, staged: StagedBatch) -> Share:
        stored = staged.get(self._share_prefix + user)
        payload = stored and self._payload_for_counting(stored)
        try:
            return decode_share(payload) if payload else Share()
        except ValueError as problem:
            raise Damaged(f"the share of a user can't be read: {problem}") from problem

    def _change_share(self, user: bytes, records: int, size: int, staged: StagedBatch) -> None:
        share = self._share(user, staged)
        records, size = share.records + records, max(0, share.size + size)
        staged.changes[self._share_prefix + user] = add_checksum(_SHARE.pack(records, size)) if records > 0 else None

    def _payload_for_counting(self, stored: bytes) -> bytes:
        """The payload of a row. Raises Damaged, except on the only replica, which a wrong count must not stop."""
        try:
            return verify_checksum(stored)
        except Damaged:
            if len(self._state.configuration.voters) != 1 or self._state.configuration.learners:
                raise
            return b""

    def _repeated(self, outcome: bytes, command: ParsedCommand) -> bytes:
        if fingerprint_in(outcome) == command.fingerprint or outcome[0] == Verdict.ABORTED:
            return outcome  # an aborted request has no payload to compare
        return self._refusal(Verdict.REUSED)

    def _refusal(self, verdict: Verdict) -> bytes:
        return encode_outcome(verdict, self._state.log_time_ms)


def first_kept_minute(log_time_ms: int) -> int:
    """The earliest anchor minute whose records must be kept at this log time.

    >>> first_kept_minute(359_999), first_kept_minute(360_000)
    (0, 1)
    """
    return max(0, log_time_ms - DEDUPE_WINDOW_MS) // MINUTE_MS


def anchor_minute_of(key: bytes) -> int:
    return int.from_bytes(key[PREFIX_BYTES : PREFIX_BYTES + 8], "big") % PRIVATE_MINUTES


def holds_values(stored: bytes, until_ms: int) -> bool:
    """Whether a record is from up to this log time, and has a row, a key, a counter's value or a message about one."""
    try:
        outcome = decode_stored_outcome(verify_checksum(stored))
    except Damaged, ValueError:
        return True
    has_values = any(each.row or each.number or each.message or each.other_key for each in outcome.results)
    return has_values and outcome.log_time_ms <= until_ms


def storable(outcome: bytes, command: ParsedCommand) -> bytes:
    """What the table keeps of an outcome."""
    return without_rows(outcome) if len(outcome) > READ_ONLY_KEPT_BYTES_MAX and may_drop_rows(command) else outcome


def may_drop_rows(command: ParsedCommand) -> bool:
    """Whether a retry may read again, because the request changes nothing in any partition."""
    is_alone_or_read_only = command.step is None or command.step.is_read_only
    return command.owner is not None and is_alone_or_read_only and is_read_only(command.operations)


def _split_stored(stored: bytes) -> tuple[bytes | None, bytes]:
    """The owner and the encoded outcome in a record. Raises Damaged."""
    owner, outcome = split_owner(verify_checksum(stored))
    try:
        decode_outcome(outcome)
    except ValueError as problem:
        raise Damaged(f"a stored outcome can't be read: {problem}") from problem
    return owner, outcome


def decode_share(payload: bytes) -> Share:
    """Decode the row of a user's `Share`. Raises ValueError."""
    try:
        return Share(*_SHARE.unpack(payload))
    except error as problem:
        raise ValueError("it is not a share") from problem


def decode_stored_outcome(payload: bytes) -> Outcome:
    """The outcome in a record of the table. Raises ValueError if it can't be read."""
    return decode_outcome(split_owner(payload)[1])
