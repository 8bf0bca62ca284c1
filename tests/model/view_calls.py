"""The drawn calls of collection_calls.py, and those that only a view has, through a view with `Codec.json(Model)`."""

import operator
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from model.collection_calls import Trial, plain, values_of
from pydantic import TypeAdapter

from ringhold import Codec, CompareField, Conflict, Get, InvalidRequest, Patch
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

    def _is_by_rule(self, error: Exception) -> bool:
        """A view refuses `$exists` for a default, and a query that a plain index could answer wrongly."""
        if isinstance(error, InvalidRequest):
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
        """An index may miss a value that only the model's code gives, so the records are first rewritten."""
        path = self.dice.choice([each for each in self.leaves if not any(map(str.isdigit, each))])
        self.ordered = path if path in self.single else None
        self.stored = {key: self.records.codec.encode(value) for key, value in self.objects.items()}
        await self._store()
        owner = self.dice.choice([self.records, self.records.with_codec("json")])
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
