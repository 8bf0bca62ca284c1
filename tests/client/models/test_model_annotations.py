"""A model with an annotation that can't be evaluated works, or gets an error that names it."""

from __future__ import annotations

from dataclasses import dataclass, field
from decimal import Decimal
from typing import TYPE_CHECKING, ClassVar

import msgspec
import pytest
from model.cluster import client_of
from pydantic import BaseModel
from support.virtual_time import virtual_time

from ringhold import ModelMismatch
from ringhold.api.client._collections.schema.loading import load_model

if TYPE_CHECKING:
    from logging import Logger


@dataclass
class Logged:
    log: ClassVar[Logger]
    total: Decimal


class LoggedStruct(msgspec.Struct):
    log: ClassVar[Logger]


@dataclass
class Outer:
    inner: list[Logged]


@dataclass
class WithField:
    log: Logger


class Validated(BaseModel):
    log: ClassVar[Logger]
    inner: Logged


@virtual_time
async def use_collection(model, *values):
    async with client_of() as client:
        records = client.collection(model, prefix="m/")
        for each in values:
            await records.set("1", each)
            assert (await records.get("1")).value == each


@dataclass(frozen=True, slots=True)
class Invoice:
    log: ClassVar[Logger]
    total: Decimal
    notes: list[str] = field(default_factory=list)

    def __post_init__(self):
        if self.total < 0:
            raise TypeError("the total is negative")


@virtual_time
async def test_a_dataclass_needs_no_type_of_a_class_variable():
    async with client_of() as client:
        invoices = client.collection(Invoice, prefix="m/")
        await invoices.set("1", Invoice(Decimal(1)))
        await invoices.patch("2", {"total": "2.5"}, upsert=True)
        await invoices.patch("2", append={"notes": ["late"]})
        found = await invoices.query({"total": Decimal("2.5")}, allow_scan=True).first()
        assert found.value == Invoice(Decimal("2.5"), ["late"])
        await client.set("m/3", '{"total": -1}')
        with pytest.raises(ModelMismatch, match="negative"):
            await invoices.get("3")


@pytest.mark.parametrize(
    ("model", "owner"), [(LoggedStruct, "LoggedStruct"), (Outer, "Logged"), (WithField, "WithField")]
)
def test_any_other_name_for_type_checkers_is_explained(model, owner):
    with pytest.raises(NameError, match=rf"{owner}\.log uses 'Logger'.*TYPE_CHECKING"):
        load_model(model, b"{}")


@virtual_time
async def test_a_patch_names_the_struct_whose_fields_are_unknown():
    async with client_of() as client:
        with pytest.raises(NameError, match="LoggedStruct uses 'Logger'"):
            await client.collection(LoggedStruct, prefix="m/").patch("1", {"count": 1})


@pytest.mark.parametrize("model", [LoggedStruct, Outer, WithField])
def test_a_collection_that_loads_no_object_needs_no_annotation(model):
    """A program may only count or delete its records."""
    use_collection(model)


def test_pydantic_needs_no_type_of_a_class_variable():
    """Neither for its own, nor for that of a dataclass in it."""
    use_collection(Validated, Validated(inner=Logged(Decimal(1))))


def test_a_name_may_be_defined_after_a_failed_use(monkeypatch):
    @dataclass
    class Early:
        log: ClassVar[Logger]
        count: Later  # noqa: F821

    with pytest.raises(NameError, match=r"Early\.count uses 'Later'"):
        load_model(Early, b'{"count": 1}')
    monkeypatch.setitem(globals(), "Later", int)
    assert load_model(Early, b'{"count": 1}') == Early(1)
