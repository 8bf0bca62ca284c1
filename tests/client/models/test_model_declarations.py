"""A collection understands the type wrappers of a model, and refuses constraints that it would ignore."""

from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from functools import partial
from typing import Annotated, Final, Generic, TypeAliasType, TypeVar

import msgspec
import pytest
from model.cluster import client_of
from pydantic import BaseModel, Field
from support.virtual_time import virtual_time

from ringhold import ChangeRefused, Index, ModelMismatch
from ringhold.api.client._collections.indexes.declarations import indexes_of_model
from ringhold.api.client._collections.schema.models import model_fields

T = TypeVar("T")
Maybe = TypeAliasType("Maybe", T | None, type_params=(T,))
BY_TOTAL = (Index("by_total", "total"),)


def invoice_with(annotation):
    return make_dataclass("Invoice", [("total", annotation)], namespace={"__indexes__": BY_TOTAL})


@dataclass
class Box(Generic[T]):
    total: T


class Price(Box[Decimal]):
    __indexes__ = BY_TOTAL


WRAPPED = [Final[Decimal], Final[Annotated[Decimal | None, ""]], Maybe[Decimal], TypeVar("Money", bound=Decimal)]


@pytest.mark.parametrize("model", [*map(invoice_with, WRAPPED), Price])
def test_an_index_converts_a_wrapped_type(model):
    assert indexes_of_model(model, b"", "")["by_total"].definition.field_texts == ("total:number",)


@pytest.mark.long
@virtual_time
async def test_an_index_without_the_conversion_of_a_final_field_is_refused_until_it_is_rebuilt():
    async with client_of() as client:
        await client.create_index("by_total", prefix="invoice/", fields=["total"])
        invoices = client.collection(invoice_with(Final[Decimal]), prefix="invoice/")
        await invoices.set("1", invoices.model(Decimal("19.90")))
        with pytest.raises(ChangeRefused, match="rebuild_indexes"):
            await invoices.ensure_indexes(check_records=False)
        await invoices.rebuild_indexes()
        assert await invoices.find("by_total", "19.9").exists()
        await invoices.ensure_indexes()
        assert await invoices.query({"total": {"$gt": 5}}).count() == 1
        assert await invoices.count_matches("by_total", Decimal("19.9")) == 1


@dataclass
class WithMetadata:
    email: str = field(metadata={"unique": True})


class WithExtras(BaseModel):
    email: str = Field(json_schema_extra={"unique": True})


class WithMeta(msgspec.Struct):
    email: Annotated[str, msgspec.Meta(extra={"unique": True})]


@pytest.mark.long
@pytest.mark.parametrize("model", [WithMetadata, WithExtras, WithMeta])
@virtual_time
async def test_a_unique_field_refuses_writes_unless_an_index_enforces_it(model):
    class Indexed(model):
        __indexes__ = (Index("by_email", "email"),)

    class Enforced(model):
        __indexes__ = (Index("by_email", "email:caseless", unique=True),)

    async with client_of() as client:
        await client.set("u/1", '{"email": "a"}')
        for each in (model, Indexed):
            users = client.collection(each, prefix="u/")
            value = (await users.get("1")).value
            for call in (users.ensure_indexes, partial(users.set, "2", value)):
                with pytest.raises(ModelMismatch, match=r"would not enforce .* the unique constraint on 'email'"):
                    await call()
        await client.collection(Enforced, prefix="u/").ensure_indexes()


def test_a_collection_can_be_created_before_a_class_that_its_model_refers_to(monkeypatch):
    """The search for constraints must not leave the model's fields without their types."""

    @dataclass
    class Early:
        total: Decimal
        later: "Later"  # noqa: F821

    indexes_of_model(Early, b"early/", "")
    monkeypatch.setitem(globals(), "Later", int)
    assert model_fields(Early)["total"].annotation is Decimal
