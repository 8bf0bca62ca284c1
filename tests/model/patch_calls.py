"""The patches and the delete of a query in the model test."""

import json
from dataclasses import dataclass
from typing import Any, Self

from ringhold import RingholdError

from . import filters
from .calls import Failure, Part, Session
from .edits import EDITS
from .query_calls import QuietQuery
from .record_calls import Patch
from .reference import Model, Refused
from .worlds import PREFIXES, Palette, World

BY_INDEXES = ({"n": {"$gte": 1}}, {"u": "a"}, {"u": {"$prefix": "a"}}, {"t": {"$in": ["a", "b"]}}, {})
MOVING = (("add", "n", 1), ("maximum", "u", "b"))
"""They move records forward in the indexes that those filters use."""


@dataclass(frozen=True, repr=False)
class PatchMatches(QuietQuery):
    seconds_max = 5.0

    filter: str
    edit: tuple[str, str, Any]
    prefix: bytes = b""
    dry_run: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        dice = palette.dice
        wanted = json.dumps(dice.choice(BY_INDEXES) if dice.chance(0.7) else filters.draw_filter(dice))
        edit = dice.choice(EDITS if palette.has_any_edits and dice.chance(0.5) else MOVING)
        return cls(wanted, edit, dice.maybe(0.6, PREFIXES) or b"", dice.chance(0.1))

    async def send(self, session: Session) -> Any:
        name, path, operand = self.edit
        refused: dict[bytes, Any] = {}
        query = session.client.query(filters.as_meant(self.filter), prefix=self.prefix, allow_scan=True)
        count = await query.patch(on_refused=refused.__setitem__, dry_run=self.dry_run, **{name: {path: operand}})
        return count, sorted((key, error.reason) for key, error in refused.items())

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        """The manual does not say which of two records gets a unique value, so the model is told which did not."""
        refused = () if isinstance(result, Failure) else result[1]
        losers = {key for key, reason in refused if reason == "DUPLICATE_VALUE"}
        return [[Part(lambda model: self._patch(model, world, losers), result)]]

    def expect(self, model: Model, world: World) -> Any:
        return self._patch(model, world, set())

    def _patch(self, model: Model, world: World, losers: set[bytes]) -> Any:
        records = model.records.items()
        keys = sorted(
            key for key, it in records if key.startswith(self.prefix) and filters.matches(self.filter, it.value)
        )
        if self.dry_run:
            return len(keys), ()
        if keys and model.is_read_only:
            return Refused("READ_ONLY", "PARTLY_PATCHED")
        before, refused = model.copy(), {}
        for key in (each for each in keys if each not in losers):
            try:
                Patch(key, None, edits=(self.edit,)).change(model)
            except Refused as error:
                refused[key] = error.args[0]
        for key in losers.intersection(keys):
            # It has met the value that another record had before its patch, or after it.
            answers = [Patch(key, None, edits=(self.edit,)).answer(each.copy(), world) for each in (before, model)]
            refused[key] = next((each.args[0] for each in answers if isinstance(each, Refused)), "no reason")
        return "duplicates" if model.has_duplicates() else (len(keys) - len(refused), tuple(sorted(refused.items())))


@dataclass(frozen=True, repr=False)
class DeleteQuery(QuietQuery):
    weight = 0.4
    seconds_max = 5.0

    filter: str
    prefix: bytes = b""

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        like = PatchMatches.draw(palette)
        return cls(like.filter, like.prefix)

    async def send(self, session: Session) -> Any:
        return await session.client.query(filters.as_meant(self.filter), prefix=self.prefix, allow_scan=True).delete()

    def expect(self, model: Model, world: World) -> Any:
        if self.filter == "{}" and not self.prefix:
            raise Refused("QUERY_INVALID")
        records = model.records.items()
        keys = [key for key, it in records if key.startswith(self.prefix) and filters.matches(self.filter, it.value)]
        for key in keys:
            model.check_writable()
            model.remove(key)
        return len(keys)


@dataclass(frozen=True, repr=False)
class PatchFirst(QuietQuery):
    """Without an order any match may be the first, so the model is told which one was."""

    seconds_max = 5.0

    filter: str
    edit: tuple[str, str, Any]
    prefix: bytes = b""
    skip_locked: bool = False

    @classmethod
    def draw(cls, palette: Palette) -> Self:
        like = PatchMatches.draw(palette)
        return cls(like.filter, like.edit, like.prefix, skip_locked=len(like.filter) % 2 == 1)

    async def send(self, session: Session) -> Any:
        name, path, operand = self.edit
        query = session.client.query(filters.as_meant(self.filter), prefix=self.prefix, allow_scan=True)
        try:
            record = await query.patch_first(skip_locked=self.skip_locked, **{name: {path: operand}})
        except RingholdError as error:
            if "refuses the patch" not in error.message:
                raise
            return bytes.fromhex(error.details["key"]), error.reason
        return record and (record.key, record)

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        chosen = None if isinstance(result, Failure) or result is None else result[0]
        return [[Part(lambda model: self._patch(model, chosen), result)]]

    def expect(self, model: Model, world: World) -> Any:
        return self._patch(model, None)

    def _patch(self, model: Model, chosen: bytes | None) -> Any:
        if model.is_read_only:
            return Refused("READ_ONLY")
        records = model.records.items()
        keys = [key for key, it in records if key.startswith(self.prefix) and filters.matches(self.filter, it.value)]
        if chosen not in keys:
            return f"one of {keys}" if keys else None
        trial = model.copy()
        try:
            Patch(chosen, None, edits=(self.edit,)).change(trial)
        except Refused as error:
            return chosen, error.args[0]
        if trial.has_duplicates():
            return chosen, "DUPLICATE_VALUE"
        Patch(chosen, None, edits=(self.edit,)).change(model)
        return chosen, model.get(chosen)
