"""The calls that concern many records: queries, their deletes, indexes and watches. Each runs alone."""

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple, Self

import ringhold

from . import filters
from .calls import Call, Session, plain
from .reference import TEXT, Definition, Model, Refused, Stored, rank, shown
from .worlds import EXPLICIT_INDEXES, INDEX_VALUES, KEYS, PREFIXES, Palette, World

WATCH_DELAY_S = 0.3
LOOKUPS_MAX = 3


@dataclass(frozen=True, repr=False)
class Query(Call):
    seconds_max = 5.0  # it may have many pages


@dataclass(frozen=True, repr=False)
class QuietQuery(Query):
    @property
    def waits_for_expiries(self) -> bool:
        return True


class Paging(NamedTuple):
    page_size: int
    descending: bool
    limit: int | None
    follows_tokens: bool
    """Whether a new iterator continues after each `limit` results."""

    @classmethod
    def draw(cls, palette: Palette) -> "Paging":
        dice = palette.dice
        return cls(dice.choice((1, 2, 200)), dice.chance(0.4), dice.maybe(0.5, (1, 2, 3)), dice.chance(0.6))

    async def read(self, query: Callable[..., Any]) -> list[Any]:
        results, token = [], None
        while len(results) < 100:  # more than any query has, so that one without an end fails
            iterator = query(page_size=self.page_size, descending=self.descending, limit=self.limit, page_token=token)
            results += [each async for each in iterator]
            token = iterator.next_page_token
            if token is None or not self.follows_tokens:
                break
        return results

    def cut(self, results: list[Any]) -> tuple[Any, ...]:
        ordered = results[::-1] if self.descending else results
        return tuple(ordered if self.follows_tokens else ordered[: self.limit])


class Keys(NamedTuple):
    prefix: bytes | None
    start: bytes | None = None
    end: bytes | None = None
    filter: str | None = None

    @classmethod
    def draw(cls, palette: Palette) -> "Keys":
        start, end = sorted(palette.dice.sample(KEYS, 2))
        prefix = cls(palette.dice.choice(PREFIXES))
        keys = palette.dice.choice((prefix, prefix, cls(None, start, end), cls(None, start), cls(None, None, end)))
        return keys._replace(filter=filters.maybe_filter(palette.dice))

    def arguments(self) -> dict[str, Any]:
        return {name: value for name, value in self._asdict().items() if value is not None}

    def of(self, model: Model) -> list[bytes]:
        in_range = [key for key in model.records if (self.start or b"") <= key < (self.end or b"\xff")]
        selected = [key for key in in_range if key.startswith(self.prefix or b"")]
        return sorted(key for key in selected if filters.matches(self.filter, model.records[key].value))


@dataclass(frozen=True, repr=False)
class Scan(Query):
    keys: Keys
    paging: Paging
    keys_only: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Keys.draw(palette), Paging.draw(palette), palette.dice.chance(0.3))

    async def send(self, session: Session) -> Any:
        arguments = self.keys.arguments() | {"keys_only": self.keys_only}
        found = await self.paging.read(lambda **paging: session.client.scan(**arguments, **paging))
        return found if self.keys_only else [(record.key, record) for record in found]

    def expect(self, model: Model, world: World) -> Any:
        return self.paging.cut([key if self.keys_only else (key, model.get(key)) for key in self.keys.of(model)])


@dataclass(frozen=True, repr=False)
class Count(Query):
    weight = 0.5

    keys: Keys

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Keys.draw(palette))

    async def send(self, session: Session) -> Any:
        return await session.client.count(**self.keys.arguments())

    def expect(self, model: Model, world: World) -> Any:
        return len(self.keys.of(model))


@dataclass(frozen=True, repr=False)
class DeleteRange(Query):
    weight = 0.4

    keys: Keys
    dry_run: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Keys.draw(palette), palette.dice.chance(0.2))

    async def send(self, session: Session) -> Any:
        arguments = self.keys.arguments()
        arguments["filter"] = filters.as_meant(arguments.get("filter"))
        return await session.client.delete_range(
            **arguments, whole_cluster=self.keys.prefix == b"", dry_run=self.dry_run
        )

    def expect(self, model: Model, world: World) -> Any:
        keys = self.keys.of(model)
        if not self.dry_run and (keys or self.keys.filter is None):
            model.check_writable()
        for key in () if self.dry_run else keys:
            model.remove(key)
        return len(keys)


@dataclass(frozen=True, repr=False)
class Usage(QuietQuery):
    """The model does not know how index values are encoded, so it only says whether there are index bytes."""

    weight = 0.4

    prefix: bytes
    separators: bytes

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.dice.choice(PREFIXES), palette.dice.choice((b"/", b"/}", b"{1")))

    async def send(self, session: Session) -> Any:
        def flat(usage: ringhold.PrefixUsage) -> list[Any]:
            own = usage.prefix, usage.records, usage.bytes, usage.index_bytes > 0
            return [own, *(each for child in usage.children for each in flat(child))]

        return sorted(flat((await session.client.admin.usage(self.prefix, separators=self.separators)).root))

    def expect(self, model: Model, world: World) -> Any:
        prefixes = {self.prefix}
        for key in Keys(self.prefix).of(model):
            ends = [at + 1 for at in range(len(self.prefix), len(key)) if key[at] in self.separators]
            prefixes.update(key[:end] for end in ends[:2])
        indexed = {key for name in (*EXPLICIT_INDEXES, *model.definitions) for _, key in model.index(name)}
        totals = []
        for prefix in sorted(prefixes):
            keys = Keys(prefix).of(model)
            size = sum(len(key) + len(model.records[key].value) for key in keys)
            totals.append((prefix, len(keys), size, not indexed.isdisjoint(keys)))
        return tuple(totals)


class Selector(NamedTuple):
    """Selects values of one field."""

    kind: str
    operands: tuple[Any, ...]

    @classmethod
    def draw(cls, palette: Palette) -> "Selector":
        dice = palette.dice
        start, end = sorted(dice.sample(dice.choice((("A", "aa", "ab", "b"), (-1, 1, 2, 2.5))), 2))
        bounds = dice.choice(((start, end), (start, None), (None, end)))
        return dice.choice(
            (
                cls("is", (dice.choice(("a", "b", *INDEX_VALUES)),)),
                cls("any of", tuple(dice.few(INDEX_VALUES, 1, 4))),
                cls("between" if bounds[1] is None or dice.chance(0.5) else "up to", bounds),
                cls("starts with", (dice.choice("aA"),)),
                cls("after", (start, dice.choice((end, None)))),
            )
        )

    def argument(self) -> Any:
        if self.kind in ("between", "up to", "after"):
            return ringhold.Between(
                *self.operands, include_end=self.kind == "up to", include_start=self.kind != "after"
            )
        kinds: dict[str, Any] = {
            "is": lambda value: value,
            "any of": ringhold.AnyOf,
            "starts with": ringhold.StartsWith,
        }
        return kinds[self.kind](*self.operands)

    def read(self, model: Model, index: str, place: int = 0) -> "Selector":
        return self._replace(operands=tuple(model.read(index, place, each) for each in self.operands))

    def selects(self, ranked: tuple[Any, ...]) -> bool:
        if self.kind in ("is", "any of"):
            return ranked in map(rank, self.operands)
        if self.kind == "starts with":
            return bool(ranked[0] == TEXT and ranked[1].startswith(self.operands[0]))
        start, end = self.operands
        if ranked[0] != rank(end if start is None else start)[0]:
            return False
        is_before_end = end is None or ranked[1] < end or (self.kind == "up to" and ranked[1] == end)
        return (start is None or start < ranked[1] or (self.kind != "after" and start == ranked[1])) and is_before_end


class Selection(NamedTuple):
    """An index, selectors of its leading fields, and further conditions."""

    index: str
    leading: tuple[Selector, ...]
    where: tuple[tuple[str, Selector], ...] = ()
    hash_tag: bytes | None = None
    filter: str | None = None

    @classmethod
    def draw(cls, palette: Palette) -> "Selection":
        dice, names = palette.dice, [*palette.indexes, *palette.indexes, *EXPLICIT_INDEXES]
        index = dice.choice(names)
        leading = (Selector.draw(palette),) if dice.chance(0.6) else ()
        if index == "c" and leading and dice.chance(0.6):
            leading = Selector("is", (dice.choice(("a", "b", 1, 2)),)), *leading
        other = dice.choice(names)
        where = ((other, Selector.draw(palette)),) if other not in (index, "c") and dice.chance(0.3) else ()
        return cls(index, leading, where, dice.maybe(0.15, (b"a", b"b")), filters.maybe_filter(dice))

    def ask(self, method: Callable[..., Any], **options: Any) -> Any:
        values = tuple(each.argument() for each in self.leading)
        where = {name: selector.argument() for name, selector in self.where} or None
        options |= {
            "where": where,
            "hash_tag": self.hash_tag,
            "filter": filters.as_meant(self.filter),
            "missing_ok": True,
        }
        return method(self.index, *(values if len(values) < 2 else [values]), **options)

    def matches(self, model: Model) -> list[tuple[tuple[Any, ...], bytes]]:
        if len(self.leading) > 1 and self.index not in model.definitions:
            raise Refused("QUERY_INVALID")
        leading = [selector.read(model, self.index, place) for place, selector in enumerate(self.leading)]
        where = [(name, selector.read(model, name)) for name, selector in self.where]
        return [
            (entry, key)
            for entry, key in model.index(self.index)
            if all(selector.selects(ranked) for selector, ranked in zip(leading, entry, strict=False))
            and (self.hash_tag is None or b"{%s}" % self.hash_tag in key)
            and filters.matches(self.filter, model.records[key].value)
            and all(
                any(selector.selects(other[0]) for other in model.entries(name, key, model.records[key]))
                for name, selector in where
            )
        ]


@dataclass(frozen=True, repr=False)
class Find(Query):
    weight = 3

    selection: Selection
    paging: Paging
    with_records: bool = True

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Selection.draw(palette), Paging.draw(palette), palette.dice.chance(0.7))

    @property
    def waits_for_expiries(self) -> bool:
        """A record with several entries could expire between their pages."""
        return self.selection.index != "u"

    async def send(self, session: Session) -> Any:
        find = session.client.find
        matches = await self.paging.read(
            lambda **paging: self.selection.ask(find, with_records=self.with_records, **paging)
        )
        values = [match.decoded_index_value for match in matches]
        entries = [tuple(map(rank, value if isinstance(value, tuple) else (value,))) for value in values]
        return [(entry, match.key, match.record) for entry, match in zip(entries, matches, strict=True)]

    def expect(self, model: Model, world: World) -> Any:
        matches = self.selection.matches(model)
        return self.paging.cut([(entry, key, model.get(key) if self.with_records else None) for entry, key in matches])


@dataclass(frozen=True, repr=False)
class CountMatches(QuietQuery):
    selection: Selection

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Selection.draw(palette))

    async def send(self, session: Session) -> Any:
        return await self.selection.ask(session.client.count_matches)

    def expect(self, model: Model, world: World) -> Any:
        return len(self.selection.matches(model))


@dataclass(frozen=True, repr=False)
class CountByValue(QuietQuery):
    """It then looks up the first values one by one, which in a unique index goes through their claims (P19)."""

    weight = 0.5

    selection: Selection

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Selection.draw(palette)._replace(leading=()))

    async def send(self, session: Session) -> Any:
        client = session.client
        counts = [(rank(value), count) for value, count in await self.selection.ask(client.count_by_value)]
        looked_up = []
        async for match in client.find(self.selection.index, limit=LOOKUPS_MAX, with_records=False, missing_ok=True):
            value = match.decoded_index_value
            leading = tuple(Selector("is", (each,)) for each in (value if isinstance(value, tuple) else (value,)))
            found = self.selection._replace(leading=leading).ask(client.find)
            looked_up.append([(each.key, each.record) async for each in found])
        return counts, looked_up

    def expect(self, model: Model, world: World) -> Any:
        matches = self.selection.matches(model)
        looked_up = tuple(
            tuple((key, model.get(key)) for entry, key in matches if entry == value)
            for value, _ in model.index(self.selection.index)[:LOOKUPS_MAX]
        )
        return tuple(sorted(Counter(entry[0] for entry, _ in matches).items())), looked_up


@dataclass(frozen=True, repr=False)
class DeleteMatches(QuietQuery):
    weight = 0.7

    selection: Selection
    key_prefix: bytes = b""
    dry_run: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(Selection.draw(palette), palette.dice.maybe(0.3, PREFIXES) or b"", palette.dice.chance(0.2))

    async def send(self, session: Session) -> Any:
        options = {"key_prefix": self.key_prefix, "dry_run": self.dry_run, "whole_index": not self.selection.leading}
        return await self.selection.ask(session.client.delete_matches, **options)

    def expect(self, model: Model, world: World) -> Any:
        keys = {key for _, key in self.selection.matches(model) if key.startswith(self.key_prefix)}
        for key in () if self.dry_run else keys:
            model.check_writable()
            model.remove(key)
        return len(keys)


@dataclass(frozen=True, repr=False)
class ListIndexes(QuietQuery):
    weight = 0.5

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls()

    async def send(self, session: Session) -> Any:
        sizes = [(name, size.entries) for name, size in (await session.client.index_sizes()).items()]
        declared = await session.client.list_indexes()
        return sizes, sorted(
            (each.name, each.prefix, each.fields, each.unique, each.filter, str(each.state.value)) for each in declared
        )

    def expect(self, model: Model, world: World) -> Any:
        sizes = [(name, len(model.index(name))) for name in sorted((*EXPLICIT_INDEXES, *model.definitions))]
        declared = sorted((name, *definition, "READY") for name, definition in model.definitions.items())
        return tuple(each for each in sizes if each[1]), tuple(declared)


@dataclass(frozen=True, repr=False)
class CreateIndex(QuietQuery):
    """An index whose build fails is dropped, because the manual does not say what it does to writes."""

    seconds_max = 20.0

    name: str
    definition: Definition

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        name = palette.dice.choice(palette.indexes)
        return cls(name, palette.dice.choice(palette.definitions(name)))

    async def send(self, session: Session) -> Any:
        end_index_watches(session, self.name)
        try:
            return str((await session.client.create_index(self.name, **self.definition._asdict())).state.value)
        except ringhold.Conflict as error:
            if error.reason == ringhold.Reason.INDEX_NOT_READY:
                await session.client.drop_index(self.name, wait=True)
            raise

    def expect(self, model: Model, world: World) -> Any:
        forget_index_watches(model, self.name)
        # All prefixes of the definitions have keys in common.
        if self.name not in model.definitions and len(model.definitions) == world.indexes_per_key_max:
            return Refused("CHANGE_REFUSED")
        if model.definitions.setdefault(self.name, self.definition) != self.definition:
            return Refused("CHANGE_REFUSED")
        if not fits_its_indexes(model):
            del model.definitions[self.name]
            return Refused("INDEX_NOT_READY")
        return "READY"


@dataclass(frozen=True, repr=False)
class RebuildIndex(QuietQuery):
    """Unless it `cancels`, a successor that fails stays, and must have no effect on later calls."""

    weight = 0.7
    seconds_max = 20.0

    name: str
    definition: Definition | None
    cancels: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        name = palette.dice.choice(palette.indexes)
        return cls(name, palette.dice.maybe(0.7, palette.definitions(name)), palette.dice.chance(0.5))

    async def send(self, session: Session) -> Any:
        end_index_watches(session, self.name)
        changes = self.definition._asdict() | {"filter": self.definition.filter or {}} if self.definition else {}
        try:
            return str((await session.client.rebuild_index(self.name, **changes)).state.value)
        finally:
            if self.cancels:
                await session.client.cancel_rebuild(self.name)

    def expect(self, model: Model, world: World) -> Any:
        forget_index_watches(model, self.name)
        if (old := model.definitions.get(self.name)) is None:
            return Refused("CHANGE_REFUSED")
        model.definitions[self.name] = self.definition or old
        if not fits_its_indexes(model):
            model.definitions[self.name] = old
            return Refused("INDEX_NOT_READY")
        return "READY"


def fits_its_indexes(model: Model) -> bool:
    return not model.has_duplicates() and all(model.is_indexable(key, it.value) for key, it in model.records.items())


@dataclass(frozen=True, repr=False)
class DropIndex(QuietQuery):
    weight = 0.3
    seconds_max = 20.0

    name: str

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.dice.choice(palette.indexes))

    async def send(self, session: Session) -> Any:
        end_index_watches(session, self.name)
        return await session.client.drop_index(self.name, wait=True)

    def expect(self, model: Model, world: World) -> Any:
        forget_index_watches(model, self.name)
        return model.definitions.pop(self.name, None) is not None


@dataclass(frozen=True, repr=False)
class Watch(QuietQuery):
    """Begins a watch in place of the one with this number."""

    number: int
    key: bytes | None = None
    prefix: bytes | None = None
    index: tuple[str, Any] | None = None
    with_previous: bool = False
    with_present: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        entry = dice.choice([*palette.indexes, *EXPLICIT_INDEXES]), dice.choice(("a", "a", "A", "b", 1))
        selection: dict[str, Any] = dice.choice(
            ({"key": palette.key()}, {"prefix": dice.choice(PREFIXES[:3])}, {"index": entry})
        )
        return cls(dice.randrange(2), **selection, with_previous=dice.chance(0.5), with_present=dice.chance(0.3))

    async def begin(self, session: Session, **options: Any) -> Any:
        if self.number in session.watches:
            session.watches.pop(self.number)[1].close()
        key = () if self.key is None else (self.key,)
        options |= {"prefix": self.prefix, "index": self.index, "with_previous": self.with_previous}
        session.watches[self.number] = self, await session.client.watch(*key, **options)

    async def send(self, session: Session) -> Any:
        await self.begin(session, with_present=self.with_present)
        return await read_changes(session.watches[self.number][1])

    def selects(self, model: Model, key: bytes, record: Stored) -> bool:
        if self.index is not None:
            name, value = self.index
            return any(entry[0] == rank(model.read(name, 0, value)) for entry in model.entries(name, key, record))
        return key == self.key if self.prefix is None else key.startswith(self.prefix)

    def expect(self, model: Model, world: World) -> Any:
        take_changes(model, self.number)
        model.watches[self.number] = self
        present = [record for key, record in sorted(model.records.items()) if self.selects(model, key, record)]
        return tuple(
            (each.version.key, ("set", each.version, shown(each), None)) for each in present if self.with_present
        )


@dataclass(frozen=True, repr=False)
class ReadWatches(QuietQuery):
    """Reads all changes that the watches have. With `resumes`, each is first replaced by one from its token."""

    weight = 1.5

    resumes: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.dice.chance(0.3))

    async def send(self, session: Session) -> Any:
        if self.resumes:
            for call, watch in list(session.watches.values()):
                await call.begin(session, token=watch.token)
        return await asyncio.gather(*(read_changes(session.watches[number][1]) for number in sorted(session.watches)))

    def expect(self, model: Model, world: World) -> Any:
        return tuple(take_changes(model, number) for number in sorted(model.watches))


async def read_changes(watch: Any) -> list[Any]:
    """Sorted by key, because only the changes of one key have an order. Their TTLs are left out."""
    changes = []
    while change := await watch.poll(WATCH_DELAY_S):
        records = [record and plain(record)[:-1] for record in (change.record, change.previous)]
        changes.append((change.key, (str(change.kind), change.version, *records)))
    return sorted(changes, key=lambda each: each[0])


def take_changes(model: Model, number: int) -> tuple[Any, ...]:
    keys = sorted(key for watch, key in model.unread if watch == number)
    return tuple((key, change) for key in keys for change in model.unread.pop((number, key)))


def end_index_watches(session: Session, name: str) -> None:
    """A change of the definition would end them, at a time that the model does not know."""
    for number, (call, watch) in list(session.watches.items()):
        if call.index and call.index[0] == name:
            watch.close()
            del session.watches[number]


def forget_index_watches(model: Model, name: str) -> None:
    for number, watch in list(model.watches.items()):
        if watch.index and watch.index[0] == name:
            take_changes(model, number)
            del model.watches[number]


QUERY_CALLS = (
    *(Scan, Count, DeleteRange, Usage),
    *(Find, CountMatches, CountByValue, DeleteMatches),
    *(ListIndexes, CreateIndex, RebuildIndex, DropIndex),
    *(Watch, ReadWatches),
)
