"""A model with an annotation that can't be evaluated gets an error that names it."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from typing import TYPE_CHECKING, ClassVar

import msgspec
import pytest
from model.cluster import client_of
from pydantic import BaseModel
from support.virtual_time import virtual_time

from ringhold.api.client._models.model_loading import load_model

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


@pytest.mark.parametrize(
    ("model", "owner"),
    [(Logged, "Logged"), (LoggedStruct, "LoggedStruct"), (Outer, "Logged"), (WithField, "WithField")],
)
def test_a_name_for_type_checkers_is_refused_at_once(model, owner):
    with pytest.raises(NameError, match=rf"{owner}\.log uses 'Logger'.*TYPE_CHECKING"):
        use_collection(model)


def test_pydantic_needs_no_type_of_a_class_variable():
    """Neither for its own, nor for that of a dataclass in it."""
    use_collection(Validated, Validated(inner=Logged(Decimal(1))))


def test_another_name_may_be_defined_until_the_first_use(monkeypatch):
    @dataclass
    class Early:
        registry: ClassVar[Later]  # noqa: F821

    use_collection(Early)
    with pytest.raises(NameError, match=r"Early\.registry uses 'Later'"):
        load_model(Early, b"{}")
    monkeypatch.setitem(globals(), "Later", int)
    assert load_model(Early, b"{}") == Early()
