"""Planted bugs in the leaders' shortcuts: each leaves out one condition that a rival must meet (P19)."""

import dataclasses
from collections.abc import Container, Iterator
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from ringhold.node.requests.query.leader import local_query, rivals, way_choice
from ringhold.node.requests.query.leader.readable_groups import ViewedGroups
from ringhold.node.requests.query.leader.rivals import RivalSearch
from ringhold.node.requests.query.leader.way_choice import Way, WayChoice
from ringhold.node.requests.query.planning import criteria_planning, sort_planning
from ringhold.node.requests.query.planning.index_unions import parts_of
from ringhold.node.state.reading import shortcuts
from ringhold.node.state.statemachine.catalog import BUILDING, DROPPING, READY
from ringhold.node.state.statemachine.query_spec import QuerySpec, SortIndex, Source
from ringhold.ring.access import Permissions, Right

from ..workloads import shortcut_scripts as scripts
from ..world import seams
from ..world.patches import patched
from ..world.seams import method, used_by

READY_INDEX = method(ViewedGroups.ready_index)
WITH_RIVALS = used_by(criteria_planning, criteria_planning._with_rivals)
HAS_SEVERAL_WAYS = used_by(local_query, way_choice.has_several_ways)
WAY_IN_ORDER = method(WayChoice._way_in_order)


def accepting(states: Container[int], groups: Any = all) -> Any:
    """An index counts as ready if it has one of the states in all groups, or in any."""

    def ready_index(viewed: ViewedGroups, index_id: int) -> Any:
        found = [
            [outline.definitions[at] for at in outline.positions_in(states) if outline.ids[at] == index_id]
            for outline in viewed.outlines
        ]
        return next(filter(None, found))[0] if groups(found) else None

    return patched(READY_INDEX, lambda _: ready_index)


@contextmanager
def building_rival_read() -> Iterator[None]:
    """A rival is read before its build has ended."""
    with accepting((READY, BUILDING)):
        yield


@contextmanager
def rival_ready_in_one_group() -> Iterator[None]:
    """A rival is read in all groups as soon as one has built it."""
    with accepting((READY,), any):
        yield


@contextmanager
def dropping_rival_read() -> Iterator[None]:
    """A rival is read while its entries are removed."""
    with accepting((READY, DROPPING)):
        yield


@contextmanager
def replaced_rival_read() -> Iterator[None]:
    """A leader remembers the definition of a rival that its catalogs no longer have."""
    known: dict[int, Any] = {}

    def make(original: Any) -> Any:
        def ready_index(viewed: ViewedGroups, index_id: int) -> Any:
            if definition := original(viewed, index_id):
                known[index_id] = definition
            return definition if any(index_id in each.ids for each in viewed.outlines) else known.get(index_id)

        return ready_index

    with patched(READY_INDEX, make):
        yield


@contextmanager
def narrower_rival_read() -> Iterator[None]:
    """A leader takes any ready index for a rival, whatever its prefix."""

    def make(original: Any) -> Any:
        return lambda named, viewed: original(
            replace(named, indexes=list(next(iter(viewed.outlines)).ready_definitions)), viewed
        )

    with (
        patched(used_by(way_choice, rivals.usable_indexes), make),
        patched(used_by(rivals, rivals.has_all_records), lambda _: lambda *_: True),
    ):
        yield


@contextmanager
def listed_keys_not_cut() -> Iterator[None]:
    """The list of a wider rival has the keys outside the query's prefix."""

    def make(original: Any) -> Any:
        return lambda self, **named: original(self, **named | {"key_prefix": b""})

    with patched(method(shortcuts.Entries.__init__), make):
        yield


@contextmanager
def followed_keys_not_cut() -> Iterator[None]:
    """A wider rival is followed beyond the query's prefix."""

    def make(original: Any) -> Any:
        return lambda bounds, value, other, key_prefix: original(bounds, value, other, b"")

    with patched(used_by(shortcuts, shortcuts.moved), make):
        yield


@contextmanager
def partial_rival_read() -> Iterator[None]:
    """A partial index is a rival for a query that lacks its filter."""

    def make(original: Any) -> Any:
        return lambda definition, *others: original(dataclasses.replace(definition, filter=None), *others)

    with patched(used_by(rivals, rivals.access_to), make):
        yield


@contextmanager
def both_bounds_despite_arrays() -> Iterator[None]:
    """A rival's range has both bounds, although different elements of an array may meet them."""

    def all_places(definition: Any, *_: Any) -> range:
        return range(len(definition.fields))

    with patched(used_by(rivals, rivals.places_without_arrays), lambda _: all_places):
        yield


@contextmanager
def branch_without_rival_left_out() -> Iterator[None]:
    """An `$or` is read through the rivals of those branches that have some."""

    def of_branches(search: RivalSearch, beside: Any, either: Any) -> Any:
        branches = []
        for branch in either.parts:
            found = yield from search._of_parts(beside, parts_of(branch))
            branches += [found] if found else []
        return [branches] if branches else []

    with patched(method(RivalSearch._of_branches), lambda _: of_branches):
        yield


@contextmanager
def first_value_taken_for_all() -> Iterator[None]:
    """In a plan of several values, the first counts as the value of all matches."""

    def make(original: Any) -> Any:
        def choose(choice: WayChoice, *, spec: QuerySpec, **named: Any) -> None:
            if spec.source.ranges and (value := Source(spec.source.index, spec.source.ranges[0]).before_keys):
                spec = spec.with_test(rivals=replace(spec.test.rivals, planned_value=value))
            original(choice, spec=spec, **named)

        return choose

    with patched(method(WayChoice.__init__), make):
        yield


@contextmanager
def count_of_entries_takes_shortcut() -> Iterator[None]:
    """A count that has dropped its filter still reads through the rivals of that filter."""
    filters: dict[int, Any] = {}

    def keep_filter(original: Any) -> Any:
        def refined(planned: QuerySpec, viewed: ViewedGroups) -> Any:
            filters[id(planned.test.rivals)] = planned.test.filter
            return original(planned, viewed)

        return refined

    def with_filter(spec: QuerySpec) -> QuerySpec:
        return spec.with_test(filter=spec.test.filter or filters.get(id(spec.test.rivals)))

    def make(original: Any) -> Any:
        def choose(choice: WayChoice, *, spec: QuerySpec, **named: Any) -> None:
            original(choice, spec=with_filter(spec), **named)
            choice._spec = spec

        return choose

    with (
        patched(seams.LOCAL_QUERY_REFINED, keep_filter),
        patched(HAS_SEVERAL_WAYS, lambda original: lambda spec: original(with_filter(spec))),
        patched(method(WayChoice.__init__), make),
    ):
        yield


@contextmanager
def extremes_take_shortcut() -> Iterator[None]:
    """An aggregate that reads the ends of an index gets the entries of a rival."""
    with patched(HAS_SEVERAL_WAYS, lambda _: lambda spec: bool(spec.test.rivals and spec.test.filter)):
        yield


@contextmanager
def unready_sort_index_read() -> Iterator[None]:
    """A sort reads the index of its first field while that is built."""

    def make(original: Any) -> Any:
        def way_in_order(choice: WayChoice) -> Any:
            with accepting((READY, BUILDING)):
                ready, choice._indexes = choice._indexes, None
                way = original(choice)
            choice._indexes = ready
            return way

        return way_in_order

    with patched(WAY_IN_ORDER, make):
        yield


@contextmanager
def partial_sort_index_read() -> Iterator[None]:
    """A partial index gives the order of a query that lacks its filter."""
    with patched(used_by(sort_planning, sort_planning.has_own_filter), lambda _: lambda *_: True):
        yield


@contextmanager
def any_rival_gives_the_order() -> Iterator[None]:
    """A sort reads the index of another field as if it gave the order."""

    def way_in_order(choice: WayChoice) -> Way | None:
        for index in choice._usable_indexes()[-1:]:
            given = SortIndex(choice._rivals.key_prefix, len(index.definition.fields), 1, index.definition.descending)
            return Way(sort_index=index, sorting=replace(choice._spec.result.sorting, index=given))
        return None

    with patched(WAY_IN_ORDER, lambda _: way_in_order):
        yield


@contextmanager
def postponed_rows_of_rival_not_awaited() -> Iterator[None]:
    """A query with rivals does not wait for postponed index rows."""

    def make(original: Any) -> Any:
        return property(lambda spec: original.fget(spec) and spec.test.rivals is None)

    with patched(method(QuerySpec.reads_entries), make):
        yield


def granting(right: Right) -> Any:
    """Rivals are named as if the user had a right for everything."""

    class Granted:
        def __init__(self, user: Permissions) -> None:
            self.allows = lambda asked, name: asked == right or user.allows(asked, name)

    def make(original: Any) -> Any:
        def with_rivals(planned: Any, wanted: Any, catalog: Any) -> Any:
            return original(planned, wanted._replace(user=wanted.user and Granted(wanted.user)), catalog)

        return with_rivals

    return patched(WITH_RIVALS, make)


@contextmanager
def forbidden_rival_named() -> Iterator[None]:
    """A gateway names an index that the user may not query."""
    with granting(Right.QUERY):
        yield


@contextmanager
def rival_with_hidden_keys_named() -> Iterator[None]:
    """A gateway names an index with keys that the user may not read, although the answer has `examined`."""
    with granting(Right.READ):
        yield


MISSED = "is found 0 times"

SHORTCUT_BUGS = {
    building_rival_read: (scripts.rivals_are_built, MISSED),
    rival_ready_in_one_group: (scripts.rivals_are_built, MISSED),
    dropping_rival_read: (scripts.rival_is_dropped, MISSED),
    replaced_rival_read: (scripts.rival_is_replaced, MISSED),
    narrower_rival_read: (scripts.rivals_lack_matches, MISSED),
    partial_rival_read: (scripts.rivals_lack_matches, MISSED),
    both_bounds_despite_arrays: (scripts.rivals_lack_matches, MISSED),
    branch_without_rival_left_out: (scripts.rivals_lack_matches, MISSED),
    partial_sort_index_read: (scripts.rivals_lack_matches, f"the order is|{MISSED}"),
    listed_keys_not_cut: (scripts.rivals_have_more_than_the_plan, "user/.* is no match"),
    followed_keys_not_cut: (scripts.rivals_have_more_than_the_plan, "user/.* is no match"),
    first_value_taken_for_all: (scripts.rivals_have_more_than_the_plan, r"the order is|is found \d times"),
    count_of_entries_takes_shortcut: (scripts.entries_prove_the_filter, "it counts"),
    extremes_take_shortcut: (scripts.entries_prove_the_filter, "it counts|the extremes"),
    unready_sort_index_read: (scripts.sort_index_is_built, f"the order is|{MISSED}"),
    any_rival_gives_the_order: (scripts.sort_index_is_built, f"the order is|{MISSED}"),
}
"""Each with the script that exposes it, and a pattern of the first violation."""

RARE_SHORTCUT_BUGS = (postponed_rows_of_rival_not_awaited, forbidden_rival_named, rival_with_hidden_keys_named)
"""The mixed workload has no users, and writes its index rows at once. So test_shortcuts.py has a test for each."""
