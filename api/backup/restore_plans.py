"""Checks a backup and the cluster that is to get it, and says what a restore would do. It changes no record.

A restore saves its progress, its *position*, as a record in the cluster. A restore with `to_prefix` makes *copies*.
"""

import shlex
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass

from msgspec.structs import replace

from ...core.language.arguments import to_bytes
from ...core.language.indexes.index_definitions import SIGNED_RULES, without_sign
from ...core.language.keys import ends_in_word
from ...core.wire.declared_indexes import definition_of
from ...core.wire.restore_positions import RestorePosition, position_in
from ...ring.access import AccessOperation, Right
from ...ring.hashing import hashed_part
from ..client import Client, DeclaredIndex
from ..client._blocking.paging import names_with_entries
from ..client._blocking.sender import sender_of
from ..errors import Reason, format_key
from .admissibility import IndexCheck, LimitCheck, check_no_rebuild, check_room, holders_of
from .chains import BackupChain
from .contents import ArchivedIndex, ArchivedRecord, BackupInventory
from .continuous.listings import TimelineReader
from .continuous.moments import time_ms_of
from .continuous.series import point_named
from .continuous.states import chain_at, chain_to, check_no_later_points, refuse_unless_named
from .destination import BackupDestination
from .errors import RestoreRefused
from .restore_options import RestoreOptions, check_options
from .restored_access import lacking_in, missing_access, shares_a_token
from .retrier import Retrier
from .saved_positions import Span, count_records, has_records
from .selection import Selection, missing_among
from .workers import BackupEvents

CLOCK_SKEW_MS_MAX = 60_000


@dataclass(slots=True)
class Survey:
    """Counts the selected records of a backup as `expired`, `present` or `wanted`. Some wanted ones are `with_ttl`."""

    wanted: int = 0
    with_ttl: int = 0
    expired: int = 0
    present: int = 0
    wants_prefix: bool = False
    """Whether the prefix is itself a wanted key, so that the user may mean only that record."""

    @property
    def total(self) -> int:
        return self.wanted + self.expired + self.present


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    """What `run_restore` will do: delete `deleted` records, and write `records`, `indexes` and `access`."""

    chain: BackupChain
    options: RestoreOptions
    prefix: bytes
    records: int
    deleted: int
    indexes: list[ArchivedIndex]
    access: list[AccessOperation]
    position: RestorePosition
    is_resumed: bool
    selection: Selection
    survey: Survey
    unfit_indexes: frozenset[str]
    """The indexes that would refuse a record of the backup, so that they are built after the records."""
    declared: Sequence[DeclaredIndex]
    """The indexes of the cluster against which the records were checked."""


def plan_restore(
    client: Client,
    destination: BackupDestination,
    options: RestoreOptions | None = None,
    events: BackupEvents | None = None,
) -> RestorePlan:
    """Check the cluster, and read the whole backup as `verify_backup` does. Raises BackupError and RingholdError."""
    options = options or RestoreOptions()
    check_options(options)
    return RestorePlanner(client=client, options=options, events=events or BackupEvents()).plan(destination)


class RestorePlanner:
    """Makes one plan. Its methods raise RestoreRefused, and the errors of the client and of the destination."""

    def __init__(self, *, client: Client, options: RestoreOptions, events: BackupEvents) -> None:
        self._client = client
        self._options = options
        self._events = events
        self._retrier = Retrier(options.retry_for_s, events.note)
        self._prefix = to_bytes("key", options.key) if options.key else to_bytes("prefix", options.prefix)
        self._to_prefix = to_bytes("to_prefix", options.to_prefix)
        self._target = self._to_prefix or self._prefix
        self._is_key = bool(options.key)
        self._read, self._written = Span(self._prefix, self._is_key), Span(self._target, self._is_key)
        self._at_ms = None if options.at is None else time_ms_of(options.at)
        self._warned: set[str] = set()
        self._unfinished: list[RestorePosition] = []
        """The restores that were unfinished in the backup."""

    def plan(self, destination: BackupDestination) -> RestorePlan:
        client = self._client
        options = self._options
        call = self._retrier.call
        caller = self._check_caller()
        self._check_cluster()
        saved = self._saved_position()
        chain = self._choose_chain(destination, saved)
        self._pin(chain)
        position = self._with_options(saved or self._first_position(chain))
        is_resumed = saved is not None and not saved.is_deleting
        keeps_records = is_resumed or position.only_missing
        if not keeps_records and not options.overwrite and call(has_records, client, self._written):
            where = f"has records {self._written.place}" if self._target else "is not empty"
            raise RestoreRefused(
                f"the cluster {where}. To keep its records, add --only-missing. To delete them and restore the "
                "backup, add --overwrite"
            )
        listed = call(client.list_indexes, include_dropped=True)
        declared = [each for each in listed if each.state != "DROPPING"]
        check_no_rebuild(declared, self._target)
        indexes = self._indexes_to_restore(chain.inventory.indexes, declared, position)
        # An index that an earlier attempt has created is still new: it may give way to the records.
        own = [each for each in declared if each.name not in position.new_indexes]
        new = [each for each in indexes if all(each.name != other.name for other in own)]
        position = position.creating([each.name for each in new])
        access: list[AccessOperation] = []
        if position.with_users and not self._target:
            access = call(missing_access, client, chain.inventory.access, caller)
        selection = Selection(
            inventory=chain.inventory,
            prefix=self._prefix,
            to_prefix=self._to_prefix,
            ttl=position.ttl,
            is_key=self._is_key,
        )
        # A failed index refuses no records.
        idle = [each for each in own if each.state == "FAILED"]
        enforced = [each for each in own if each not in idle]
        # A resumed restore has passed these checks, and must reach its end whatever clients have written since.
        contested = [] if is_resumed else self._contested_indexes(enforced)
        if not is_resumed:
            call(self._check_names_are_free, {*position.new_indexes} - {each.name for each in listed})
        with closing(IndexCheck(enforced=enforced, idle=idle, new=new)) as index_check:
            survey = self._survey(chain, selection, position, index_check, contested)
        if self._target and not survey.total:  # with --overwrite a misspelt prefix would only delete
            raise RestoreRefused(f"backup {chain.inventory.manifest.id} has no record {self._read.place}")
        may_mean_key = survey.wants_prefix and ends_in_word(self._prefix)  # `users/` stands for the keys under it
        if may_mean_key and survey.wanted > 1 and position.only_missing and not (self._to_prefix or is_resumed):
            raise RestoreRefused(
                f"--prefix is the key of a missing record, and {survey.wanted - 1} more with longer keys would return "
                "too. To restore only that record, use --key. To restore the others as well, then repeat this command"
            )
        if self._to_prefix and not is_resumed:
            self._check_copies_stay_apart([each for each in declared if each.name in index_check.entered])
        unfit = {each.name: index_check.unfit[each.name] for each in indexes if each.name in index_check.unfit}
        for name, reason in unfit.items():
            self._events.note(f"warning: index {name!r} is built after the records, and may fail, because of {reason}")
        if saved is None:
            self._check_is_whole(chain)
        if survey.with_ttl and selection.ttl == "elapsed" and selection.age_ms() < -CLOCK_SKEW_MS_MAX:
            raise RestoreRefused(
                "by the clock of this machine the backup is made in the future, so expired records can't be told from "
                "others: correct the clock, or add --ttl remaining to restore them all"
            )
        return RestorePlan(
            chain=chain,
            options=options,
            prefix=self._prefix,
            records=survey.wanted,
            deleted=call(count_records, client, self._written) if options.overwrite and not is_resumed else 0,
            indexes=indexes,
            access=access,
            position=position,
            is_resumed=is_resumed,
            selection=selection,
            survey=survey,
            unfit_indexes=frozenset(unfit),
            declared=declared,
        )

    def _choose_chain(self, destination: BackupDestination, saved: RestorePosition | None) -> BackupChain:
        backup_id = saved.backup_id if saved else self._options.backup_id
        if saved is not None and saved.point:
            point = point_named(destination, saved.point).read()
            return chain_to(TimelineReader(destination), point, self._events.note, backup_id=backup_id)
        if saved is None and self._at_ms is not None:
            return chain_at(destination, self._at_ms, backup_id, self._events.note)
        chain = BackupChain(destination, destination.finished(backup_id))
        if backup_id is None:
            check_no_later_points(destination, chain.inventory.manifest)
        return chain

    def _first_position(self, chain: BackupChain) -> RestorePosition:
        """The position of a new restore, with the defaults. Those of the class are for what earlier releases saved."""
        with_users = self._options.with_users
        if with_users is None:
            with_users = not self._target and self._retrier.call(self._adds_users_by_default, chain.inventory)
        backup_id = chain.inventory.manifest.id
        return RestorePosition(
            backup_id, [], with_users=with_users, ttl="elapsed", at_ms=self._at_ms, point=chain.point_name
        )

    def _adds_users_by_default(self, inventory: BackupInventory) -> bool:
        """Whether the users that the cluster lacks are new to it. Otherwise somebody has deleted them on purpose."""
        client, origin = self._client, inventory.manifest.origin
        present = client.admin.list_access()
        lacking = len(lacking_in(present, inventory.access))
        if origin is not None and origin.cluster_id == client.admin.topology().cluster_id:
            if lacking:
                self._events.note(
                    f"leaving out {lacking} of the backup's users, roles and tokens, which this cluster has deleted "
                    "since; --with-users adds them"
                )
            return False
        # A recovery, a promotion or a restore gives a cluster another id.
        if lacking and shares_a_token(present, inventory.access) and has_records(client, Span()):
            raise RestoreRefused(
                f"this cluster continues the backup's, and lacks {lacking} of its users, roles and tokens, which may "
                "have been deleted on purpose. To leave them out, add --no-users. To add them, add --with-users"
            )
        return True

    def _check_is_whole(self, chain: BackupChain) -> None:
        """Refuse a state in which a restore of some of the selected keys was unfinished, unless it is named."""
        manifest = chain.inventory.manifest
        is_named = self._at_ms == manifest.created_ms or (self._at_ms is None and self._options.backup_id is not None)
        for other in self._unfinished:
            if self._read.covers(other.prefix) or Span(other.prefix, other.is_key).covers(self._prefix):
                doubt = f"this backup may lack records: it was made during the restore of {other.describe()}"
                refuse_unless_named(doubt, manifest.created_ms, self._events.note, is_named=is_named)

    def _check_copies_stay_apart(self, with_copies: Sequence[DeclaredIndex]) -> None:
        for index in with_copies:
            if self._prefix.startswith(index.prefix):
                raise RestoreRefused(
                    f"the queries of index {index.name!r} would find the copies beside the originals. Choose a "
                    "--to-prefix that the index does not cover, or restore into another cluster"
                )

    def _pin(self, chain: BackupChain) -> None:
        if failure := chain.pin():
            self._events.note(
                "warning: this restore can't pin its backups, so make sure that no `prune` removes them until it has "
                f"ended: {failure}"
            )

    def _check_caller(self) -> str:
        """Check for the admin permission, and return the user. The nodes would check only after `overwrite` deletes."""
        caller = self._retrier.call(self._client.whoami)
        if caller.user and all(grant.right is not Right.ADMIN for grant in caller.grants):
            raise RestoreRefused(f"a restore needs the admin permission, which user {caller.user} does not have")
        return caller.user

    def _check_cluster(self) -> None:
        """Check that the cluster can take a restore now."""
        status = self._retrier.call(self._client.admin.status)
        for problem in status.problems:
            if problem.reason in ("FROZEN", "STANDBY", "STANDBY_INCOMPLETE"):
                raise RestoreRefused(f"{problem.message}. Promote or unfreeze it before a restore")
            # Such a cluster would carry out the deletion, and refuse the writes.
            if problem.reason == Reason.DISK_FULL and status.health == "NOT_SERVING":
                raise RestoreRefused(f"{problem.message}. Add space, or delete records, before a restore")

    def _saved_position(self) -> RestorePosition | None:
        """The position to continue at; None if the restore starts from the beginning."""
        options = self._options
        if options.overwrite and not options.resume:
            return None
        key = self._written.position_key
        record = self._retrier.call(lambda: self._client.get(key, default=None))
        if record is None:
            if options.resume:
                self._events.note("nothing to resume")
            return None
        saved = position_in(key, record.value)
        if saved is None:
            raise RestoreRefused(f"the record {key.decode()} is not the position of a restore: delete it")
        if not saved.to_prefix:
            saved = replace(saved, prefix=self._target)  # 0.2.0 has not saved it
        is_same_restore = (
            options.backup_id in (None, saved.backup_id)
            and self._at_ms in (None, saved.at_ms)
            and options.ttl in (None, saved.ttl)
            and (self._prefix, self._to_prefix) == (saved.prefix, saved.to_prefix)
            and not (options.overwrite and saved.only_missing)
        )
        if not options.resume or not is_same_restore:
            flags = f"--ttl {saved.ttl} --only-missing" if saved.only_missing else f"--ttl {saved.ttl}"
            raise RestoreRefused(
                f"the restore of {saved.describe()} ({flags}) is unfinished, or still running: continue it with these "
                f"options and --resume, or give it up with `ringhold delete {key.decode()}`"
            )
        self._events.note(f"resuming after {saved.records} records")
        return saved

    def _with_options(self, position: RestorePosition) -> RestorePosition:
        """The position with this attempt's options. The precautions of the first attempt stay, even if now omitted."""
        return replace(
            position,
            prefix=self._prefix,
            to_prefix=self._to_prefix,
            is_key=self._is_key,
            only_missing=self._options.only_missing or position.only_missing,
            with_users=position.with_users if self._options.with_users is None else self._options.with_users,
            ttl=self._options.ttl or position.ttl,
            is_deleting=False,
        )

    def _indexes_to_restore(
        self, archived: Sequence[ArchivedIndex], declared: Sequence[DeclaredIndex], position: RestorePosition
    ) -> list[ArchivedIndex]:
        present = {each.name: each for each in declared}
        indexes = []
        for index in archived:
            if self._to_prefix or not self._read.covers_prefix(index.prefix):
                continue
            definition_of(index)  # raises Unsupported for a definition of a later release
            differs = f"the cluster has another index {index.name} than the backup"
            if index.name not in present or stands_for(present[index.name], index):
                indexes.append(index)
            elif position.only_missing:
                self._events.note(f"warning: {differs}, and keeps its own")
            else:
                raise RestoreRefused(f"{differs}: remove it with `ringhold index drop {shlex.quote(index.name)}`")
        check_room([*declared, *(each for each in indexes if each.name not in present)])
        return indexes

    def _stays(self, key: bytes) -> bool:
        return not (self._options.overwrite and self._written.covers(key))

    def _check_names_are_free(self, names: set[str]) -> None:
        """Check that no record that stays has an explicit entry under one of these names, which blocks declaring it."""
        taken = names_with_entries(sender_of(self._client)) if names else []
        for name in sorted(names.intersection(taken)):
            for match in self._client.find(name, with_records=False, missing_ok=True):
                if self._stays(match.key):
                    raise RestoreRefused(
                        f"the backup declares index {name!r}, and the record {format_key(match.key)} of the cluster "
                        "has an explicit entry under that name: remove such entries"
                    )

    def _contested_indexes(self, enforced: Sequence[DeclaredIndex]) -> list[str]:
        """The unique indexes in which a record that stays may have the value of a restored one."""
        names = []
        for index in enforced:
            lies_within = self._written.covers_prefix(index.prefix)
            has_rivals = self._options.only_missing if lies_within else self._target.startswith(index.prefix)
            if not index.unique or not has_rivals:
                continue
            if index.state in ("BUILDING", "FAILED"):
                raise RestoreRefused(
                    f"the unique index {index.name!r} is {index.state}, so the records can't be checked against it: "
                    f"wait until it is ready, or remove it with `ringhold index drop {shlex.quote(index.name)}`"
                )
            names.append(index.name)
        return names

    def _survey(
        self,
        chain: BackupChain,
        selection: Selection,
        position: RestorePosition,
        index_check: IndexCheck,
        contested: Sequence[str],
    ) -> Survey:
        """Verify the backup, and check each record that would be written."""
        survey = Survey()
        limit_check = LimitCheck()
        for segment, archived in chain.verified_segments(self._events):
            for batch in selection.batches(self._noting_positions(archived)):
                live = wanted = selection.to_write(segment, batch)
                if position.only_missing:
                    wanted = self._retrier.call(missing_among, self._client, live)
                survey.expired += len(batch) - len(live)
                survey.present += len(live) - len(wanted)
                survey.wanted += len(wanted)
                survey.with_ttl += sum(1 for each in wanted if each.ttl_ms)
                survey.wants_prefix |= any(each.key == self._prefix for each in wanted)
                limit_check.observe(wanted)
                unique_values = index_check.observe(wanted)
                for name in contested:
                    self._check_values_are_free(name, unique_values.get(name, {}))
                if self._to_prefix:
                    self._warn_of_copies(selection, batch)
        self._retrier.call(limit_check.ask, self._client)
        return survey

    def _noting_positions(self, records: Iterator[ArchivedRecord]) -> Iterator[ArchivedRecord]:
        for record in records:
            other = position_in(record.key, record.value)
            if other is not None and not other.to_prefix:
                self._unfinished.append(other)
            yield record

    def _check_values_are_free(self, index: str, keys_by_value: dict[bytes, bytes]) -> None:
        for key, holder in holders_of(self._client, self._retrier, index, keys_by_value):
            if not self._stays(holder):
                continue
            problem = (
                f"the cluster would reject {format_key(key)}: the record {format_key(holder)} has its value in the "
                f"unique index {index!r}"
            )
            if self._options.only_missing:
                self._warn_once(f"taken in {index}", problem)
            elif self._to_prefix:
                raise RestoreRefused(f"{problem}. Choose a --to-prefix that the index does not cover")
            else:
                raise RestoreRefused(f"{problem}. Change that record, or restore the others with --only-missing")

    def _warn_of_copies(self, selection: Selection, batch: Sequence[ArchivedRecord]) -> None:
        for record in batch:
            copy = selection.target_key(record.key)
            if hash_tag_of(copy) != hash_tag_of(record.key):
                example = f"{format_key(record.key)} becomes {format_key(copy)}"
                self._warn_once("tags", f"--to-prefix changes hash tags, which decide on partitions: {example}")
            for name, _ in record.entries[:1]:
                example = f"{name!r} becomes {selection.entry_prefix + name!r}"
                self._warn_once("entries", f"the copies have their explicit entries under other names: {example}")

    def _warn_once(self, topic: str, warning: str) -> None:
        if topic not in self._warned:
            self._warned.add(topic)
            self._events.note(f"warning: {warning}")


def stands_for(present: DeclaredIndex, index: ArchivedIndex) -> bool:
    """Whether an existing index can replace an archived one. It may have a later version of the derivation `rules`."""
    is_alike = (present.prefix, present.fields, present.unique) == (index.prefix, index.fields, index.unique)
    # From SIGNED_RULES on, a leading + or - is a direction, and no longer part of the field's name.
    if index.rules < SIGNED_RULES <= present.rules and any(each != without_sign(each) for each in index.fields):
        return False  # the same text names another field
    return is_alike and present.filter == index.filter and present.rules >= index.rules


def hash_tag_of(key: bytes) -> bytes | None:
    hashed = hashed_part(key)
    return None if hashed == key else hashed
