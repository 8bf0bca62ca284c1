"""The operations on one record, and the batches and transactions that consist of them. These calls may overlap."""

import re
from abc import abstractmethod
from dataclasses import KW_ONLY, dataclass, fields, replace
from decimal import Decimal
from typing import Any, ClassVar, Self

import ringhold

from . import filters
from .calls import CANCELLED, NO_VERSION, Call, Failure, Part, Session
from .edits import EDITS, edited
from .reference import (
    MISSING,
    RELATIONS,
    Model,
    Refused,
    document_of,
    encoded,
    field_at,
    incremented,
    merged,
    names_in,
    relates,
)
from .worlds import INDEX_VALUES, LONG_TTLS_S, SHORT_TTLS_S, Palette, World

CONDITIONS = ('{"u": "a"}', '{"u": {"$ne": "a"}}', '{"t": {"$in": ["a", "b"]}}', '{"n": {"$exists": true}}', "{}")
TOO_MANY_PATCHES = Failure("PATCHES_TOO_LARGE")


@dataclass(frozen=True, repr=False)
class Get(Call):
    key: bytes

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.key())

    def operation(self) -> ringhold.Get:
        return ringhold.Get(self.key)

    async def send(self, session: Session) -> Any:
        return await session.client.get(self.key)

    def expect(self, model: Model, world: World) -> Any:
        if self.key not in model.records:
            raise Refused("KEY_NOT_FOUND")
        return model.get(self.key)


@dataclass(frozen=True, repr=False)
class Mutation(Call):
    """The client's class has the same name, and its method that name in lower case."""

    key: bytes
    _: KW_ONLY
    condition: str | None = None
    """One of "absent", "present", "version" for the last one that the program has read, or "old version"."""
    if_version: int | None = None
    """Its number, which `bound` fills in when the call is made."""

    @abstractmethod
    def change(self, model: Model) -> Any:
        """The effect if the condition is met."""

    def arguments(self) -> dict[str, Any]:
        arguments = {each.name: getattr(self, each.name) for each in fields(self)}
        if (condition := arguments.pop("condition")) in ("absent", "present"):
            arguments[f"if_{condition}"] = True
        return arguments

    def operation(self) -> Any:
        return getattr(ringhold, type(self).__name__)(**self.arguments())

    async def send(self, session: Session, **options: Any) -> Any:
        return await getattr(session.client, type(self).__name__.lower())(**self.arguments(), **options)

    def check_limits(self, model: Model) -> None:
        """Raises Refused if the request is invalid, whatever is stored."""

    def expect(self, model: Model, world: World) -> Any:
        self.check_limits(model)
        model.check_writable()
        record = model.records.get(self.key)
        if self.if_version is not None:
            is_met = model.has_version(self.key, self.if_version)
        else:
            is_met = self.condition != ("absent" if record else "present")
        if is_met:
            return self.change(model)
        reasons = ["CONDITION_NOT_MET"]
        try:
            self.change(model.copy())
        except Refused as refused:  # the manual does not say which of two errors wins
            reasons += refused.args
        raise Refused(*reasons, current_version=record.version if record else 0)


@dataclass(frozen=True, repr=False)
class Set(Mutation):
    weight = 4

    value: bytes
    indexes: tuple[tuple[str, Any], ...] = ()
    ttl: float | None = None
    keep_ttl: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        arguments = palette.key(), palette.value(), palette.explicit(), palette.ttl(), palette.dice.chance(0.15)
        return cls(*arguments, condition=palette.condition("absent", "present"))

    def arguments(self) -> dict[str, Any]:
        indexes = {name: [value for other, value in self.indexes if other == name] for name, _ in self.indexes}
        return super().arguments() | {"indexes": indexes}

    def check_limits(self, model: Model) -> None:
        if len(self.value) > model.value_bytes_max:
            raise Refused("VALUE_TOO_LARGE")

    def change(self, model: Model) -> Any:
        old = model.records.get(self.key)
        expiry = old.expiry if old and self.keep_ttl else model.expiry_after(self.ttl)
        return model.put(self.key, self.value, self.indexes, expiry)


@dataclass(frozen=True, repr=False)
class Delete(Mutation):
    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.key(), condition=palette.condition("present"))

    def change(self, model: Model) -> Any:
        return model.remove(self.key)


@dataclass(frozen=True, repr=False)
class Increment(Mutation):
    weight = 0.5

    by: int
    ttl: float | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        by = palette.dice.choice((1, 1, -3, 0, -(2**63)))
        return cls(palette.key(), by, palette.ttl(), condition=palette.condition("absent", "present"))

    def change(self, model: Model) -> Any:
        number = incremented(model.records[self.key].value if self.key in model.records else b"0", self.by)
        model.change_value(self.key, b"%d" % number, self.ttl)
        return number


@dataclass(frozen=True, repr=False)
class Touch(Mutation):
    weight = 0.5

    ttl: float | None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.key(), palette.dice.maybe(0.7, SHORT_TTLS_S + LONG_TTLS_S), condition=palette.condition())

    def change(self, model: Model) -> Any:
        if self.key not in model.records:
            raise Refused("KEY_NOT_FOUND")
        return model.touch(self.key, self.ttl)


@dataclass(frozen=True, repr=False)
class Patch(Mutation):
    weight = 3

    merge: bytes | None
    add: tuple[tuple[str, float], ...] = ()
    upsert: bool = False
    ttl: float | None = None
    edits: tuple[tuple[str, str, Any], ...] = ()
    keep_ttl: bool = True
    if_matches: str | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        merge = dict(list(palette.document(0.5).items())[:2])
        add = (
            ((dice.choice(("n", "m", "m", "o.x")), dice.choice((1, -1, 0.5))),) if not merge or dice.chance(0.2) else ()
        )
        upsert = dice.chance(0.6)
        arguments = palette.key(), encoded(merge) if merge else None, add, upsert, palette.ttl() if upsert else None
        patch = cls(*arguments, condition=palette.condition("absent", "present"))
        if dice.chance(0.15):
            patch = replace(patch, ttl=palette.ttl(), keep_ttl=False)
        if palette.has_any_edits and dice.chance(0.4):
            patch = replace(patch, merge=patch.merge if dice.chance(0.3) else None, add=(), edits=(dice.choice(EDITS),))
        if palette.has_any_edits and not upsert and patch.condition is None and dice.chance(0.5):
            patch = replace(patch, if_matches=dice.choice(CONDITIONS))
        return patch

    def arguments(self) -> dict[str, Any]:
        arguments = super().arguments() | {"add": dict(self.add)}
        del arguments["edits"]
        return arguments | {name: {path: operand} for name, path, operand in self.edits}

    def check_limits(self, model: Model) -> None:
        if len(self.merge or b"") > model.value_bytes_max:
            raise Refused("VALUE_TOO_LARGE")

    def change(self, model: Model) -> Any:
        if self.key not in model.records and not self.upsert:
            raise Refused("KEY_NOT_FOUND")
        if self.if_matches and not filters.matches(self.if_matches, model.records[self.key].value):
            raise Refused("CONDITION_NOT_MET")
        document = document_of(model.records[self.key].value) if self.key in model.records else {}
        if document is None:
            raise Refused("RECORD_NOT_PATCHABLE")
        document = merged(document, document_of(self.merge or b"{}"))
        for name, path, operand in (*(("add", *each) for each in self.add), *self.edits):
            document = edited(document, name, names_in(path), operand)
        if len(encoded(document)) > model.value_bytes_max:
            raise Refused("RECORD_NOT_PATCHABLE")
        if self.keep_ttl or self.key not in model.records:
            return model.change_value(self.key, encoded(document), self.ttl)
        return model.put(self.key, encoded(document), model.records[self.key].explicit, model.expiry_after(self.ttl))


MUTATIONS = (Set, Delete, Increment, Touch, Patch)
OPERATIONS = (Get, *MUTATIONS)
"""What batches and transactions consist of."""


@dataclass(frozen=True, repr=False)
class Returning(Call):
    """A mutation that returns the record before it, or a patch that returns the record after it."""

    mutation: Mutation

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.one_of((Set, Delete, Increment, Patch)))

    async def send(self, session: Session) -> Any:
        option = "return_record" if isinstance(self.mutation, Patch) else "return_previous"
        return await self.mutation.send(session, **{option: True})

    def expect(self, model: Model, world: World) -> Any:
        previous = model.get(self.mutation.key)
        result = self.mutation.expect(model, world)
        return model.get(self.mutation.key) if isinstance(self.mutation, Patch) else (result, previous)


@dataclass(frozen=True, repr=False)
class Batch(Call):
    weight = 4

    operations: tuple[Get | Mutation, ...]

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        length = palette.dice.choice((2, 3, 5, 8, 12, 18))
        some = replace(palette, keys=palette.dice.few(palette.keys, 1, 3)) if length > 5 else palette
        return cls(tuple(some.one_of(OPERATIONS if number < 5 else MUTATIONS) for number in range(length)))

    async def send(self, session: Session) -> Any:
        failures: Any = {}
        try:
            results = await session.client.batch([each.operation() for each in self.operations])
        except ringhold.BatchFailed as failure:
            results, failures = failure.results, failure.errors
        errors = {at: each for at, each in enumerate(results) if isinstance(each, Exception)}
        missing = [at for at in errors if isinstance(self.operations[at], Get) and isinstance(errors[at], KeyError)]
        assert failures == {at: each for at, each in errors.items() if at not in missing}
        return results

    def expect(self, model: Model, world: World) -> Any:
        """Only for a batch that has failed as a whole."""
        if len(self.operations) > world.limits.get("batch_operations_max", 1_000):
            raise Refused("BATCH_TOO_LARGE")
        return "a result for each operation"

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        """Only the writes of one key have an order."""
        if isinstance(result, Failure) or len(self.operations) > world.limits.get("batch_operations_max", 1_000):
            return super().parts(result, world)
        results = [CANCELLED] * len(self.operations) if result == CANCELLED else result
        sequences: dict[bytes | int, list[Part]] = {}
        for position, (operation, its) in enumerate(zip(self.operations, results, strict=True)):
            if its == TOO_MANY_PATCHES and isinstance(operation, Patch) and world.has_small_patch_budget:
                continue
            # After an attempt without an answer, the limit of one node does not prove that no other took the write.
            if its == Failure("IN_DOUBT") and world.has_slow_disks and value_bytes(operation) > world.value_bytes_max:
                continue
            sequence = sequences.setdefault(position if isinstance(operation, Get) else operation.key, [])
            sequence += operation.parts(its, world)[0]
        return list(sequences.values())


@dataclass(frozen=True, repr=False)
class SetMany(Batch):
    """A batch of plain Sets with one TTL, which raises if any of them fails."""

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        ttl = palette.ttl()
        some = replace(palette, keys=palette.dice.few(palette.keys, 1, 3))
        return cls(tuple(Set(some.key(), some.value(), ttl=ttl) for _ in range(palette.dice.choice((1, 3, 5, 12)))))

    async def send(self, session: Session) -> Any:
        sets: Any = self.operations
        named: Any = {}
        try:
            results = await session.client.set_many(((each.key, each.value) for each in sets), ttl=sets[0].ttl)
        except ringhold.BatchFailed as failure:
            results, named = failure.results, failure.errors_by_key
        failed = {each.key: its for each, its in zip(sets, results, strict=True) if isinstance(its, Exception)}
        assert named == failed
        return results


@dataclass(frozen=True, repr=False)
class GetMany(Call):
    keys: tuple[bytes, ...]
    consistent: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(tuple(palette.key() for _ in range(palette.dice.randint(2, 4))), palette.dice.chance(0.8))

    async def send(self, session: Session) -> Any:
        return await session.client.get_many(self.keys, atomic=self.consistent)

    def expect(self, model: Model, world: World) -> Any:
        return tuple(map(model.get, self.keys))

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        if self.consistent or result == CANCELLED or isinstance(result, Failure):
            return super().parts(result, world)
        return [[Part(lambda model, key=key: model.get(key), its)] for key, its in zip(self.keys, result, strict=True)]


@dataclass(frozen=True)
class Compare:
    weight: ClassVar = 2

    key: bytes
    condition: str | bytes
    """As in a mutation, or the value."""
    if_version: int | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        conditions = "present", "present", "absent", "version", "version", "old version", palette.value()[:100]
        return cls(palette.key(), palette.dice.choice(conditions))

    def comparison(self) -> Any:
        if isinstance(self.condition, bytes):
            return ringhold.Compare(self.key, value=self.condition)
        if self.if_version is not None:
            return ringhold.Compare(self.key, version=self.if_version)
        return ringhold.Compare(self.key, exists=self.condition == "present")

    def holds(self, model: Model) -> bool:
        if isinstance(self.condition, bytes):
            return self.key in model.records and model.records[self.key].value == self.condition
        if self.if_version is not None:
            return model.has_version(self.key, self.if_version)
        return (self.key in model.records) == (self.condition == "present")


@dataclass(frozen=True)
class CompareNumber:
    weight: ClassVar = 0.5

    key: bytes
    relation: Any
    operand: float

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.key(), palette.dice.choice(list(RELATIONS)), palette.dice.choice((0, 1, 1.5, 2**63 - 2)))

    def comparison(self) -> Any:
        return ringhold.CompareNumber(self.key, self.relation, self.operand)

    def holds(self, model: Model) -> bool:
        value = model.records[self.key].value if self.key in model.records else b""
        if not re.fullmatch(rb"-?\d+(\.\d+)?", value):
            return False
        return relates(float(value) if b"." in value else int(value), self.relation, self.operand)


@dataclass(frozen=True)
class CompareField:
    weight: ClassVar = 1

    key: bytes
    path: str
    relation: Any
    operand: Any

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        operand = dice.choice((*INDEX_VALUES, None, Decimal(2), Decimal("1.5")))
        relation = dice.choice(["==", "!="] if isinstance(operand, bool | None) else list(RELATIONS))
        return cls(palette.key(), dice.choice(("u", "t.0", "n", "t", "o.x")), relation, operand)

    def comparison(self) -> Any:
        return ringhold.CompareField(self.key, self.path, self.relation, self.operand)

    def holds(self, model: Model) -> bool:
        found = field_at(model.records[self.key].value, self.path) if self.key in model.records else MISSING
        return relates(found, self.relation, self.operand)


COMPARISONS = (Compare, CompareNumber, CompareField)


@dataclass(frozen=True, repr=False)
class Transact(Call):
    weight = 5

    when: tuple[Any, ...]
    then: tuple[Get | Mutation, ...]
    otherwise: tuple[Get | Mutation, ...] = ()

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        def some(kinds: Any, *lengths: int) -> tuple[Any, ...]:
            return tuple(palette.one_of(kinds) for _ in range(palette.dice.choice(lengths)))

        when = some(COMPARISONS, 0, 1, 1, 2)
        return cls(when, some(OPERATIONS, 1, 2, 3, 4), some(OPERATIONS, 0, 2, 3) if when else ())

    @property
    def key(self) -> bytes:
        """That of the first mutation. Its partition stores the outcome, as kv.proto says of `TransactRequest`."""
        key: bytes = next(each.key for each in self.then + self.otherwise if isinstance(each, Mutation))
        return key

    async def send(self, session: Session, **options: Any) -> Any:
        transaction = session.client.transact().when(*(each.comparison() for each in self.when))
        transaction.then(*(each.operation() for each in self.then))
        transaction.otherwise(*(each.operation() for each in self.otherwise))
        return await transaction.commit(**options)

    def expect(self, model: Model, world: World) -> Any:
        writes = sum(isinstance(each, Mutation) for each in self.then + self.otherwise)
        if not self.when + self.then + self.otherwise or writes > world.constants.get("TRANSACTION_WRITES_MAX", 250):
            raise Refused("TRANSACTION_INVALID")
        for operation in self.then + self.otherwise:
            if isinstance(operation, Mutation):
                operation.check_limits(model)
        if any(isinstance(each, Mutation) for each in self.then + self.otherwise):
            model.check_writable()
        succeeded = all(each.holds(model) for each in self.when)
        branch = self.then if succeeded else self.otherwise
        return succeeded, tuple(
            model.get(each.key) if isinstance(each, Get) else each.expect(model, world) for each in branch
        )

    @property
    def parses_json(self) -> bool:
        return any(isinstance(each, Patch | CompareField) for each in self.when + self.then + self.otherwise)

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        """The model does not count the work of patches. A small budget may refuse them, and then nothing changes."""
        if result == TOO_MANY_PATCHES and self.parses_json and world.has_small_patch_budget:
            return []
        return super().parts(result, world)


@dataclass(frozen=True, repr=False)
class Swap(Call):
    """A transaction by a function, which exchanges the values of two keys."""

    seconds_max = 5.0  # it pauses after conflicts

    first: bytes
    second: bytes

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(*palette.dice.sample(palette.keys, 2))

    async def send(self, session: Session) -> Any:
        async def swap(transaction: Any) -> list[bytes | None]:
            values = [each and each.value for each in await transaction.get_many([self.first, self.second])]
            for key, value in zip((self.second, self.first), values, strict=True):
                if value is None:
                    transaction.delete(key)
                else:
                    transaction.set(key, value, keep_ttl=True)
            return values

        return await session.client.transaction(swap)

    def expect(self, model: Model, world: World) -> Any:
        values = tuple(model.records[key].value if key in model.records else None for key in (self.first, self.second))
        for key, value in zip((self.second, self.first), values, strict=True):
            (Delete(key) if value is None else Set(key, value, keep_ttl=True)).expect(model, world)
        return values


@dataclass(frozen=True, repr=False)
class PatchInFunction(Call):
    """A transaction by a function, whose patch the client applies to what it has read."""

    seconds_max = 5.0  # it pauses after conflicts

    patch: Patch

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(replace(Patch.draw(palette), condition=None, if_matches=None))

    async def send(self, session: Session) -> Any:
        options = self.patch.arguments()
        key, merge, *_ = map(options.pop, ("key", "merge", "if_version", "if_matches"))
        return await session.client.transaction(lambda transaction: transaction.patch(key, merge, **options))

    def expect(self, model: Model, world: World) -> Any:
        try:
            self.patch.change(model.copy())
        except Refused as refused:  # the nodes get a Set, which may be too large, and may meet a frozen cluster first
            too_large = ["VALUE_TOO_LARGE"] * ("RECORD_NOT_PATCHABLE" in refused.args)
            raise Refused(*refused.args, *too_large, *["READ_ONLY"] * model.is_read_only) from None
        model.check_writable()
        self.patch.change(model)


@dataclass(frozen=True, repr=False)
class Update(Call):
    """`update` with a function that counts a number up to 9, and replaces anything else by `value`."""

    weight = 0.5
    seconds_max = 5.0  # it pauses after conflicts

    key: bytes
    value: bytes
    ttl: float | None = None

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        return cls(palette.key(), palette.value(), palette.ttl())

    def _function(self, old: bytes) -> bytes:
        return b"%d" % (int(old) + 1) if re.fullmatch(rb"[0-8]", old) else self.value

    async def send(self, session: Session) -> Any:
        return await session.client.update(self.key, self._function, default=b"", ttl=self.ttl)

    def expect(self, model: Model, world: World) -> Any:
        value = self._function(model.records[self.key].value if self.key in model.records else b"")
        Set(self.key, value).check_limits(model)
        model.check_writable()
        model.change_value(self.key, value, self.ttl)
        return value


@dataclass(frozen=True, repr=False)
class Identified(Call):
    """A write with a request id of the program. Later calls repeat it, or use its id for another write."""

    weight = 2

    request_id: bytes
    request: Any

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        if palette.requests and palette.dice.chance(0.5):
            return cls(*palette.dice.choice(palette.requests[-3:]))
        while not is_repeatable(request := palette.one_of((*MUTATIONS, Transact))):
            pass
        # An id belongs to one key, because only the partition of that key knows it.
        palette.requests.append((b"%s#%d" % (request.key, palette.dice.randrange(4)), request))
        return cls(*palette.requests[-1])

    async def send(self, session: Session) -> Any:
        return await self.request.send(session, request_id=self.request_id, anchor=session.anchors[self.request.key])

    def expect(self, model: Model, world: World) -> Any:
        if self.request_id not in model.outcomes:
            result = self.request.answer(model, world)
            if not is_invalid(result):
                model.outcomes[self.request_id] = self.request, result
            return result
        if is_invalid(result := self.request.answer(model.copy(), world)):
            return result
        request, result = model.outcomes[self.request_id]
        if request is None:
            raise Refused("REQUEST_ABORTED")
        if repr(request) != repr(self.request):
            raise Refused("REQUEST_ID_REUSED")
        return result


def value_bytes(operation: Any) -> int:
    if isinstance(operation, Patch):
        return len(operation.merge or b"")
    return len(operation.value) if isinstance(operation, Set) else 0


def is_invalid(result: Any) -> bool:
    """Such a request never reaches a log, so its id stays free."""
    return isinstance(result, Refused) and result.args[0] in ("VALUE_TOO_LARGE", "TRANSACTION_INVALID")


def is_repeatable(request: Any) -> bool:
    """Whether the request is the same whenever it is sent, and the model knows the outcome that it stores."""
    if isinstance(request, Transact) and (request.parses_json or all(isinstance(each, Get) for each in request.then)):
        return False
    return "version" not in repr(request).replace("if_version", "")


@dataclass(frozen=True, repr=False)
class Resolve(Call):
    """Of the request id of `Identified`."""

    weight = 0.3

    request_id: bytes
    key: bytes

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        identified = Identified.draw(palette)
        return cls(identified.request_id, identified.request.key)

    async def send(self, session: Session) -> Any:
        anchor = session.anchors[self.key]
        resolution = await session.client.resolve(request_id=self.request_id, anchor=anchor, key=self.key)
        return resolution.outcome.value, any(each.error for each in resolution.results)

    def expect(self, model: Model, world: World) -> Any:
        request, result = model.outcomes.setdefault(self.request_id, (None, None))
        if request is None or (isinstance(result, Refused) and "READ_ONLY" in result.args):
            return "aborted", False
        return "applied", isinstance(result, Refused)


RECORD_CALLS = (*OPERATIONS, Returning, Batch, GetMany, Transact, Swap, Update, Identified, Resolve)


def bound(value: Any, session: Session) -> Any:
    """A call with the numbers of the versions that its conditions name."""
    if isinstance(value, tuple):
        return tuple(bound(each, session) for each in value)
    if isinstance(value, Mutation | Compare) and value.condition in ("version", "old version"):
        seen = [NO_VERSION, NO_VERSION, *session.versions.get(value.key, ())]
        return replace(value, if_version=seen[-1 if value.condition == "version" else -2])
    if isinstance(value, Batch | Transact | Returning):
        return replace(value, **{each.name: bound(getattr(value, each.name), session) for each in fields(value)})
    return value
