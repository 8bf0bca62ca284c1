"""The drawn calls of collection_calls.py, and those that only a view has, through a view with `Codec.json(Model)`."""

import operator
import warnings
from collections import Counter
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID

from model.collection_calls import Trial, matches, plain, values_of
from pydantic import TypeAdapter

from ringhold import (
    AnyOf,
    Between,
    Codec,
    CompareField,
    Conflict,
    Delete,
    Get,
    Index,
    InvalidRequest,
    ModelMismatch,
    Patch,
    RingholdWarning,
)
from ringhold.api.client._collections.schema.descriptors import descriptor_of
from ringhold.api.client._collections.schema.models import model_fields

SIGNS = {"<": operator.lt, ">=": operator.ge, "==": operator.eq, "!=": operator.ne}


class ViewTrial(Trial):
    """A field is named as it is stored, or as in Python. The indexes are the view's, or plain ones of the client."""

    KEY_TYPES = (bytes,)
    has_plain_indexes = False

    def _opened(self) -> Any:
        return self.client.namespace(f"{self.seed}/").with_codec(Codec.json(self.model))

    def _calls_without_indexes(self) -> list[Any]:
        return [*super()._calls_without_indexes(), self.compare, self.in_transaction]

    async def run(self, rounds: int) -> None:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".*which is slow", RingholdWarning)
            warnings.filterwarnings("ignore", ".*got no entries", RingholdWarning)  # each drawn value may be None
            await super().run(rounds)

    def _calls_with_indexes(self) -> list[Any]:
        return [*super()._calls_with_indexes(), self.lookup, self.lookup, self.by_index]

    def _is_by_rule(self, error: Exception) -> bool:
        """A view refuses `$exists` for a default, and a call that a plain index could answer wrongly."""
        if isinstance(error, InvalidRequest):
            if "misreads" in str(error) and all(
                self.stored[key] == self.records.codec.encode(it) for key, it in self.objects.items()
            ):
                return False  # the model has written all records
            return self.has_plain_indexes and error.reason == "INDEX_NEEDED"
        return "the stored field or its value" in str(error)

    def _named(self, path: str) -> str:
        first, dot, rest = path.partition(".")
        return self.dice.choice([first, model_fields(self.model)[first].stored_name]) + dot + rest

    def _spelled(self, wanted: dict[str, Any]) -> dict[str, Any]:
        return {
            name if name[0] == "$" else self._named(name): list(map(self._spelled, it)) if name[0] == "$" else it
            for name, it in wanted.items()
        }

    def _result(self, value: Any) -> Any:
        """A view's aggregate has the types of the client's."""
        value = plain(value)
        if isinstance(value, str) and value.startswith("P"):  # a duration has several spellings
            return TypeAdapter(timedelta).validate_python(value)
        return Decimal(str(value)) if type(value) is float else str(value) if type(value) in (date, UUID) else value

    async def _create_indexes(self) -> bool:
        """An index may miss a value that only the model's code gives (P21), so such records are first rewritten."""
        self.indexed = path = self.dice.choice([each for each in self.leaves if not any(map(str.isdigit, each))])
        self.ordered = path if path in self.single else None
        self.model.__indexes__ = [Index("one", path)]
        try:
            missed = {each.key for each in await self.client.collection(self.model, prefix=self.records.prefix).check()}
        except ModelMismatch:
            missed = set(self.objects)
        del self.model.__indexes__
        self.stored |= {key: self.records.codec.encode(self.objects[key]) for key in missed}
        await self._store()
        owner = self.dice.choice([self.records, self.records.with_codec("json"), self.records.with_codec("json")])
        self.has_plain_indexes = owner is not self.records
        first, dot, rest = path.partition(".")
        group, stored = (model_fields(self.model)[each].stored_name for each in ("group", first))
        try:
            for name, fields in {"group": [group], "both": [group, stored + dot + rest]}.items():
                await owner.create_index(name, fields=fields)
            await owner.create_index("one", fields=[stored + dot + rest])
        except ValueError, Conflict, InvalidRequest:
            return False
        return True

    def _selection(self) -> tuple[Any, dict[str, Any]] | None:
        """A value, two values or a range of the indexed field as the model writes them, and the same as a filter."""
        field = descriptor_of(self.model, self.indexed)
        operands = [each for each in self.leaves[self.indexed] if each is not None]
        if field.is_written_by_code or any(isinstance(each, timedelta) for each in operands):
            return None  # a lookup takes the values of the index, which are then not those of the objects
        one, other = self.dice.choices(operands, k=2)
        first, second = (str(it) if isinstance(it, Decimal) else field.written(plain(it)) for it in (one, other))
        first, second = (float(it) if isinstance(it, Decimal) else it for it in (first, second))
        choices = [(first, {"$eq": one}), (AnyOf(first, second), {"$in": [one, other]})]
        choices += [] if isinstance(one, bool) else [(Between(first), {"$gte": one})]
        selection, operators = self.dice.choice(choices)
        return selection, {self.indexed: operators}

    def _matching(self, condition: dict[str, Any], keys: list[bytes]) -> list[bytes] | None:
        with suppress(TypeError):  # Python has no answer
            return [key for key in keys if matches(condition, self.objects[key])]
        return None

    async def lookup(self, wanted: Any, keys: list[bytes]) -> Any:
        """Selects by the first field of an index, by a later one, or by `where`."""
        if self.dice.random() < 0.6:
            wanted, keys = None, list(self.objects)
        if not (drawn := self._selection()) or (keys := self._matching(drawn[1], keys)) is None:
            return None, None
        ways = [("one", drawn[0], None), ("both", ("g", drawn[0]), None), ("group", "g", {"one": drawn[0]})]
        self.asked = name, value, where = self.dice.choice(ways)
        options = {"filter": wanted, "where": where}
        found = [each.key async for each in self.records.find(name, value, page_size=3, **options)]
        counts = [await self.records.count_matches(name, value, **options)]
        by_value = [count for _, count in await self.records.count_by_value(name, value, **options)]
        expected = [len(keys) if self.ordered else len(found)]  # a list may have several entries
        if self.ordered and not where:
            groups = Counter(plain(values_of(self.objects[key], self.indexed)[0]) for key in keys)
            counts, expected = [*counts, *sorted(by_value)], [*expected, *sorted(groups.values())]
        deleted, meant = await self._changed_by(partial(self.records.delete_matches, name, value, **options), keys)
        return (sorted(set(found)), counts, deleted), (keys, expected, meant)

    async def by_index(self, _wanted: Any, _keys: list[bytes]) -> Any:
        """A query that may not scan unless its index misreads a record."""
        if not (drawn := self._selection()) or (keys := self._matching(drawn[1], list(self.objects))) is None:
            return None, None
        self.asked = drawn[1]
        query = self.records.query(self._spelled(drawn[1]), page_size=3)
        return (sorted([each.key async for each in query]), await query.count()), (keys, len(keys))

    async def in_transaction(self, wanted: Any, keys: list[bytes]) -> Any:
        async def read(txn: Any) -> list[bytes]:
            return sorted([each.key async for each in txn.query(wanted, allow_scan=True)])

        return await self.records.transaction(read), keys

    async def compare(self, _wanted: Any, _keys: list[bytes]) -> Any:
        path = self.dice.choice([*self.single, "group"])
        key, value = self.dice.choice(list(self.objects.items()))
        operand = self.dice.choice([each for each in self.leaves.get(path, "gh") if each is not None])
        shown, sign = plain(values_of(value, path)[0]), self.dice.choice(list(SIGNS)[2 * isinstance(operand, bool) :])
        self.asked = key, path, sign, operand
        if not isinstance(plain(operand), int | float | Decimal | str | date | UUID):
            return None, None
        transaction = self.records.transact().when(CompareField(key, self._named(path), sign, plain(operand)))
        if len(path) % 2:  # an `otherwise` that writes makes the client judge a doubtful field before it commits
            transaction.otherwise(Delete(b"no such record"))
        found = (await transaction.then(Get(key)).commit()).succeeded
        is_alike = shown is not None and isinstance(shown, str) == isinstance(plain(operand), str)
        if isinstance(shown, datetime) and (shown.tzinfo is None) != (operand.tzinfo is None):
            is_alike = False  # a comparison holds only for a field of the operand's type
        return found, is_alike and SIGNS[sign](shown, plain(operand))

    async def edit(self, _wanted: Any, _keys: list[bytes]) -> Any:
        name, shape = self.dice.choice(list(self.shapes.items()))
        key, before = self.dice.choice(list(self.objects.items()))
        kind, operand, expected = self.dice.choice(self._edits(shape, old := getattr(before, name)))
        if isinstance(operand, dict) and kind == "changes":
            operand = operand | {"b": None}
            expected = {key: each for key, each in (old | operand).items() if each is not None}
        arguments = {"merge" if kind == "changes" else kind: {self._named(name): operand}}
        way = self.dice.choice(["patch", "patch", "batch", "transaction"])
        self.asked = key, way, arguments
        if way == "batch":
            (result,) = await self.records.batch([Patch(key, **arguments)], raise_on_error=False)
            if isinstance(result, Exception):
                raise result
        elif way == "patch":
            await self.records.patch(key, **arguments)
        else:
            await self.records.transaction(lambda txn: txn.patch(key, arguments.pop("merge", None), **arguments))
        after = await self.records.get(key)
        await self._store()
        others = [each for each in ("group", *self.shapes) if each != name]
        return [getattr(after.value, it) for it in (name, *others)], [expected, *(getattr(before, it) for it in others)]
