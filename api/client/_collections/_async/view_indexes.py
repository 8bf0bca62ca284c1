"""Lets a view of a model use an index that the model has not declared, after the probes of plain_indexes.py."""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from types import MappingProxyType
from typing import Any

from msgspec.structs import replace

from ringhold.api.errors import Incomplete, InvalidRequest, Reason, RingholdError, format_key
from ringhold.core.language.arguments import Duration, NoDefault
from ringhold.core.language.indexes.conversions import convert_text
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.wire.declared_indexes import DeclaredIndex, definition_of, is_understood

from ..._async.iterators import AsyncMatches
from ..._async.key_spaces import Options
from ..._async.queries import AsyncQuery
from ..._core.application_warnings import warn_application
from ..._core.call_rules import values_in
from ..._core.outside_calls import running
from ...operations import Between, StartsWith
from ...results import Record, ValueCount
from ..indexes.definitions import NUMBERS
from ..indexes.indexed_parts import paths_without_none, tested_paths
from ..indexes.lost_defaults import LostDefault, lost_defaults
from ..indexes.partial_indexes import PartialFilters
from ..indexes.plain_indexes import (
    PlainField,
    filter_of_lookup,
    left_out_by_filter,
    meant_by_lookup,
    misread_text,
    plain_fields,
    plain_fields_of_filter,
    remedy,
)
from ..queries.conditions import decoded_filter
from ..queries.filters import all_of, text_of
from ..queries.selections import LOAD_ERRORS, PlannedSelection, Probe, for_indexes, indexed_fields
from ..schema.descriptors import Written
from ..schema.loading import load_model
from .collection_indexes import AsyncCollectionIndexes
from .collection_queries import stored_query
from .index_lookups import AsyncLookup, IsMeant

PROBED_RECORDS_MAX = 100_000
"""A probe that no index serves gives up after so many records, because each call repeats it."""

STORE_DEFAULTS = "Store the field in each record, as migrate() of a collection does"


class NeedsScan(Exception):
    """No index serves a probe."""


class AsyncViewIndexes(AsyncCollectionIndexes):
    routing: Options = MappingProxyType({})
    """The `hash_tag` and the `consistency` of the call, so that a probe needs no further partition."""

    async def _served(
        self, selection: PlannedSelection, listed: Sequence[DeclaredIndex], timeout: Duration | None
    ) -> PlannedSelection:
        """Also uses the plain fields whose probes an index serves. Another index may save the call a scan.

        The filter does not show a default that no index can have, so the probe for that can't wait for a refusal.
        """
        chosen = await super()._served(selection, listed, timeout)
        as_written: list[str] = []
        passed = []
        for index in (each for each in listed if each.id in chosen.assumed_indexes):
            if problem := await self._missed_default(index, chosen.given, timeout):
                warn_application(f"the query reads all records, which is slow, because {problem}")
                return selection.translated_for(replace(selection.index_use, scans=True))
            for plain in self._tested_in(index, chosen):
                if plain.field.path not in as_written and self._differs_as_written(plain, chosen.given):
                    with suppress(NeedsScan):
                        probe = self._for_index(
                            plain.spelled_otherwise(chosen.given), index, plain, chosen.given, as_written
                        )
                        if not probe or await self._first_key(index, probe, timeout) is None:
                            as_written.append(plain.field.path)
                            passed.append(Probe(index, probe, plain.lack(is_spelling=True), plain.text_path))
        return resting_on(passed, chosen.translated_for(replace(chosen.index_use, as_written=as_written or ())))

    async def with_scans(self, selection: PlannedSelection, timeout: Duration | None) -> list[PlannedSelection]:
        """Runs the remaining probes. The query then reads a plain index, or all records if that misreads one."""
        listed = self._sender.recent_indexes.indexes
        chosen = await self._served(selection, listed, timeout)
        model, given, use = self._keys.model, chosen.given, chosen.index_use
        as_written, by_stored_name, passed = list(use.as_written), [], list(chosen.probes)
        with_values = set(paths_without_none(given))
        for index in self._undeclared_among(listed):
            first = indexed_fields(model, index)[0]
            if index.id not in chosen.assumed_indexes and not (first and first.path in with_values):
                continue
            for plain in self._tested_in(index, chosen):
                path = plain.field.path
                probes: list[tuple[Written | None, str]] = []
                if path not in by_stored_name and (probe := plain.without_name(given)):
                    by_stored_name.append(path)
                    probes.append((probe, plain.lack(is_spelling=False)))
                if path not in as_written and self._differs_as_written(plain, given):
                    probe = self._for_index(plain.spelled_otherwise(given), index, plain, given, as_written)
                    probes.append((probe, plain.lack(is_spelling=True)))
                    as_written.append(path)
                if problem := await self.misreading(index, probes, timeout):
                    warn_application(f"the query reads all records, which is slow, because {problem}")
                    return [chosen.translated_for(replace(use, scans=True))]
                passed += [Probe(index, *each, plain.text_path) for each in probes]
        use = replace(use, as_written=as_written, by_stored_name=by_stored_name)
        return [resting_on(passed, chosen.translated_for(use))]

    async def repeat_probes(self, chosen: PlannedSelection, timeout: Duration | None, *, writes: bool) -> None:
        for index, probe, lack, _ in chosen.probes:
            try:
                problem = await self.misreading(index, [(probe, lack)], timeout)
            except InvalidRequest as error:  # after a change, this must not look like a refusal
                problem = error.message
            if problem:
                raise left_out(problem) if writes else InvalidRequest(Reason.INDEX_NEEDED, problem)

    def _tested_in(self, index: DeclaredIndex, chosen: PlannedSelection) -> list[PlainField]:
        model, definition = self._keys.model, definition_of(index)
        fields = [*plain_fields(model, definition.fields), *plain_fields_of_filter(model, definition)]
        return [each for each in fields if each.field.path in tested_paths(chosen.given)]

    def _differs_as_written(self, plain: PlainField, given: Mapping[str, Any]) -> bool:
        paths = [plain.field.path]
        usual, as_written = (for_indexes(self._keys.model, given, paths, each) for each in ((), paths))
        return plain.read.conversion is not plain.whole.conversion and usual != as_written

    def _for_index(
        self,
        probe: Written | None,
        index: DeclaredIndex,
        plain: PlainField,
        given: Mapping[str, Any],
        as_written: Sequence[str],
    ) -> Written | None:
        """Adds the conditions on the earlier fields and the filter of the index, so that it can serve the probe."""
        if probe is None:
            return None
        model = self._keys.model
        earlier = [each.path for each in indexed_fields(model, index)[: plain.position] if each]
        parts = [for_indexes(model, given, earlier, as_written), probe]
        if index.filter and PartialFilters(model, [index.filter]).required_by(given):
            parts.append(dict(decoded_filter(index.filter)))
        return all_of(parts)

    async def named_in_cluster(self, name: str, timeout: Duration | None, *, is_fresh: bool) -> DeclaredIndex | None:
        """Returns the declared index, or None for the name of explicit entries. Lists the indexes only if need be."""
        recent = self._sender.recent_indexes
        await self.list_if_due(timeout)
        is_known = any(each.name == name for each in recent.indexes) or recent.covers(name)
        if is_fresh or not is_known:
            await self.list_now(timeout)
        found = next((each for each in recent.indexes if each.name == name), None)
        if found is None and not is_known and await self._sampler(timeout).has_entries(name):
            recent.note_covered(name)
        return found if found and is_understood(found) else None

    async def check_lookup(self, index: DeclaredIndex, selection: Sequence[Any], timeout: Duration | None) -> None:
        """Raises InvalidRequest if the index misreads a record for this selection of its leading fields."""
        model, definition = self._keys.model, definition_of(index)
        probes = [(left_out_by_filter(model, definition), "the model's defaults or names in its filter")]
        if problem := await self._missed_default(index, meant_by_lookup(model, definition, selection), timeout):
            raise InvalidRequest(Reason.INDEX_NEEDED, problem)
        if fields := [each for each in plain_fields(model, definition.fields) if each.position < len(selection)]:
            given = filter_of_lookup(model, definition, selection)
            for at, plain in enumerate(fields):
                if plain.is_text and any(type(it) in NUMBERS for it in values_in([selection[plain.position]])):
                    cause = f"index {index.name!r} lacks {plain.lack(is_spelling=True)}, so it has only strings"
                    raise InvalidRequest(Reason.INDEX_NEEDED, f"{cause}. {remedy(model, definition)}")
                earlier = [each.field.path for each in fields[:at]]
                for probe, is_spelling in ((plain.without_name(given), False), (plain.spelled_otherwise(given), True)):
                    lack = plain.lack(is_spelling=is_spelling)
                    probes.append((self._for_index(probe, index, plain, given, earlier), lack))
        if problem := await self.misreading(index, probes, timeout):
            raise InvalidRequest(Reason.INDEX_NEEDED, problem)

    async def _missed_default(
        self, index: DeclaredIndex, given: Mapping[str, Any], timeout: Duration | None
    ) -> str | None:
        """Explains the first record that the filter may select by a default that no index can have."""
        for lost in lost_defaults(self._keys.model, definition_of(index).fields):
            if lost.field.path not in tested_paths(given) or (lost.shown and not lost.may_select(given, lost.shown)):
                continue
            lack = f"index {index.name!r} lacks the default of {lost.field.label}, which no index can have"
            if (key := await self._first_selected(index, lost, given, lack, timeout)) is not None:
                return f"{lack}, and so misses the record {format_key(key)}. {STORE_DEFAULTS}"
        return None

    async def _first_selected(
        self, index: DeclaredIndex, lost: LostDefault, given: Mapping[str, Any], lack: str, timeout: Duration | None
    ) -> bytes | None:
        """Scans for the records that lack the field.

        Any call may select a generated default, and the model always stores one. So if no record lacks it, the client
        remembers that, and it accepts a check that has ended at the limit (P21's exception).
        """
        history = self._sender.check_history
        subject = ("lost default", index.id, self._keys.indexed_prefix, str(lost.probe), self.routing.get("hash_tag"))
        if lost.shown is None and subject in history.passed:
            return None
        has_found = False
        with running(None):
            found = self._query(index, lost.probe, timeout=timeout, allow_scan=True)
            while found.examined <= PROBED_RECORDS_MAX and (page := await found._next_page()) is not None:
                has_found |= bool(page)
                for record in page:
                    with suppress(*LOAD_ERRORS):  # no call selects a record that does not load by its default
                        if lost.may_select(given, load_model(lost.model, record.value, record.key)):
                            return record.key
        if lost.shown is None and not has_found:
            history.note_passed(subject)
        elif lost.shown is not None and found.examined > PROBED_RECORDS_MAX:
            problem = f"{lack}, and there are too many records to check them all"
            raise InvalidRequest(Reason.INDEX_NEEDED, f"{problem}. {STORE_DEFAULTS}, and remove the default")
        else:
            warn_application(f"{lack}, so each such call first checks all records, which is slow. {STORE_DEFAULTS}")
        return None

    async def misreading(
        self, index: DeclaredIndex, probes: Sequence[tuple[Written | None, str]], timeout: Duration | None
    ) -> str | None:
        """Runs probes, each given with what the index lacks. Explains the first record that one of them finds."""
        model, definition = self._keys.model, definition_of(index)
        for probe, lack in probes:
            if probe is None:
                continue
            try:
                key = await self._first_key(index, probe, timeout)
            except NeedsScan:
                if (key := await self._scan_for(index, probe, lack, timeout)) is None:
                    slow = "so each such call first checks all records, which is slow"
                    warn_application(f"index {index.name!r} lacks {lack}, {slow}. {remedy(model, definition)}")
            if key is not None:
                return misread_text(model, definition, lack, key)
        return None

    async def _first_key(self, index: DeclaredIndex, probe: Written, timeout: Duration | None) -> bytes | None:
        try:
            with running(None):  # the probe is no part of a transaction
                found = await self._query(index, probe, timeout=timeout).first()
        except RingholdError as error:
            if error.reason not in (Reason.INDEX_NEEDED, Reason.INDEX_NOT_READY):
                raise
            raise NeedsScan from error
        return None if found is None else found.key

    async def _scan_for(
        self, index: DeclaredIndex, probe: Written, lack: str, timeout: Duration | None
    ) -> bytes | None:
        with running(None):
            found = self._query(index, probe, timeout=timeout, allow_scan=True, limit=1)
            while (page := await found._next_page()) == []:
                if found.examined > PROBED_RECORDS_MAX:
                    problem = f"index {index.name!r} lacks {lack}, and there are too many records to check them all"
                    advice = remedy(self._keys.model, definition_of(index))
                    raise InvalidRequest(Reason.INDEX_NEEDED, f"{problem}. {advice}")
        return page[0].key if page else None

    def _query(self, index: DeclaredIndex, probe: Written, **options: Any) -> AsyncQuery[Record]:
        prefix = max(self._keys.indexed_prefix, index.prefix, key=len)
        return stored_query(self._client, filter=text_of(probe), prefix=prefix, **self.routing, **options)


class AsyncViewLookup(AsyncLookup):
    """A lookup in any index of the cluster, by its own values."""

    _checks_counted_field = False
    _counted: PlainField | None = None

    async def check(self, *, is_fresh: bool = False) -> None:
        """A listing that is not fresh may be a minute old. It is enough to let a read pass, but not to refuse it."""
        indexes, options = self._space.indexes, self.options
        assert isinstance(indexes, AsyncViewIndexes)
        others = [(name, it if isinstance(it, tuple) else (it,)) for name, it in (options.get("where") or {}).items()]
        try:
            for name, selection in [(self.name, self._selection()), *others]:
                index = await indexes.named_in_cluster(name, self._timeout, is_fresh=is_fresh)
                if index is None or not overlap(index.prefix, self._space.prefix):
                    continue
                await indexes.check_lookup(index, selection, self._timeout)
                if name == self.name:
                    self._note_counted(definition_of(index))
        except InvalidRequest as error:
            if is_fresh or error.reason != Reason.INDEX_NEEDED:
                raise
            await self.check(is_fresh=True)
        except Incomplete:
            if not options.get("allow_partial"):
                raise

    def _selection(self) -> tuple[Any, ...]:
        """What the call selects in each leading field. A field by which it counts is selected as a whole."""
        options = self.options
        given = (
            self.value if isinstance(self.value, tuple) else () if self.value is NoDefault.NO_DEFAULT else (self.value,)
        )
        if options.get("prefix") is not None:
            given = (*given, StartsWith(options["prefix"]))
        elif not given or options.get("start") is not None or options.get("end") is not None:
            given = (*given, Between(options.get("start"), options.get("end")))
        elif self._checks_counted_field and self._counted_position() == len(given):
            given = (*given, Between())
        return given

    def _note_counted(self, index: IndexDefinition) -> None:
        position = min(self._counted_position(), len(index.fields) - 1)
        fields = plain_fields(self._space.keys.model, index.fields)
        self._counted = next((each for each in fields if each.position == position and each.is_text), None)

    def check_pages(self, matches: AsyncMatches[Any]) -> None:
        """Checks before and after the first page, because a write may come between the probes and the read."""
        checks_left = 2

        async def check_first(*_page: object) -> None:
            nonlocal checks_left
            if checks_left:
                await self.check()
                checks_left -= 1

        matches._before_each_page(check_first)
        matches._after_each_page(check_first)

    async def count(self) -> int:
        found = await super().count()
        await self.check()
        return found

    async def delete(self, *, whole_index: bool, dry_run: bool) -> int:
        deleted = await super().delete(whole_index=whole_index, dry_run=dry_run)
        try:
            await self.check()
        except InvalidRequest as error:
            raise left_out(error.message) from error
        return deleted

    async def count_by_value(self) -> list[ValueCount]:
        """The spellings of one value in an index without a conversion count together, under the last of them."""
        self._checks_counted_field = True
        found = await super().count_by_value()
        await self.check()
        if (plain := self._counted) is None or plain.whole.conversion is None:
            return found
        counts: Counter[Any] = Counter()
        spellings = {}
        for value, count in found:
            meant = value
            with suppress(InvalidRequest):
                meant = convert_text(value, plain.whole.conversion) if isinstance(value, str) else value
            counts[meant] += count
            spellings[meant] = value
        return [ValueCount(spellings[meant], count) for meant, count in counts.items()]

    async def _test_for_deleting(self, whole_index: bool) -> IsMeant | None:
        await self.check(is_fresh=True)
        if self.wanted.is_plain:
            return None
        # The nodes refuse a wrong index. A record that has changed may have left it, and is up to the next pass.
        await self._stored.delete_matches(
            self.name, self.value, {**self.options, "whole_index": whole_index, "dry_run": True}
        )
        return lambda found, present: found.version == present.version and self.wanted.matches(present)


def resting_on(probes: Sequence[Probe], chosen: PlannedSelection) -> PlannedSelection:
    if probes:
        chosen = copy(chosen)
        chosen.probes = probes
    return chosen


def left_out(problem: str) -> Incomplete:
    return Incomplete(Reason.INCOMPLETE, f"a record may have been left out, because {problem}")


def overlap(one: bytes, other: bytes) -> bool:
    return one.startswith(other) or other.startswith(one)
