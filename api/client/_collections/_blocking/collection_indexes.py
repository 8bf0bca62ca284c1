# Written by `make client` from _async/collection_indexes.py: change that module instead.
"""The indexes of a collection in the cluster: creates them, and checks what its queries rely on."""

import time
from collections.abc import Hashable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import TYPE_CHECKING

from ringhold.api.errors import (
    TRANSIENT_ERRORS,
    AccessDenied,
    ChangeRefused,
    Conflict,
    InvalidRequest,
    Reason,
    Unsupported,
    format_key,
)
from ringhold.api.proto.ringhold.v1.kv_pb2 import CONSISTENCY_STALE
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest, QueryResponse
from ringhold.core.language.arguments import Duration, check_bool, check_index_name, check_str
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.filters.python_patterns import without_dialects
from ringhold.core.language.indexes.index_fields import OrderReading, order_readings
from ringhold.core.wire.declared_indexes import (
    MAY_BE_READY,
    DeclaredIndex,
    DeclaredIndexState,
    IndexListing,
    definition_of,
    is_understood,
)
from ringhold.ring.access import Right, permissions_of
from ringhold.ring.feature_levels import TOKEN_ENVELOPES_LEVEL

from ..._blocking.paging import PAUSE_S_MAX, PAUSES_S, index_listing
from ..._blocking.queries import source_of
from ..._blocking.sampler import Sampler
from ..._blocking.sender import Sender, sender_of
from ..._core.application_warnings import warn_application
from ..._core.model_mismatch import ModelMismatch
from ..._core.outside_calls import running
from ..._core.query_pages import choice_in_token
from ..._core.wire import CheckedTuple
from ..._core.zone_advice import with_model_remedy
from ..._transport.channels import now_s
from ...results import Match, Record
from ..checks import RecordChecker, check_before_write, check_key_types, derived_values, misplacement
from ..indexes.declarations import check_constraints, indexes_of_model
from ..indexes.definitions import REBUILD, ModelIndex
from ..indexes.misplaced_records import Misplacement, misplacements
from ..indexes.times import ZonedField, gaps_in_order, has_naive_times, ordering_times
from ..queries.conditions import decoded_filter
from ..queries.filters import all_of, text_of
from ..queries.selections import PlannedSelection, indexed_fields
from ..schema.clock_gaps import SKIPPED, has_gaps
from ..schema.descriptors import Written
from ..schema.models import suggestion
from ..schema.shards import TAGGED, CollectionKeys, ShardedKeys, apparent_shard_key

if TYPE_CHECKING:
    from ..._blocking.client import Client

SAMPLE_RECORDS = 200
"""The number of records that `ensure_indexes` checks if it has no index to build."""

LISTING_AGE_S_MAX = 60
"""How long an index listing is cached. Until then, a query may overlook a new index that its model lacks."""

LISTING_TIMEOUT_S = 2
"""The timeout of a listing or a sample, which waits for silent partitions that the call itself may not need."""


class CollectionIndexes:
    """The indexes of a whole collection, and what is known about them. Its shards share this object."""

    def __init__(self, *, client: "Client", keys: CollectionKeys, index_prefix: str) -> None:
        self._client = client
        self._keys = keys
        self._indexes = indexes_of_model(keys.model, keys.indexed_prefix, check_str("index_prefix", index_prefix))
        self._may_write = False  # whether writes may skip `_check_indexes_for_writes`
        self._may_omit_tag = isinstance(keys, ShardedKeys)  # whether writes may skip `_check_is_unsharded`
        self._known_to_exist: set[ModelIndex] = set()
        self._trusts_keys = False  # whether queries may skip `_check_keys`

    @property
    def _sender(self) -> Sender:
        """The client's sender. It is looked up each time, because a test may redirect the client."""
        return sender_of(self._client)

    def named(self, name: str) -> ModelIndex:
        if check_index_name(name) not in self._indexes:
            raise ModelMismatch(f"{self._keys.model.__name__} has no index {name!r}{suggestion(name, self._indexes)}")
        return self._indexes[name]

    def entries(self, text: bytes) -> list[set[bytes] | None]:
        """Returns the values of a stored record in each index, with None for an index that refuses it."""
        return [derived_values(index.definition, text) for index in self._indexes.values()]

    def ensure(self, *, wait: bool, check_records: bool, timeout: Duration | None) -> list[DeclaredIndex]:
        check_constraints(self._keys.model)
        if check_bool("check_records", check_records):
            self._check_keys(timeout)
        existing = index_listing(self._sender, timeout)
        for index in self._indexes.values():
            if found := existing.get(index.definition.name):
                index.check_definition(found)
        if check_records and self._indexes:
            # This comes before the build, so that a refusal changes nothing and the next call repeats it.
            names = [each.definition.name for each in self._indexes.values()]
            # A partition that is silent for a moment is no reason to read all records.
            will_build = wait and not all(each in existing and existing[each].state in MAY_BE_READY for each in names)
            if not self._check_old_records(self._indexes.values(), existing, timeout):
                with suppress(AccessDenied):  # a user may have permissions for a part of the records only
                    self._check_records(existing, None if will_build else SAMPLE_RECORDS, timeout)
        for waits in (False, True) if wait else (False,):  # so the builds run side by side
            for index in self._indexes.values():
                name = index.definition.name
                if name not in existing or existing[name].state != "READY":
                    existing[name] = self._create_index(index, existing, wait=waits, timeout=timeout)
        self._sender.recent_indexes.forget()
        self._known_to_exist.update(self._indexes.values())
        self._trusts_keys = True
        ensured = [existing[index.definition.name] for index in self._indexes.values()]
        self._may_write = all(each.state == "READY" for each in ensured if each.unique)
        if self._may_write:
            self._sender.check_history.note_passed(self._subject_of_writes())
        else:  # an earlier index of that name may have passed
            self._sender.check_history.passed.discard(self._subject_of_writes())
        return ensured

    def _create_index(
        self, index: ModelIndex, listing: IndexListing, *, wait: bool, timeout: Duration | None
    ) -> DeclaredIndex:
        """Creates an index or waits for it. A listed one keeps its definition, which `check_definition` accepted."""
        name = index.definition.name
        found = listing.get(name)
        fields = found.fields if found else index.requested_fields()
        try:
            return self._client.create_index(
                name,
                prefix=index.definition.prefix,
                fields=CheckedTuple(fields),
                unique=index.definition.unique,
                wait=wait,
                timeout=timeout,
                filter=index.definition.filter_text if index.definition.filter else None,
            )
        except ChangeRefused:
            # A process with another version of the model may have been first.
            if found is not None or name not in (listing := index_listing(self._sender, timeout)):
                raise
        except Conflict as error:
            if error.reason == Reason.INDEX_NOT_READY:
                error.message = with_model_remedy(error.message)
                error.add_note(
                    "Rewrite such records with migrate() of the collection, and call ensure_indexes() again."
                )
            raise
        index.check_definition(listing[name])
        return listing[name]

    def rebuild(self, *, wait: bool, timeout: Duration | None) -> list[DeclaredIndex]:
        check_bool("wait", wait)
        self._check_keys(timeout)
        existing = index_listing(self._sender, timeout)
        outdated = []
        for index in self._indexes.values():
            found = existing.get(index.definition.name)
            if found is None or index.is_current(found):
                continue
            if found.prefix not in (self._keys.prefix, self._keys.indexed_prefix):
                message = f"index {found.name!r} is on {format_key(found.prefix)}: give the collection an index_prefix"
                raise ChangeRefused(Reason.CHANGE_REFUSED, message)
            outdated.append(index)
        return [
            self._client.rebuild_index(
                each.definition.name,
                fields=CheckedTuple(each.requested_fields()),
                prefix=self._keys.indexed_prefix,
                unique=each.definition.unique,
                filter=each.definition.filter_text or {},
                wait=wait,
                timeout=timeout,
            )
            for each in outdated
        ]

    def checker(self, keys: CollectionKeys, timeout: Duration | None) -> RecordChecker:
        """Returns a checker for the records under `keys`, which may be those of one shard."""
        existing = index_listing(self._sender, timeout)
        undeclared = self._undeclared_among(existing.values())
        return RecordChecker(keys=keys, indexes=self._indexes, existing=existing, undeclared=undeclared)

    def _undeclared_among(self, existing: Iterable[DeclaredIndex]) -> list[DeclaredIndex]:
        declared = {each.definition.name for each in self._indexes.values()}
        prefix = self._keys.indexed_prefix
        nearby = [each for each in existing if prefix.startswith(each.prefix) or each.prefix.startswith(prefix)]
        return [each for each in nearby if each.name not in declared and is_understood(each)]

    def list_now(self, timeout: Duration | None) -> None:
        recent = self._sender.recent_indexes
        recent.indexes = tuple((index_listing(self._sender, timeout)).values())
        recent.due_at_s = now_s() + LISTING_AGE_S_MAX

    def list_if_due(self, timeout: Duration | None) -> None:
        """Keeps the cached listing while it is fresh, or if a new one fails."""
        recent = self._sender.recent_indexes
        if now_s() >= recent.due_at_s:
            if recent.indexes:  # the other calls go on with these meanwhile
                recent.due_at_s = now_s() + LISTING_AGE_S_MAX
            with suppress(*TRANSIENT_ERRORS, Unsupported):  # the query is right without it, or has the same error
                self.list_now(min(LISTING_TIMEOUT_S, self._sender.core.call_timeout_s(timeout)))

    def with_present(self, selection: PlannedSelection, timeout: Duration | None) -> PlannedSelection:
        """Lists the cluster's indexes, and returns the selection translated for all of them."""
        self.list_now(timeout)
        return self._served(selection, self._sender.recent_indexes.indexes, timeout)

    def with_recent(self, selection: PlannedSelection, timeout: Duration | None) -> PlannedSelection:
        """Like `with_present`, but may use the cached listing."""
        self.list_if_due(timeout)
        return self._served(selection, self._sender.recent_indexes.indexes, timeout)

    def _served(
        self, selection: PlannedSelection, listed: Sequence[DeclaredIndex], timeout: Duration | None
    ) -> PlannedSelection:
        return selection.served_by(self._undeclared_among(listed), listed)

    def with_scans(self, selection: PlannedSelection, timeout: Duration | None) -> list[PlannedSelection]:
        """Returns the translations that take a scan. Only a view has any."""
        return []

    def repeat_probes(self, chosen: PlannedSelection, timeout: Duration | None, *, writes: bool) -> None:
        """Raises if a record that a view's index misreads was stored between its probes and the end of the call."""

    def misplacements_in(
        self, page: QueryResponse, selection: PlannedSelection, timeout: Duration | None
    ) -> list[Misplacement]:
        """Returns the kinds of records that the index which has ordered a first page would misplace.

        A gateway of 0.12.0 reports no readings, so until the upgrade is completed they come from the listing. A listing
        needs all partitions, so it is not renewed for an order that the model's own indexes have.
        """
        readings = list(map(OrderReading.parse, page.order_readings))
        if not readings and self.may_have_earlier_clients():
            recent, read_by = self._sender.recent_indexes, choice_in_token(page.first_page_token)
            if read_by != 0 and not self._declares(selection.order.paths):
                self.list_if_due(timeout)
                if read_by is not None and not recent.covers(read_by):
                    self.list_now(timeout)
                    recent.note_covered(read_by)
            named = [each for each in recent.indexes if each.id == read_by]
            for index in self._undeclared_among(named or recent.indexes):
                if read_by != 0 and selection.prefix.startswith(index.prefix):
                    readings += _readings_of(index)
        return misplacements(self._keys.model, selection.order, readings)

    def with_misordering(
        self, error: InvalidRequest, selection: PlannedSelection, timeout: Duration | None
    ) -> InvalidRequest:
        """Adds to the refusal of a sort the indexes that have made it necessary."""
        self.list_now(timeout)
        model, order = self._keys.model, selection.order
        names = [
            repr(each.name)
            for each in self._undeclared_among(self._sender.recent_indexes.indexes)
            if selection.prefix.startswith(each.prefix) and misplacements(model, order, _readings_of(each))
        ]
        if not names:
            return error
        cause = f"index {' or '.join(names)} orders {', '.join(order.paths)} differently than {model.__name__}"
        message = f"{cause}, so drop it and create the index through the model. Until then, {error.message}"
        return InvalidRequest(error.reason, message, error.details)

    def _declares(self, paths: Iterable[str]) -> bool:
        """Whether each of these fields is in an index of the model."""
        return all(any(path in index.fields for index in self._indexes.values()) for path in paths)

    def has_match(self, request: QueryRequest, condition: Written, *, timeout: Duration | None) -> bool:
        """Whether a match of an ordered query meets a further condition. True if the nodes can't tell."""
        criteria = request.criteria
        try:
            text = text_of(all_of([dict(decoded_filter(criteria.filter or "{}")), condition]))
            if any(parse_filter(without_dialects(text)).matches(it.value) for it in request.own_writes if it.value):
                return True
            with running(None):  # the probe is no part of a transaction
                found = self._client.query(
                    text,
                    prefix=criteria.prefix,
                    order_by=list(request.order_by),  # so that the same index serves
                    hash_tag=criteria.hash_tag or None,
                    allow_scan=criteria.allow_scan,
                    consistency="stale" if request.consistency == CONSISTENCY_STALE else "linearizable",
                    timeout=timeout,
                )
                source_of(found).request.sort_fields[:] = request.sort_fields
                return found.first() is not None
        except InvalidRequest:  # such as a filter that has become too large
            return True

    def for_earlier_token(self, selection: PlannedSelection) -> PlannedSelection:
        """Returns the selection as 0.12.0 translates it for the recently listed indexes."""
        listed = self._sender.recent_indexes.indexes
        return selection.narrowed_only_where_certain(self._undeclared_among(listed), listed)

    def may_have_earlier_clients(self) -> bool:
        """Whether the upgrade from 0.12.0 has not been completed by raising the feature level."""
        return self._sender.feature_level() < TOKEN_ENVELOPES_LEVEL

    def times_of_order(
        self, selection: PlannedSelection, page: Sequence[Match[Record]], read_by: Hashable, timeout: Duration | None
    ) -> list[ZonedField]:
        """Returns the order's time fields, each with the zones of its indexes in which the clock skips times.

        `read_by` stands for the index that has served the page. It may be newer than the cached listing.
        """
        model = self._keys.model
        times = selection.order.times
        found = [each for index in self._indexes.values() for each in ordering_times(model, index, None)]
        if not self._declares(each.path for each in times):
            self.with_recent(selection, timeout)
            recent = self._sender.recent_indexes
            if not recent.covers(read_by) and has_naive_times(times, page):
                self.with_present(selection, timeout)
                recent.note_covered(read_by)
            for index in self._undeclared_among(recent.indexes):
                zones = [each.zone for each in definition_of(index).fields]
                pairs = zip(indexed_fields(model, index), zones, strict=True)
                found += [(field, zone) for field, zone in pairs if field and zone and has_gaps(zone)]
        return [(field, zone) for field, zone in found if field.path in {each.path for each in times}]

    def has_unconverted(self, selection: PlannedSelection, timeout: Duration | None) -> bool:
        """Whether an index that the model does not declare has a field of the order without its conversion."""
        order = selection.order
        if self._declares(order.paths):
            return False  # the model's own indexes convert, and most queries need no listing
        self.with_recent(selection, timeout)
        # The fields that the order converts, without their conversions and leading signs.
        texts = {plain[1:] for plain, stored in zip(order.unconverted, order.stored, strict=True) if plain != stored}
        undeclared = self._undeclared_among(sender_of(self._client).recent_indexes.indexes)
        return any(str(field) in texts for index in undeclared for field in definition_of(index).fields)

    def check_order(
        self,
        fields: Sequence[ZonedField],
        page: Sequence[Match[Record]],
        prefix: bytes,
        *,
        has_later: bool,
        timeout: Duration | None,
    ) -> None:
        """Raises ModelMismatch if the nodes may have sorted a skipped time among the times of the following hour."""
        for field, gap in dict.fromkeys(gaps_in_order(fields, page, has_later=has_later)):
            for interval in (gap, gap.following):
                within = [each for texts in interval.stored_texts() for each in field.with_value(texts)]
                wanted = text_of({"$or": within})
                if not self._client.scan(prefix=prefix, filter=wanted, limit=1, timeout=timeout).exists():
                    break
            else:
                raise field.error(SKIPPED)

    def _check_old_records(
        self, indexes: Iterable[ModelIndex], listing: IndexListing, timeout: Duration | None
    ) -> bool:
        """Checks all records if an index may read old ones differently from the model, and returns whether it has."""
        history = self._sender.check_history
        differences = {
            ("old records", found.id, index.definition): index.difference_from(found)
            for index in indexes
            if (found := listing.get(index.definition.name)) and index.may_misread_old_records(found)
        }
        if not (unchecked := [each for each in differences if each not in history.passed]):
            return False
        try:
            self._check_records(listing, None, timeout)
        except AccessDenied:  # a user may have permissions for a part of the records only
            return False
        for subject in unchecked:
            warn_application(
                f"{differences[subject]}. Each client therefore reads all records to check it, which is slow. When no "
                f"client with another model is left, {REBUILD}"
            )
            history.note_passed(subject)
        return True

    def _check_records(
        self, existing: Mapping[str, DeclaredIndex], limit: int | None, timeout: Duration | None
    ) -> None:
        """Raises Conflict if an index would miss one of the first `limit` records."""
        # The records can't be compared with an index that has the rules of a later release.
        later = {name for name, each in existing.items() if not is_understood(each)}
        indexes = {name: each for name, each in self._indexes.items() if each.definition.name not in later}
        checker = RecordChecker(keys=self._keys, indexes=indexes, existing=existing)
        for record in self._client.scan(prefix=self._keys.prefix, limit=limit, timeout=timeout):
            if problem := checker.miss(record):
                message = f"queries would miss records, which check() lists. For example, {problem.message}"
                raise Conflict(Reason.INDEX_NOT_READY, message)

    def _subject_of_writes(self) -> tuple[object, ...]:
        """What a client remembers of a passed check, because an application may create a collection for each call."""
        return ("writes", *(each.definition for each in self._indexes.values()))

    def before_write(self, whole_keys: Iterable[bytes] = ()) -> None:
        """Raises if a write could break a constraint or bypass the shard key. Sends nothing once that has passed."""
        if not self._may_write:
            check_constraints(self._keys.model)
            self._check_indexes_for_writes()
            self._may_write = True
        if not self._may_omit_tag and not all(TAGGED.match(each, len(self._keys.prefix)) for each in whole_keys):
            self._check_is_unsharded()
            self._may_omit_tag = True

    def _check_indexes_for_writes(self) -> None:
        history = self._sender.check_history
        if not self._indexes or (subject := self._subject_of_writes()) in history.passed:
            return
        if any(each.definition.unique for each in self._indexes.values()):
            existing = self._listing_for_unique()
        else:  # a silent partition must not fail a write that needs no index
            existing = self._sampler(None).indexes() or {}
        for index in self._indexes.values():
            if index.definition.unique and index.definition.name not in existing:
                self._check_not_hidden(Right.WRITE, index.definition.prefix, None)
            check_before_write(self._keys.model, index, existing.get(index.definition.name))
        history.note_passed(subject)

    def _listing_for_unique(self) -> IndexListing:
        """Waits up to the timeout for silent partitions, in which a unique index may still be incomplete."""
        names = [each.definition.name for each in self._indexes.values() if each.definition.unique]
        deadline, pauses = now_s() + self._sender.core.call_timeout_s(None), iter(PAUSES_S)
        while True:
            listing = index_listing(self._sender, None)
            states = [listing[name].state for name in names if name in listing]
            if DeclaredIndexState.UNKNOWN not in states or now_s() >= deadline:
                return listing
            time.sleep(next(pauses, PAUSE_S_MAX))

    def _check_is_unsharded(self) -> None:
        """Refuses a key without a tag if the records are in shards. A model's indexes have already shown that.

        The records count as sharded if the first and the last are tagged with the value of the same top-level field.
        The check passes if the cluster does not answer the sampler in time, and a client does not repeat it.
        """
        keys, history = self._keys, self._sender.check_history
        if self._known_to_exist or (subject := ("unsharded", keys.prefix)) in history.passed:
            return
        found = set()
        for descending in (False, True):  # a key without a tag sorts before or after all keys with one
            record = self._sampler(None).outer_record(keys.prefix, descending=descending)
            found.add(field := record and apparent_shard_key(keys, record.key, record.value))
            if field is None or len(found) > 1:
                history.note_passed(subject)
                return
        raise ModelMismatch(
            f"the records under {format_key(keys.prefix)} are in shards by {field!r}, whose queries would miss a key "
            f"without a shard: give the collection shard_key={field!r}. If you choose the hash tags yourself, begin "
            'this key with one too, as in "{other}/"'
        )

    def check_key_type(self, keys: CollectionKeys, timeout: Duration | None, *, writes: bool = False) -> None:
        """Refuses keys that don't fit the `key_type`, before the nodes count or change records unseen by the client.

        Words sort after all numbers, and keys such as 7/settings lie among their owners, so both show at the ends.
        A change repeats the check until it has seen some keys.
        """
        kind, history = keys.key_type.kind, self._sender.check_history
        subject = ("key type", keys.indexed_prefix, kind)
        if kind in (bytes, str) or (*subject, writes) in history.passed:
            return
        sample = self._sampler(timeout).outer_keys(keys.prefix)
        check_key_types(keys, sample)
        history.note_passed((*subject, False))
        if sample:
            history.note_passed((*subject, True))

    def _sampler(self, timeout: Duration | None) -> Sampler:
        timeout_s = min(LISTING_TIMEOUT_S, self._sender.core.call_timeout_s(timeout) / 4)
        return Sampler(sender=self._sender, timeout_s=timeout_s)

    def before_query(self, timeout: Duration | None, *, writes: bool = False) -> None:
        """Raises if the records are not under the keys at which a query will look for them."""
        if writes:
            self.check_key_type(self._keys, timeout, writes=True)
        if not self._trusts_keys:
            self._check_keys(timeout)
            self._trusts_keys = True

    def _check_keys(self, timeout: Duration | None) -> None:
        """Raises Conflict if the first or last record is outside its shard.

        A key without a leading brace sorts before or after all keys with one, so the two ends reveal it. Records that
        were stored under another shard key show there too.
        """
        if not isinstance(keys := self._keys, ShardedKeys):
            return
        with suppress(AccessDenied):  # a user may have permissions for one shard only
            for descending in (False, True):
                for record in self._client.scan(prefix=keys.root, descending=descending, limit=1, timeout=timeout):
                    if problem := misplacement(keys, record):
                        raise Conflict(Reason.INDEX_NOT_READY, f"queries would miss records, because {problem}")

    def check_existence(self, indexes: AbstractSet[ModelIndex], timeout: Duration | None) -> None:
        """Raises unless the indexes exist as declared. The cluster would treat an unknown name as an empty index."""
        if indexes <= self._known_to_exist:
            return
        listing = index_listing(self._sender, timeout)
        for index in indexes:
            if (name := index.definition.name) not in listing:
                self._check_not_hidden(Right.QUERY, name.encode(), timeout)
                raise Conflict(Reason.INDEX_NOT_READY, f"index {name!r} does not exist: call ensure_indexes() first")
        for index in indexes:
            index.check_definition(listing[index.definition.name])
        self._check_old_records(indexes, listing, timeout)
        self._known_to_exist |= indexes

    def _check_not_hidden(self, right: Right, subject: bytes, timeout: Duration | None) -> None:
        """Raises AccessDenied if an index may be unlisted because the user can't query it, or write any of its keys."""
        caller = self._client.whoami(timeout=timeout)
        granted = permissions_of(caller.user, caller.grants).prefixes[right]
        has_part = right is Right.WRITE and any(each.startswith(subject) for each in granted)
        if caller.user and not has_part and not subject.startswith(granted):
            message = f"user {caller.user} does not have the permission {right} {format_key(subject)}"
            raise AccessDenied(Reason.PERMISSION_DENIED, message, {"right": right})

    def check_for_deleting(self, names: Iterable[str], timeout: Duration | None) -> None:
        """Checks the indexes again before a delete, because another application may have rebuilt them."""
        existing = index_listing(self._sender, timeout)
        for index in map(self.named, names):
            if found := existing.get(index.definition.name):
                index.check_for_deleting(found)


def _readings_of(index: DeclaredIndex) -> list[OrderReading]:
    fields = definition_of(index).fields
    return order_readings(fields, range(len(fields)))
