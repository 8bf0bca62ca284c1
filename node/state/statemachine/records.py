"""The state machine of a partition, which turns the commands in its log into changes of records and index entries.

A log entry has several commands, and a command has the operations of one request. `apply` does not write to the engine.
It *stages* the changed rows in a batch, which the caller writes atomically: the records, their index entries, the
outcomes of the commands, and the group's counters. So no query sees a record without its index entries (P4).

A plain Set passes four stages, which stand in this order below:

1. `_apply_once` returns the stored outcome if the request was applied before, and else stores the new one (P3).
2. `_check_and_execute` rejects the command if the index catalog, a frozen cluster, a lock or a unique index forbids it.
3. `_execute` removes any expired record under the command's keys.
4. `_change_records` stages the new row and its index entries.

Any other operation, such as an increment or a conditional Set, depends on the stored record. Between the last two
stages, `_evaluate` therefore reduces it to a plain Set, a plain Delete, or nothing. While any record of the partition
has a TTL, plain Sets and Deletes take that detour too, because the record that they replace may have an expiry.

Each operation yields an *effect*, a few bytes that say what it did. The outcome of a command is a *verdict*, such as
APPLIED, followed by these effects.

An entry with much work *pauses*, so that it neither blocks the event loop nor fills the memory. The stages then return
None or False, `_progress` keeps the position, and the caller later applies the same entry again to continue.

A command with a `step` belongs to a transaction across partitions (transactions.py): a "prepare" locks the keys of one
part, and a "decide" runs like a write and commits the parts. See docs/internals/formats.md.
"""

from collections.abc import Sequence
from functools import partial
from itertools import accumulate
from operator import itemgetter

import msgspec

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    BackupCommand,
    GroupMode,
    GroupState,
    IndexCommand,
    LogEntry,
)

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader, WriteBatch
from ..storage.keyspace import PREFIX_BYTES, Bounds, Kind, prefix, row_ranges
from .anchor_notes import note_keys, record_note, with_first_anchor
from .branches import NAMED_BYTES_MAX, NO_EFFECT, Branches, Evaluate
from .bulk_restore import BulkRestore
from .claims import StoredClaims
from .consistent_snapshots import ConsistentSnapshots
from .contract import advance, stage_state
from .cost import UNCHARGED_BYTES_MAX
from .declared_indexes import DeclaredIndexes
from .dedupe import DEDUPE_BYTES_MAX, DEDUPE_RECORDS_MAX, READ_ONLY_KEPT_BYTES_MAX, DedupeTable, storable
from .encoding import (
    ABOVE_REVISION,
    CHANGED,
    COUNTED,
    CREATED,
    EXPIRY_SET,
    FOUND,
    NO_INDEXES,
    RESTORED,
    ROW,
    ROW_HEAD_BYTES,
    SIZE_BYTES,
    UNCHANGED,
    NotApplied,
    Verdict,
    decode_row,
    encode_details,
    encode_effect,
    encode_outcome,
    lacks_rows,
    split_expiry,
)
from .entry_progress import EntryProgress
from .evaluation import PlainOperation, Refused, to_plain_operation
from .expiry import ExpiryIndex, as_live, expiry_after_write, expiry_time_ms
from .history import KEEPING_HISTORY, NO_EXPIRIES, Expiries, History
from .index_rows import IndexRows
from .journals import Journals
from .locks import Wanted, wanted_locks
from .modes import adopt_mode, is_refused
from .operations import (
    CHECK,
    DELETE,
    DELETE_RANGE,
    GROUP_KINDS,
    INDEX_RECORD,
    NOTE,
    PLAIN_KINDS,
    REFUSE,
    RESTORE,
    SET,
    STANDBY_STEP,
    TRANSACT,
    Operation,
    ParsedCommand,
    is_read_only,
    is_transaction,
    parse_command,
    record_content,
)
from .parts import KEPT_ROW_BYTES_MAX, Parts
from .patches import OtherBase
from .range_checks import RangeChecks
from .skipped_versions import may_keep_version, note_deleted, raise_revision
from .staged import StagedBatch
from .transactions import Transactions
from .unique_entries import Grants, UniqueEntries, are_uncontested

KIND_OF, KEY_OF = itemgetter(0), itemgetter(1)

RANGE_KEYS_MAX = 64
RANGE_BYTES_MAX = MIB
"""A DELETE_RANGE ends when it has reached one of these (P8)."""

PREFETCHED_ROW_BYTES_MAX = 64 * KIB
"""Rows that are larger on average are read one by one: a slice needs only a few of them, and a prefetch reads 16."""

PROPOSED_STEPS_MAX = 128
"""Raising it lets a busier leader parse its steps only once, and keeps more of those that never got into the log."""


class BeforeEntry(msgspec.Struct):
    """What a pause must restore in the group's state, so that the entry counts as not applied.

    `configuration` is the encoded Raft configuration, or None if the entry cannot have changed it.
    """

    applied_term: int
    configuration_index: int
    configuration: bytes | None


class RecordStateMachine:
    """Applies mutations to the rows of one group. Takes over `state` and changes it in place.

    `reader` has the rows. It is needed only if the state has prepared parts or decisions. Raises Damaged.
    """

    def __init__(
        self,
        *,
        group: int,
        state: GroupState,
        reader: Reader | None = None,
        dedupe_records_max: int = DEDUPE_RECORDS_MAX,
        dedupe_bytes_max: int = DEDUPE_BYTES_MAX,
    ) -> None:
        self.state = state
        self.expiry_index = ExpiryIndex(group, state)
        self.history = History(group, state)
        self.parts = Parts(group=group, state=state, reader=reader)
        self.indexes = DeclaredIndexes(group=group, state=state, parts=self.parts)
        self.consistent_snapshots = ConsistentSnapshots(group, state)
        self.journals = Journals(group, state)
        self.dedupe = DedupeTable(group=group, state=state, records_max=dedupe_records_max, bytes_max=dedupe_bytes_max)
        self.claims = StoredClaims(group=group, state=state)
        self._unique = UniqueEntries(group=group, indexes=self.indexes)
        self._index_rows = IndexRows(group=group, state=state, indexes=self.indexes, unique=self._unique)
        self._branches = Branches(
            state=state, locks=self.parts.locks, unique=self._unique, row=self._row, evaluate=self._evaluate
        )
        self._range_checks = RangeChecks(group=group, state=state, parts=self.parts, indexes=self.indexes)
        self.transactions = Transactions(
            group=group,
            state=state,
            parts=self.parts,
            unique=self._unique,
            claims=self.claims,
            dedupe=self.dedupe,
            branches=self._branches,
        )
        self._bulk_restore = BulkRestore(group=group, state=state, indexes=self.indexes)
        self._group = group
        self._row_prefix = prefix(Kind.ROW, group)
        self._parsed: dict[int, tuple[LogEntry, list[ParsedCommand]]] = {}
        """The commands of entries that are not applied yet, by index. Another entry may have taken an index since."""
        self._proposed_steps: dict[bytes, ParsedCommand] = {}
        """The parsed transaction steps that this leader has proposed, by their bytes."""
        self._progress = EntryProgress(0, [])

    # Applying an entry

    def apply(self, index: int, entry: LogEntry, staged: StagedBatch) -> list[bytes] | None:
        """Apply a log entry, and return the encoded outcome (encoding.py) of each command. See `StateMachine`.

        Returns None after a pause. The caller then writes what is staged, and applies the same entry again.
        """
        commands, state = self._commands(index, entry), self.state
        revision_before = state.revision
        before = self._begin_entry(index, entry, commands, staged)
        outcomes = self._progress.outcomes

        if not state.postponed_records:  # the usual case
            is_finished = self._apply_commands(commands, staged)
        else:
            self._write_postponed_index_rows(staged)
            is_finished = False  # even after the last row, so that waiting queries run before the next command
        assert state.revision >= revision_before, "a version would be used twice"

        if is_finished:
            self._parsed.pop(index, None)
            self._progress = EntryProgress(0, [])
        else:
            self._pause(index, entry, before)
        stage_state(state, self._group, staged)
        return outcomes if is_finished else None

    def _begin_entry(
        self, index: int, entry: LogEntry, commands: Sequence[ParsedCommand], staged: StagedBatch
    ) -> BeforeEntry:
        """Move the group's state to the entry's index, term and log time, and set `_progress` to where it starts."""
        state = self.state
        # Only an entry without commands can have a configuration. It may pause too, while it shortens the history.
        configuration = None if commands else state.configuration.SerializeToString()
        before = BeforeEntry(state.applied_term, state.configuration_index, configuration)
        advance(state, index, entry)
        if entry.term != before.applied_term and state.recovered_modes:
            self._adopt_recovered_modes(entry.term)
        if state.HasField("unfinished"):  # this entry has paused before
            self._progress.resume(state, entry)
        else:
            if entry.downtime_ms:
                self._note_downtime(entry.downtime_ms)
            self.dedupe.evict(len(commands), staged)
            self._progress = EntryProgress(state.history_changes, [])
        return before

    def _note_downtime(self, downtime_ms: int) -> None:
        """Extend the leases of watchers and backups, which could not renew them while the node was stopped."""
        state = self.state
        state.downtime_ms += downtime_ms
        if state.history_until_ms:
            state.history_until_ms += downtime_ms
        for journal in state.journals:
            journal.until_ms += downtime_ms
        for snapshot in state.instants:
            snapshot.until_ms += downtime_ms

    def _apply_commands(self, commands: Sequence[ParsedCommand], staged: StagedBatch) -> bool:
        """Apply the commands that have no outcome yet. False after a pause."""
        progress = self._progress
        cost = staged.cost
        for command in commands[len(progress.outcomes) :]:
            if staged.must_pause:
                return False
            progress.last_run = len(progress.outcomes)
            changed_before = cost.written + cost.deleted
            outcome = self._apply_once(command, staged)
            changed_bytes = cost.written + cost.deleted - changed_before
            if changed_bytes > UNCHARGED_BYTES_MAX:  # they count toward the rate limit of the command's user
                staged.changed_by.append((progress.last_run, changed_bytes))
            if outcome is None:
                return False
            progress.outcomes.append(outcome)
            if self.state.postponed_records:  # the next command may read the index, which lacks some rows now
                return False
        if self.state.history_until_ms:  # the partition keeps its changes for watches: drop the oldest
            return self.history.evict(progress.history_changes, staged)
        return True

    def _pause(self, index: int, entry: LogEntry, before: BeforeEntry) -> None:
        """Mark the entry as not applied yet, and store how far it has got, so that it continues after a restart."""
        state = self.state
        state.applied_index, state.applied_term = index - 1, before.applied_term
        if before.configuration is not None:
            state.configuration_index = before.configuration_index
            state.configuration.ParseFromString(before.configuration)
        self._progress.pause(state, entry)

    def _write_postponed_index_rows(self, staged: StagedBatch) -> None:
        """Stage some of the index rows that a very expensive command has left for later (index_rows.py)."""
        progress, changed_before = self._progress, staged.cost.changed
        self._index_rows.catch_up(progress, staged)
        staged.changed_by.append((progress.last_run, staged.cost.changed - changed_before))

    # The four stages of a command

    def _apply_once(self, command: ParsedCommand, staged: StagedBatch) -> bytes | None:  # noqa: C901 - one call less
        """Return the outcome of a command, which is applied unless its request has one already. None after a pause."""
        # A write is none of these kinds. They can be repeated without harm, so they need no lookup.
        if command.index_command is not None:
            return self._apply_for_indexes(command.index_command, staged)
        if command.backup_command is not None:
            return self._apply_for_backup(command.backup_command, staged)
        if command.is_outcome_sweep or command.purge_until is not None:
            self.dedupe.sweep(staged)
            if command.purge_until:
                self.history.forget_step(command.purge_until, staged)
                self.indexes.forget_keys(staged)
            return encode_outcome(Verdict.APPLIED, self.state.log_time_ms)
        if command.step is not None and (answer := self.transactions.answer(command, command.step, staged)) is not None:
            return answer  # only a new "prepare" or "decide" has no answer yet, and goes on like a write

        missing_note = None
        if command.finds_anchor:  # its caller chose only the request id, so the first attempt has set the anchor
            try:
                command, missing_note = with_first_anchor(self.dedupe, command, self.state.log_time_ms, staged)
            except NotApplied as reason:
                return encode_outcome(reason.verdict, self.state.log_time_ms)
        key = self.dedupe.key(command, staged)
        known = self.dedupe.find_outcome(key, command, staged)
        if known is not None and not must_run_anyway(command, known):  # a retry
            return known

        try:
            outcome = self._check_and_execute(command, staged)
        except NotApplied as reason:
            return self._reject(command, reason, staged)
        if outcome is None:
            return None

        only_locks = command.step_kind == "prepare"  # the part of a transaction gets its outcome when it finishes
        if known is None and not only_locks:
            # A large outcome of a read-only command is stored without the rows that it has read. A retry reads again.
            kept = outcome if len(outcome) <= READ_ONLY_KEPT_BYTES_MAX else storable(outcome, command)
            self.dedupe.record(key, kept, command.owner, staged)
            if missing_note is not None:  # this is the first attempt
                record_note(self.dedupe, missing_note, command.owner, self.state.log_time_ms, staged)
        return outcome

    def _check_and_execute(self, command: ParsedCommand, staged: StagedBatch) -> bytes | None:
        """Execute a new command if nothing forbids it, and return its outcome. None after a pause.

        Raises NotApplied if the command has changed nothing and may succeed when it is sent again.
        """
        state, progress, step = self.state, self._progress, command.step
        if command.catalog_stamp != state.catalog_stamp and depends_on_catalog(command):
            raise NotApplied(Verdict.OTHER_CATALOG)  # the leader has derived its index entries for other indexes
        if command.predecessor is not None and not self._has_outcome(command.predecessor, staged):
            raise OtherBase  # it would overtake an earlier command of its batch
        if command.is_resolve:  # the request has no outcome, and this one ensures that it is never applied
            return encode_outcome(Verdict.ABORTED, state.log_time_ms)
        if is_refused(state.mode, command):  # the cluster is frozen or a standby
            return encode_outcome(Verdict.READ_ONLY, state.log_time_ms, command.fingerprint)
        may_meet_locks = step is not None or self.parts.prepared
        if may_meet_locks:
            wanted = wanted_locks(command)
            self.transactions.check_admissible(command, wanted, staged)
            if command.step_kind == "prepare":
                return self._prepare_part(command, wanted, staged)
        if state.has_unique_index and progress.phase == "new" and not is_transaction(command.operations):
            self._unique.check_operations(command.operations, grants_of(command), staged)

        if not self._execute(command, staged):
            return None
        version, effects = progress.end_command()
        if step is not None:  # the decision that commits a transaction
            effects += self.transactions.decide(step, effects, staged)
        return encode_outcome(Verdict.APPLIED, state.log_time_ms, command.fingerprint, version, effects)

    def _execute(self, command: ParsedCommand, staged: StagedBatch) -> bool:
        """Remove the expired records under the keys of a command, then run its operations. False after a pause.

        Their effects go to `_progress`. Raises NotApplied if the command itself has changed nothing.
        """
        state, progress, operations = self.state, self._progress, command.operations
        if progress.phase != "running":
            if state.expiring_keys and not self._remove_all_expired([*map(KEY_OF, operations)], staged):
                return False
            progress.phase, progress.version = "running", state.revision + 1

        # The usual command is plain: it has unconditional Sets and Deletes, in a partition where no record has a TTL.
        is_plain = not state.expiring_keys and PLAIN_KINDS.issuperset(map(KIND_OF, operations))
        if is_plain and command.step is not None:
            # A command that has claimed unique values is plain only if no other record can hold them. That is not
            # checked again after a pause, because it parses all of the command's index entries.
            is_plain = not progress.operations and are_uncontested(operations, grants_of(command))
        if is_plain or not operations:
            progress.effects += self._change_records(operations[progress.operations :], staged)
            progress.operations = len(progress.effects)  # each has an effect of one byte
            return progress.operations == len(operations)
        if command.has_patches:
            return self._execute_with_patches(command, staged)
        return self._execute_by_kind(command, staged)

    def _change_records(  # noqa: C901, PLR0912, PLR0915 - every write passes this loop, so it makes few calls
        self,
        operations: Sequence[Operation],
        staged: StagedBatch,
        expiries: Expiries = NO_EXPIRIES,
        versions: bytes = b"",
    ) -> bytes:
        """Apply plain Sets and Deletes to rows without an expiry, in their order. Returns the effect of each.

        A row is `tag (1 byte) | version (8) | version at creation (8) | content`. The *content* is the same as in the
        operation: `size of the index entries (4) | entries | value`. NO_INDEXES is four zero bytes. As the start of a
        content it says "no entries". Alone it is thus an empty content, which stands in for a record that is absent.

        It ends early, after at least one operation, if `staged.must_pause`. A plain write passes neither `expiries`,
        the old and new expiry for the history (`_evaluate` removes and sets them), nor `versions`, which a single
        restored record keeps.
        """
        state = self.state
        revision, keys, size, has_history = state.revision, state.keys, state.bytes, state.history_until_ms
        effects: list[int] = []
        has_snapshots, cost = len(state.instants), staged.cost
        has_journals = len(state.journals)
        pause_at = staged.pause_at_work
        for kind, key, content in operations:
            # 1. Read the old row.
            row_key = self._row_prefix + key
            stored = staged.get(row_key)
            if stored is None:
                if kind != SET:
                    effects.append(UNCHANGED)
                    continue
                effects.append(CREATED)
                old, old_content = b"", NO_INDEXES
                keys += 1
                size += record_bytes(key, NO_INDEXES)
            else:
                effects.append(CHANGED)
                if has_snapshots:  # a consistent snapshot keeps the old row
                    self.consistent_snapshots.preserve(key, staged)
                old = verify_checksum(stored)
                old_content = old[ROW_HEAD_BYTES:]

            # 2. Stage the new row, and count it in the group's totals and in the cost (cost.py).
            revision += 1
            if kind == SET:
                version = revision.to_bytes(8, "big")
                create_version = version if stored is None else old[9:ROW_HEAD_BYTES]  # after the tag and the version
                new = ROW + (versions or (version + create_version)) + content
                staged.changes[row_key] = add_checksum(new)
                size += len(content) - len(old_content)
                # `written` counts toward the user's rate limit. `work` is processor time, in bytes, and decides when
                # to pause, so it includes the old row. This is `cost.add_rows`, inlined.
                cost.written += (new_bytes := len(key) + len(content))
                cost.work += new_bytes + len(old)
            else:
                new = b""
                staged.changes[row_key] = None
                note_deleted(state, old)
                keys -= 1
                size -= record_bytes(key, old_content)
                cost.add_rows(deleted=len(key) + len(old_content))

            # 3. Only with a continuous backup, or with watches: tell its journal, or their history.
            if has_journals:
                self.journals.note(key, staged.changes[row_key], staged)
            if has_history:
                self.history.record(revision, key, old, new, expiries, staged)

            # 4. Stage the index rows, if the old or the new content has entries.
            new_content = content or NO_INDEXES  # a Delete has no content
            if old_content[:SIZE_BYTES] != NO_INDEXES or new_content[:SIZE_BYTES] != NO_INDEXES:
                self._index_rows.replace(key, old_content, new_content, staged)
            if cost.work >= pause_at - staged.bytes_read:  # as `must_pause`, but faster
                break
        if state.catalog_stamp:
            self.indexes.note_gaps(operations[: len(effects)], staged)
        if keys < 0 or size < 0:
            raise Damaged("the group has more records than its state says")
        state.revision, state.keys, state.bytes = revision, keys, size
        return bytes(effects)

    # Operations that depend on what is stored

    def _execute_by_kind(self, command: ParsedCommand, staged: StagedBatch) -> bool:
        """Run a command that is not plain. Returns False after a pause. Raises NotApplied."""
        progress, operations = self._progress, command.operations

        # A first operation of one of these kinds stands for the whole command.
        kind, key, rest = operations[0]
        if kind == TRANSACT:
            return self._transact(command, staged)
        if kind == DELETE_RANGE:
            return self._delete_range(Bounds(key, rest), staged)
        if kind in KEEPING_HISTORY:  # a watch wants the partition to keep its changes
            self.history.keep(kind, rest, staged)
            progress.effects = NO_EFFECT
            return True
        if kind == NOTE:  # it only stores its operand as the outcome of its request
            progress.effects = encode_effect(FOUND, len(rest)) + rest
            return True

        # Any other command has operations on single records. Patches and most restores are applied in one piece.
        grants = grants_of(command)
        evaluate: Evaluate = partial(self._evaluate_claimed, grants) if grants else self._evaluate
        if command.has_patches:
            progress.effects = self._patch(operations, evaluate, staged)
            return True
        begins_restore = kind in (RESTORE, STANDBY_STEP) and not progress.operations
        if begins_restore and not grants and (effects := self._bulk_restore.try_apply(operations, staged)):
            progress.effects = effects
            return True
        assert kind not in GROUP_KINDS, f"the kind {kind} has a row of OPCODES, but no effect"
        for operation in operations[progress.operations :]:
            progress.effects += evaluate(operation, staged)
            progress.operations += 1
            if staged.must_pause:
                break
        return progress.operations >= len(operations)

    def _evaluate(self, operation: Operation, staged: StagedBatch) -> bytes:
        """Apply an operation of any kind to a record that has not expired. Returns its effect."""
        kind, key, rest = operation
        if kind == REFUSE:  # it stands in for a write that was refused before it was logged, and carries its effect
            return rest

        # 1. Work out what becomes of the stored record (evaluation.py).
        row, old_expiry_ms = split_expiry(self._row(key, staged))
        try:
            plain = to_plain_operation(kind, rest, row)
        except Refused as refused:  # for example, its condition is not met
            return refused.effect
        if plain is None:  # it leaves the record alone
            return NO_EFFECT
        if plain.kind == INDEX_RECORD:  # an index build adds entries, and the record keeps its version
            self.indexes.add_entries(key, version_of(row), plain.content, staged)
            return NO_EFFECT
        is_restored = bool(plain.versions)  # only a record from a backup brings its own versions
        if is_restored and int.from_bytes(plain.versions[:8], "big") > self.state.revision:
            return encode_effect(ABOVE_REVISION, self.state.revision)

        # 2. Take the old expiry off the row, because `_change_records` knows only rows without one.
        self.consistent_snapshots.preserve(key, staged, is_restored=is_restored)
        expiry_ms = expiry_after_write(old_expiry_ms, plain.ttl_ms, self.state.log_time_ms)
        if old_expiry_ms:
            self.expiry_index.detach(key, row, old_expiry_ms, staged)

        # 3. Write or delete the record, and give it its new expiry.
        if plain.kind is None:  # only the expiry changes
            assert row, "only a record that exists can keep its content"
            staged.cost.add_rows(written=len(key) + len(row))
            effect = NO_EFFECT if is_restored else encode_effect(EXPIRY_SET, version_of(row))
        elif is_restored:
            effect = self._restore(key, plain, row, self._live_expiries(old_expiry_ms, expiry_ms), staged)
        else:  # the usual case
            expiries = self._live_expiries(old_expiry_ms, expiry_ms) if old_expiry_ms or expiry_ms else NO_EXPIRIES
            effect = self._change_records([(plain.kind, key, plain.content)], staged, expiries)
        if expiry_ms or plain.kind is None:
            self._set_expiry(key, expiry_ms, staged)

        # An increment also reports the new number.
        return bytes([effect[0] | COUNTED]) + plain.number if plain.number else effect

    def _evaluate_claimed(self, grants: Grants, operation: Operation, staged: StagedBatch) -> bytes:
        """Apply an operation like `_evaluate`, but refuse it if it would duplicate a value in a unique index."""
        before, tentative = self.state.SerializeToString(), StagedBatch(staged, WriteBatch())
        effect = self._evaluate(operation, tentative)
        if refusal := self._unique.refusal(tentative, staged, grants):
            self.state.ParseFromString(before)
            return refusal
        staged.changes.update(tentative.changes)
        return effect

    def _restore(self, key: bytes, plain: PlainOperation, row: bytes, expiries: Expiries, staged: StagedBatch) -> bytes:
        """Store a record of a backup over `row`, with its own versions if that is safe. Returns the effect."""
        version = int.from_bytes(plain.versions[:8], "big")
        if not may_keep_version(self.state, version, version_of(row) if row else 0):
            return self._change_records([(SET, key, plain.content)], staged, expiries)
        self._change_records([(SET, key, plain.content)], staged, expiries, plain.versions)
        return encode_effect(RESTORED, version)

    def _row(self, key: bytes, staged: StagedBatch) -> bytes:
        """The payload of a row; empty if there is none."""
        stored = staged.get(self._row_prefix + key)
        return b"" if stored is None else verify_checksum(stored)

    # Expiry

    def _remove_all_expired(self, keys: Sequence[bytes], staged: StagedBatch) -> bool:
        """Remove the expired records under the keys. False after a pause, which comes only after some progress."""
        progress = self._progress
        progress.phase = "expiring"
        while self.state.expiring_keys and progress.keys_checked < len(keys):
            self._remove_expired(keys[progress.keys_checked], staged)
            progress.keys_checked += 1
            if staged.must_pause and progress.keys_checked < len(keys):
                return False
        return True

    def _remove_expired(self, key: bytes, staged: StagedBatch) -> None:
        """Remove a record if it has expired. That is a revision."""
        row, expiry_ms = split_expiry(self._row(key, staged))
        is_due = 0 < expiry_ms <= expiry_time_ms(self.state, self.state.log_time_ms)
        # A prepared part has reported what it found under its keys, and must find the same when it commits.
        if is_due and key not in self.parts.locks.holders:
            self.consistent_snapshots.preserve(key, staged)
            self.expiry_index.detach(key, row, expiry_ms, staged)
            self._change_records([(DELETE, key, b"")], staged, Expiries(old_ms=self.state.log_time_ms))

    def _set_expiry(self, key: bytes, expiry_ms: int, staged: StagedBatch) -> None:
        """Give a row without an expiry its new one, or leave it so. That takes no revision, but journals need it."""
        if expiry_ms:
            self.expiry_index.attach(key, self._row(key, staged), expiry_ms, staged)
        if self.state.journals:
            self.journals.note(key, staged.get(self._row_prefix + key), staged)

    def _live_expiries(self, old_ms: int, new_ms: int) -> Expiries:
        now_ms = self.state.log_time_ms
        return Expiries(old_ms=as_live(old_ms, now_ms), new_ms=as_live(new_ms, now_ms))

    # Retries and the order of a batch

    def _reject(self, command: ParsedCommand, reason: NotApplied, staged: StagedBatch) -> bytes:
        """The outcome of a command that was not applied. It is not stored, so the gateway can send it again."""
        self._progress.end_command()
        if command.step is not None and reason.verdict is Verdict.NEEDS_CLAIMS:
            # Its gateway aborts the parts now, so a copy of this command that is still under way must not commit.
            self.transactions.end(command.step.attempt, command.step.decide.attempt_anchor_ms, staged)
        return encode_outcome(reason.verdict, self.state.log_time_ms, effects=reason.effects)

    def _has_outcome(self, predecessor: ParsedCommand, staged: StagedBatch) -> bool:
        """Whether a request has an outcome. It is the same after a pause, because an entry evicts only before that."""
        return staged.get(self.dedupe.key(predecessor, staged)) is not None

    # Transactions, patches and range deletes

    def _transact(self, command: ParsedCommand, staged: StagedBatch) -> bool:
        """Run a transaction (branches.py). It can pause only before that, while it checks what its queries read."""
        ranges_hold = self._range_checks.hold(command, staged)
        if ranges_hold is None:
            return False
        self._progress.effects = self._branches.transact(command, staged, ranges_hold=ranges_hold)
        return True

    def _prepare_part(self, command: ParsedCommand, wanted: Wanted, staged: StagedBatch) -> bytes | None:
        """Remove the expired records under the keys of a part, then lock them. None after a pause."""
        if self.state.expiring_keys:
            keys = [name for name in wanted if isinstance(name, bytes)]
            if not self._remove_all_expired(keys, staged):
                return None
        self._progress.end_command()
        return self.transactions.prepare(command, wanted, staged)

    def _execute_with_patches(self, command: ParsedCommand, staged: StagedBatch) -> bool:
        """Like `_execute_by_kind`, but undo the changes to the group's counters if a patch does not fit its record."""
        before = self.state.SerializeToString()
        try:
            return self._execute_by_kind(command, staged)
        except OtherBase:  # the leader has computed a patch from another value than the stored one
            self.state.ParseFromString(before)
            raise

    def _patch(self, operations: Sequence[Operation], evaluate: Evaluate, staged: StagedBatch) -> bytes:
        """Apply operations with patches among them, without a pause. Raises OtherBase, and then stages nothing."""
        keys = {key: None for kind, key, _ in operations if kind != REFUSE}
        if any(size > NAMED_BYTES_MAX for size in accumulate(len(self._row(key, staged)) for key in keys)):
            raise OtherBase  # the leader has seen far smaller records
        tentative = StagedBatch(staged, WriteBatch())
        effects = b"".join([evaluate(operation, tentative) for operation in operations])
        staged.changes.update(tentative.changes)
        return effects

    def _delete_range(self, bounds: Bounds, staged: StagedBatch) -> bool:
        """Delete the first records of a range. Its effects are that of each Delete, and the next key if there is one.

        Returns False after a pause; what it has passed is gone then, so it continues at the start of the range.
        It ends before a locked key, whose record may not exist yet. Raises NotApplied if that is the first.
        """
        progress, locked = self._progress, self.parts.locks.first_key(*bounds)
        ((start, end),) = row_ranges([self._group], Bounds(bounds.start, locked or bounds.end))
        limit = RANGE_KEYS_MAX - len(progress.effects) + 1  # one more, to learn where the next command continues
        while start < end and (rows := staged.scan(start, end, limit=limit, bytes_max=RANGE_BYTES_MAX)):
            for stored_key, stored in rows:
                key = stored_key[PREFIX_BYTES:]
                if len(progress.effects) == RANGE_KEYS_MAX or progress.range_bytes >= RANGE_BYTES_MAX:
                    progress.effects += encode_effect(FOUND, len(key)) + key
                    return True
                if self.state.expiring_keys:
                    self._remove_expired(key, staged)
                    progress.effects += self._evaluate((DELETE, key, b""), staged)
                else:
                    progress.effects += self._change_records([(DELETE, key, b"")], staged)
                progress.range_bytes += len(stored)
                if staged.must_pause:
                    return False
            start = rows[-1][0] + b"\x00"
        if locked:
            if not progress.effects:
                raise NotApplied(Verdict.LOCKED)
            progress.effects += encode_effect(FOUND, len(locked)) + locked
        return True

    # Declared indexes

    def _apply_for_indexes(self, command: IndexCommand, staged: StagedBatch) -> bytes:
        if command.HasField("free_claims"):
            doubtful = self.claims.take_free(command.free_claims, self.parts.locks, staged)
            return encode_outcome(Verdict.APPLIED, self.state.log_time_ms, effects=encode_details(doubtful))
        self.indexes.apply(command, staged)
        return encode_outcome(Verdict.APPLIED, self.state.log_time_ms)

    # Backups, and the modes of a cluster: writable, frozen or standby

    def _apply_for_backup(self, command: BackupCommand, staged: StagedBatch) -> bytes | None:
        """Apply a backup command, which can be repeated and so needs no stored outcome. None after a pause."""
        if not self.transactions.finish_committed(command.marker.committed, staged):
            return None
        if command.HasField("mode"):
            self._adopt_mode(command.mode)
        elif not command.HasField("revision_floor"):
            self.consistent_snapshots.apply(command, staged)
            self.journals.apply(command, staged)
        elif not raise_revision(self.state, command, self.history, staged):
            return None
        is_restore_point = command.marker.HasField("kept_from")
        effects = encode_details(self.journals.describe_restore_point(command)) if is_restore_point else b""
        return encode_outcome(Verdict.APPLIED, self.state.log_time_ms, effects=effects)

    def _adopt_recovered_modes(self, term: int) -> None:
        """Become frozen, a standby or writable, if `ringhold recover` has ordered that for the terms after its own."""
        recovered = self.state.recovered_modes
        while recovered and term > recovered[0].after_term:
            self._adopt_mode(recovered.pop(0).mode)

    def _adopt_mode(self, mode: GroupMode) -> None:
        adopt_mode(self.state, mode)
        if self.state.mode.kind == GroupMode.KIND_STANDBY:  # its restore points could have half of a transaction
            self.journals.end_all()

    # Parsing each command only once

    def _commands(self, index: int, entry: LogEntry) -> list[ParsedCommand]:
        """The parsed commands of an entry. They are kept until it is applied."""
        if index in self._parsed:
            parsed_entry, commands = self._parsed[index]
            if parsed_entry is entry:
                return commands
        if proposed := self._proposed_steps:
            commands = [proposed.pop(each) if each in proposed else parse_command(each) for each in entry.commands[:]]
        else:  # saves hashing large commands
            commands = parse_commands(entry)
        self._parsed[index] = entry, commands
        return commands

    def parse(self, index: int, entry: LogEntry) -> None:
        self._parsed[index] = entry, parse_commands(entry)

    def expect(self, step: ParsedCommand) -> None:
        """Keep a small step that this leader proposes, so that it is not parsed again when it is applied."""
        if len(self._proposed_steps) >= PROPOSED_STEPS_MAX:
            self._proposed_steps.clear()
        if len(step.logged) <= KEPT_ROW_BYTES_MAX:
            self._proposed_steps[step.logged] = step

    # What the leader asks before it logs a command

    def foresee_claims(self, command: ParsedCommand, operations: Sequence[Operation], engine: Reader) -> bytes | None:
        """The unique values that a command must claim, encoded as in its verdict NEEDS_CLAIMS. Raises Damaged.

        It is None unless the command would get that verdict now. `operations` have their derived entries. The engine
        must have all that was applied.
        """
        if not self.state.has_unique_index or command.step is not None or is_transaction(operations):
            return None
        rows = StagedBatch(engine, WriteBatch())
        try:
            self._unique.check_operations(operations, {}, rows)
        except NotApplied as reason:
            key = self.outcome_key(command, rows)
            is_new = key is not None and self.dedupe.find_outcome(key, command, rows) is None
            return reason.effects if is_new else None
        return None

    def outcome_key(self, command: ParsedCommand, rows: StagedBatch) -> bytes | None:
        """Where a command would look for its outcome now. None if it would be rejected before. Raises Damaged."""
        if command.finds_anchor:
            try:
                command, _ = with_first_anchor(self.dedupe, command, self.state.log_time_ms, rows)
            except NotApplied:
                return None
        return self.dedupe.key(command, rows)

    # What the applier asks in order to prefetch rows

    def keys_to_prefetch(self, index: int, entry: LogEntry) -> list[bytes]:
        """The keys of deduplication records and rows. See `StateMachine`."""
        commands = self._commands(index, entry)
        keys = [self.dedupe.first_key(command) for command in commands]
        for command in commands:
            if command.finds_anchor:
                keys += note_keys(self.dedupe, command, entry.log_time_ms)
            elif command.index_command is not None:
                keys += self.claims.places(command.index_command.free_claims)
        keys += [self.transactions.tombstone_key(each) for each in commands if each.step_kind == "decide"]
        if self.state.bytes > self.state.keys * PREFETCHED_ROW_BYTES_MAX:
            return keys
        row_prefix = self._row_prefix
        keys += [row_prefix + key for command in commands for _, key, _ in command.operations]
        return keys

    def expected_contents(self, index: int, entry: LogEntry) -> dict[bytes, bytes]:
        """The rows that an entry names, each with its new content or an empty one. Raises UnknownCommand."""
        return {
            self._row_prefix + key: record_content(kind, rest) or NO_INDEXES
            for command in self._commands(index, entry)
            for kind, key, rest in command.operations
        }

    def built_entries(self, index: int, entry: LogEntry) -> dict[bytes, bytes]:
        """The rows to which the build steps in an entry add index entries, with those. Raises UnknownCommand."""
        return {
            self._row_prefix + record.key: record.entries
            for command in self._commands(index, entry)
            if command.index_command is not None
            for record in command.index_command.step.records
            if record.entries
        }

    def after_write(self) -> None:
        """Does nothing, because rows are read from the engine. See `StateMachine`."""


def grants_of(command: ParsedCommand) -> Grants:
    """The unique values that the command's transaction has claimed, and that its records may therefore take."""
    return {} if command.step is None else {grant.entry: grant for grant in command.step.decide.grants[:]}


def depends_on_catalog(command: ParsedCommand) -> bool:
    """Whether a command may change records. Deletes count, so that they do not overtake a Set that is derived again."""
    return not is_read_only([each for each in command.operations if each[0] not in KEEPING_HISTORY])


def must_run_anyway(command: ParsedCommand, known: bytes) -> bool:
    """Whether a command that is harmless to repeat runs despite the stored answer `known`. No plain Set does."""
    if not command.operations or command.step is not None:
        return False
    if known[0] == Verdict.OWNED:  # a user who guesses the ids of a node's own commands must not hold them up
        return command.operations[0][0] in (CHECK, *KEEPING_HISTORY)
    return is_read_only(command.operations) and lacks_rows(known)  # `storable` has dropped what it read


def version_of(row: bytes) -> int:
    """The version in the payload of a row. Raises Damaged."""
    try:
        return decode_row(row).version
    except ValueError as error:
        raise Damaged(f"a row can't be read: {error}") from error


def parse_commands(entry: LogEntry) -> list[ParsedCommand]:
    return [parse_command(encoded) for encoded in entry.commands[:]]


def record_bytes(key: bytes, content: bytes) -> int:
    """The size of a record in `GroupState.bytes`: its key, its value, and its index entries as they are stored."""
    return len(key) + len(content) - len(NO_INDEXES)
