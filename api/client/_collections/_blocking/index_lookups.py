# Written by `make client` from _async/index_lookups.py: change that module instead.
"""The calls of a model that name an index: `find`, its counts and `delete_matches`."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest
from ringhold.core.language.arguments import NoDefault, wrong_type
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_values import COMPOUND, encode_index_value, split_fields, without_directions
from ringhold.core.language.indexes.selections import check_whole_index

from ..._blocking.iterators import Matches
from ..._blocking.key_spaces import KeySpace, Options
from ..._blocking.paging import in_order_of_values
from ..._blocking.sender import sender_of
from ..._core import wire
from ..._core.call_rules import values_in
from ..._core.value_codecs import CODECS
from ...operations import Between, StartsWith
from ...results import Record, ValueCount
from ..checks import SelectedEntries
from ..indexes.times import covering_selection, ordering_times, selection_test
from ..queries.operands import is_indexed_as_shown
from ..schema.computed import indexes_with_computed
from ..schema.descriptors import descriptor_at
from .collection_matches import (
    RECORDS_PER_READ_MAX,
    Counts,
    Deletion,
    check_readings,
    count_tested,
    counted_by_nodes,
    pages_of,
    walk_records,
)
from .collection_queries import ModelRecords

IsMeant = Callable[[Record, Record], bool]
"""Whether to delete a record, given as it was found and as it is now."""


class Lookup(ABC):
    """One call. `name`, `value` and `options` select its candidates, and `wanted` tests their objects."""

    is_one_value = False
    """Whether all matches are known to be in the order of their keys, so that none can move."""

    def __init__(self, *, space: ModelRecords, name: str, value: Any, options: Options) -> None:
        if not isinstance(where := options.get("where") or {}, Mapping):
            raise wrong_type("where", "a mapping from the names of indexes", where)
        self._space = space
        self._client = space.client
        self._stored = KeySpace[bytes](client=space.client, prefix=space.prefix, codec=CODECS["bytes"])
        self._timeout = options.get("timeout")
        self.wanted = space.filter_of(options.get("filter"))
        self.name, self.value = name, value
        self.options: Any = {**options, "filter": self.wanted.sent}

    @abstractmethod
    def check(self) -> None:
        """Raises unless the indexes have the records under the values that their objects show."""

    @abstractmethod
    def check_pages(self, matches: Matches[Any]) -> None:
        """Like `check`, for a `find` that has not fetched a page yet."""

    @abstractmethod
    def _test_for_deleting(self, whole_index: bool) -> IsMeant | None:
        """Returns None if the nodes can delete the matches alone."""

    def require_current_computed(self) -> None:  # noqa: B027 (only a collection's indexes have computed fields)
        """Makes `wanted` check computed fields against the objects, because an index has their stored values (P21)."""

    def found(self, prefix: bytes) -> Matches[Any]:
        """Returns the stored matches under a prefix, with their whole keys."""
        space = KeySpace[bytes](client=self._client, prefix=prefix, codec=CODECS["bytes"])
        matches = space.find(self.name, self.value, self.options)
        matches._converted(lambda match: match)
        return matches

    def _before_counting(self) -> None:
        self.check()
        self._space.indexes.check_key_type(self._space.keys, self._timeout)
        self.require_current_computed()

    def count(self) -> int:
        def count(text: str | None) -> int:
            return self._stored.count_matches(self.name, self.value, {**self.options, "filter": text})

        self._before_counting()
        if self.wanted.is_plain:
            return count(self.wanted.sent)
        return count_tested(self.wanted, count, self._records)

    def count_by_value(self) -> list[ValueCount]:
        """Counts by the first field without a selected value, or else by the last."""

        def count(text: str | None) -> list[ValueCount]:
            return self._stored.count_by_value(self.name, self.value, {**self.options, "filter": text})

        def encoded(text: str) -> Counts:
            return Counter({None if it is None else encode_index_value(it): number for it, number in count(text)})

        self._before_counting()
        if self.wanted.is_plain:
            return count(self.wanted.sent)
        if (counts := counted_by_nodes(self.wanted, encoded)) is None:
            counts, end = Counter(), self._counted_position() + 1
            for page in self._entries():
                for whole in (without_directions(each) for each, record in page if self.wanted.matches(record)):
                    counts[split_fields(whole)[:end][-1] if whole.startswith(COMPOUND) else whole] += 1
        return in_order_of_values(counts)

    def _counted_position(self) -> int:
        given = self.value if isinstance(self.value, tuple) else (self.value,)
        return sum(not isinstance(each, Between | StartsWith | NoDefault) for each in given)

    def delete(self, *, whole_index: bool, dry_run: bool) -> int:
        self.wanted.check_for_changes()
        if (is_meant := self._test_for_deleting(whole_index)) is None:
            options = {**self.options, "whole_index": whole_index, "dry_run": dry_run}
            return self._stored.delete_matches(self.name, self.value, options)
        query, prefix = wire.options_request(self.name, self.value, self.options), self._space.prefix
        check_whole_index(query, whole_index)
        if dry_run:
            keys: set[bytes] = set()  # a record may have several entries
            for page in self._records():
                keys.update(each.key for each in page if is_meant(each, each))
            return len(keys)
        check_readings(self.wanted, partial(self.found, prefix))
        request = DeleteMatchesRequest(query=query, key_prefix=prefix, whole_index=whole_index, dry_run=True)
        sweep = partial(walk_records, self._client, request, self._timeout)
        deletion = Deletion(client=self._client, is_meant=is_meant, timeout=self._timeout)
        return deletion.run(lambda: pages_of(self.found(prefix)), sweep, can_move=not self.is_one_value)

    def _entries(self) -> Iterator[list[tuple[bytes, Record]]]:
        """Yields the index values and the records. Each partition is read at one moment, as in a node's count."""
        matches = self.found(self._space.prefix)
        page = matches._next_page()
        if matches.next_page_token is not None and not self.is_one_value:
            request = wire.options_request(self.name, self.value, self.options)
            request.count_only = request.walk = True
            request.counted_prefix = self._space.prefix
            while True:
                response = sender_of(self._client).bulk_read(request, self._timeout)
                entries = response.walked
                for start in range(0, len(entries.keys), RECORDS_PER_READ_MAX):
                    span = slice(start, start + RECORDS_PER_READ_MAX)
                    found = self._client.get_many(entries.keys[span], timeout=self._timeout)
                    yield [(value, it) for value, it in zip(entries.values[span], found, strict=True) if it is not None]
                if not response.next_page_token:
                    return
                request.page_token = response.next_page_token
        while page is not None:
            yield [(each.index_value, each.record) for each in page]
            page = matches._next_page()

    def _records(self) -> Iterator[list[Record]]:
        for page in self._entries():
            yield [record for _, record in page]


class CollectionLookup(Lookup):
    """A lookup in the indexes that the model declares, by values of its types."""

    def __init__(self, *, space: ModelRecords, name: str, value: Any, options: Options) -> None:
        super().__init__(space=space, name=name, value=value, options=options)
        self._indexes, self._model = space.indexes, space.keys.model
        self._index = index = space.indexes.named(name)
        where = options.get("where") or {}
        self._own_names = name, *where
        given = [(index, value), *zip(map(space.indexes.named, where), where.values(), strict=True)]
        selections = [(each, it if isinstance(it, NoDefault) else each.selection(it)) for each, it in given]
        self._selections = [(each, covering_selection(each, selection)) for each, selection in selections]
        self.name, self.value = index.definition.name, self._selections[0][1]
        self.options["where"] = {each.definition.name: selection for each, selection in self._selections[1:]}
        self.is_one_value = index.is_one_value(self.value)
        selected = [
            (path, field, wanted)
            for each, selection in selections
            if isinstance(selection, tuple)
            for (path, field), wanted in zip(each.fields.items(), selection, strict=False)
        ]
        for _, field, wanted in selected:
            described = descriptor_at(self._model, field.names)
            values = [wanted.prefix] if isinstance(wanted, StartsWith) else values_in([wanted])
            if not is_indexed_as_shown(described, values):
                raise described.error(
                    "is indexed as its serializer writes it, so the value of an object may not find it: use query(), "
                    "or give the stored value to the client's own method"
                )
            if field.written.conversion is Conversion.DATETIME and (test := selection_test(self._model, field, wanted)):
                self.wanted.require(test)
        # A caseless field finds the values of several shards.
        by_path = [(path, wanted) for path, field, wanted in selected if not field.written.is_caseless]
        if (hash_tag := space.keys.hash_tag(options.get("hash_tag"), by_path)) is not None:
            self.options["hash_tag"] = hash_tag

    def require_current_computed(self) -> None:
        if not indexes_with_computed(self._model).isdisjoint(self._own_names):
            self.wanted.require_current_computed()

    def check(self) -> None:
        self._indexes.before_query(self._timeout)
        self._check_existence()

    def _check_existence(self) -> None:
        self._indexes.check_existence({each for each, _ in self._selections}, self._timeout)

    def check_pages(self, matches: Matches[Any]) -> None:
        def check_order(page: list[Any]) -> None:
            may_ascend = bool(self._index.definition.descending) or not self.options.get("descending")
            has_later = may_ascend and bool(matches.next_page_token)
            self._indexes.check_order(times, page, self._space.prefix, has_later=has_later, timeout=self._timeout)

        matches._before_each_page(partial(self._indexes.before_query, self._timeout))
        matches._after_empty_page(self._check_existence)
        if times := ordering_times(self._model, self._index, self.value):
            matches._after_each_page(check_order)

    def _test_for_deleting(self, whole_index: bool) -> IsMeant | None:
        self.check()
        self._indexes.before_query(self._timeout, writes=True)
        self._indexes.check_for_deleting(self._own_names, self._timeout)
        entries = SelectedEntries(self._model, self._selections)
        return None if self.wanted.is_plain and entries.is_plain else partial(entries.is_to_be_deleted, self.wanted)
