"""A Decimal of a pydantic model has all digits of a stored JSON number."""

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Any, Literal

import pytest
from model.cluster import client_of
from pydantic import (
    AfterValidator,
    AliasChoices,
    BaseModel,
    BeforeValidator,
    Field,
    OnErrorOmit,
    RootModel,
    create_model,
)
from support.virtual_time import virtual_time
from typing_extensions import TypedDict

from ringhold import Codec, ModelMismatch
from ringhold.api.client._collections.schema.loading import load_model

LONG = "0.123456789012345678"
EXACT, ROUNDED = Decimal(LONG), float(LONG)


class Payment(BaseModel):
    amount: Decimal
    count: int = 0


class Tree(BaseModel):
    children: list["Tree"] = []
    amount: Decimal | None = None


class Priced(BaseModel):
    kind: Literal["priced"] = "priced"
    amount: Decimal


class Named(BaseModel):
    kind: Literal["named"] = "named"
    amount: Any


@dataclass
class Line:
    amount: Decimal


class Total(TypedDict):
    amount: Decimal


def json_of(text):
    return text.replace("#", LONG).encode()


@pytest.mark.parametrize(
    ("annotation", "stored", "expected"),
    [
        (Decimal, "-1234567890123456789E-2", Decimal("-12345678901234567.89")),
        (Decimal, "1e-400", Decimal("1e-400")),
        (Decimal, '"#"', EXACT),
        (Annotated[Decimal, Field(strict=True, gt=0), AfterValidator(abs)], "#", EXACT),
        (Annotated[Decimal, Field(validation_alias=AliasChoices("other", "it"))], "#", EXACT),
        (list[Decimal | None], "[ # , null, 1]", [EXACT, None, 1]),
        (Sequence[Decimal], "[#]", [EXACT]),
        (dict[str, frozenset[Decimal]], '{"a": [#]}', {"a": {EXACT}}),
        (tuple[Decimal, ...], "[#, #]", (EXACT, EXACT)),
        (tuple[Any, Decimal], "[#, #]", (ROUNDED, EXACT)),
        (Line, '{"amount": #}', Line(EXACT)),
        (Total, '{"amount": #}', {"amount": EXACT}),
        (RootModel[Decimal], "#", RootModel[Decimal](EXACT)),
        (Tree, '{"children": [{"amount": #}]}', Tree(children=[Tree(amount=EXACT)])),
        (
            list[Annotated[Priced | Named, Field(discriminator="kind")]],
            '[{"kind": "priced", "amount": #}, {"kind": "named", "amount": #}]',
            [Priced(amount=EXACT), Named(amount=ROUNDED)],
        ),
        (float | Decimal, "#", ROUNDED),
        (str | Decimal, "#", Decimal(str(ROUNDED))),
        (Annotated[Decimal, BeforeValidator(lambda it: round(it, 2))], "#", Decimal("0.12")),
    ],
)
@pytest.mark.parametrize("padding", [0, 3_000])
def test_a_number_is_exact_where_the_type_is_certain(annotation, stored, expected, padding):
    """Other types, and validators that see the stored value, still get a float."""
    model = create_model("Holder", it=annotation, other_number=Any)
    text = json_of(f' {{"it": {stored}, "other_number": #}}' + " " * padding)
    for value in load_model(model, text), Codec.json(model).decode(text):
        assert (value.it, value.other_number) == (expected, ROUNDED)


def test_only_the_name_that_is_read_counts():
    """The other name of the field is an extra, and keeps its type."""

    class Aliased(BaseModel, extra="allow"):
        amount: Decimal = Field(Decimal(0), alias="Amount")

    assert load_model(Aliased, json_of('{"amount": #}')).amount == EXACT
    assert load_model(Aliased, json_of('{"Amount": #, "rate": NaN}')).amount == EXACT
    assert Codec.json(Aliased).decode(json_of('{"Amount": 1, "amount": #}')).model_extra == {"amount": ROUNDED}


@pytest.mark.parametrize("stored", ['{"amount": #', '{"amount": [#]}', "[#]", "#", '{"amount": #} x'])
def test_a_record_that_does_not_fit_is_refused(stored):
    """That includes one that is no JSON."""
    with pytest.raises(ModelMismatch):
        load_model(Payment, json_of(stored))


@pytest.mark.long
@pytest.mark.parametrize("number", ["12345678901234567.89", LONG])
@virtual_time
async def test_calls_see_all_digits(number):
    """A write that does not change the number keeps it a number."""
    async with client_of() as client:
        payments = client.collection(Payment, prefix="p/")
        await client.set("p/1", f'{{"amount":{number},"count":0}}')
        assert (await payments.get("1")).value.amount == Decimal(number)
        assert await payments.query({"amount": Decimal(number)}, allow_scan=True).count() == 1
        for records in payments, client.namespace("p/").with_codec(Codec.json(Payment)):
            await records.update("1", lambda it: it.model_copy(update={"count": it.count + 1}))
        assert (await client.get("p/1")).value == f'{{"amount":{number},"count":2}}'.encode()
        await payments.patch("1", add={"amount": 1})
        assert (await payments.get("1")).value.amount == Decimal(number) + 1


@pytest.mark.long
@virtual_time
async def test_an_element_with_too_many_digits_is_skipped_and_kept():
    """It fails its own type, like an element from a newer model."""

    class Prices(BaseModel):
        prices: list[OnErrorOmit[Annotated[Decimal, Field(decimal_places=2)]]]

    async with client_of() as client:
        await client.set("p/1", '{"prices":[0.10000000000000000001,12345678901234567.89]}')
        await client.collection(Prices, prefix="p/").update("1", lambda it: Prices(prices=[*it.prices, 2]))
        assert (await client.get("p/1")).value == b'{"prices":[0.10000000000000000001,12345678901234567.89,"2"]}'
