"""A shard key gives equal values one hash tag and others another, and refuses a field for which it can't."""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal, NewType
from uuid import UUID

import pydantic
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from ringhold import AnyOf, Between, InvalidRequest, ModelMismatch, StartsWith
from ringhold.api.client._collections.schema.shards import ShardKey, keys_of
from ringhold.ring.hashing import hashed_part

ID = UUID("0b7e5c1a-0000-4000-8000-00000000abcd")


class Region(Enum):
    EU = "eu"


class Tier(IntEnum):
    GOLD = 1


class Mixed(Enum):
    NUMBER = 1
    TEXT = "1"


class Shouting(str):
    __slots__ = ()

    def __str__(self) -> str:
        return self.upper()


@dataclass
class Owner:
    name: str


def shard_key(kind: Any, path: str = "field") -> ShardKey:
    return ShardKey(make_dataclass("Model", [("field", kind)]), path)


@pytest.mark.parametrize(
    ("kind", "values", "tag"),
    [
        (str, ["ann", Shouting("ann")], b"ann"),
        (str, ["{a}/%7B é"], "%7Ba%7D/%257B é".encode()),
        (Annotated[NewType("Id", int), "positive"], [1, Tier.GOLD], b"1"),
        (int, [-(2**64)], b"-18446744073709551616"),
        (UUID, [ID, ID.hex, str(ID).upper()], str(ID).encode()),
        (date, [date(987, 6, 5), "0987-06-05"], b"0987-06-05"),
        (pydantic.PastDate, [date(2001, 2, 3)], b"2001-02-03"),
        (pydantic.EmailStr, ["a@b.org"], b"a@b.org"),
        (Region, [Region.EU, "eu"], b"eu"),
        (Tier, [Tier.GOLD, 1], b"1"),
        (Literal["eu", "us"], ["eu", Region.EU], b"eu"),
    ],
)
def test_tags_never_change(kind, values, tag):
    """Stored keys have them."""
    assert {shard_key(kind).tag(each) for each in values} == {tag}


@pytest.mark.parametrize(
    "kind",
    [
        float,
        Decimal,
        datetime,
        bool,
        bytes,
        Any,
        Owner,
        Mixed,
        Literal[1, "1"],
        Literal[True],
        int | str,
        str | None,
        list[str],
        dict[str, str],
        tuple[str, str],
        list[Literal["a"]],
    ],
    ids=str,
)
def test_a_type_without_one_text_for_each_value_is_refused(kind):
    with pytest.raises(ModelMismatch, match=r"the shard key Model\.field must have one of the types"):
        shard_key(kind)


@pytest.mark.parametrize("kind", [Owner | None, list[Owner], dict[str, str], Any], ids=str)
def test_a_nested_field_must_be_in_each_record_once(kind):
    assert shard_key(Owner, "field.name").tag("ann") == b"ann"
    with pytest.raises(ModelMismatch, match="needs one value in each record"):
        shard_key(kind, "field.name")


def test_a_field_that_is_not_stored_as_it_is_shown_is_refused():
    class Model(pydantic.BaseModel):
        hidden: str = pydantic.Field("x", exclude=True)
        upper: Annotated[str, pydantic.PlainSerializer(str.upper)]

    for path in ("hidden", "upper"):
        with pytest.raises(ModelMismatch, match="is excluded or has a serializer"):
            ShardKey(Model, path)
    with pytest.raises(ModelMismatch, match="did you mean 'upper'"):
        ShardKey(Model, "uper")


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (str, [None, "", 1, b"ann", ["ann"], "\ud800", "x" * 257, "{" * 86]),
        (int, ["1", 1.0, Decimal(1), True, 10**5000]),
        (UUID, ["ann", ID.int, ID.bytes]),
        (date, [datetime(2026, 1, 1, tzinfo=UTC), "2026-02-30", "20260101"]),
        (Region, ["us", "EU"]),
    ],
    ids=["str", "int", "UUID", "date", "enum"],
)
def test_a_wrong_value_has_no_shard_and_chooses_no_partition(kind, values):
    for value in values:
        with pytest.raises(ModelMismatch, match="the shard key"):
            shard_key(kind).tag(value)
        assert shard_key(kind).tag_selected_by(value) is None


def test_only_one_value_chooses_a_partition():
    selections = ["a", AnyOf("a", "a"), AnyOf("a", "b"), AnyOf("a", None), AnyOf(), Between("a", "a"), StartsWith("a")]
    assert list(map(shard_key(str).tag_selected_by, selections)) == [b"a", b"a", None, None, None, None, None]


TEXTS = st.text("{}/%7BDa\0é", min_size=1, max_size=6)


@pytest.mark.long
@settings(max_examples=100)
@given(TEXTS, TEXTS, TEXTS)
@example("{", "%7B", "1")
@example("a", "a}/", "}")
def test_a_shard_has_the_keys_of_its_value_only(first, second, key):
    """The cluster hashes the tag and nothing else, and no shard is within another."""
    keys = keys_of(Owner, b"a}/", "name")
    whole = keys.of_shard(first).whole("k" + key)
    assert hashed_part(whole) == keys.shard_key.tag(first)
    assert whole.startswith(keys.of_shard(second).prefix) == (first == second)
    assert keys.whole(whole.removeprefix(keys.root)) == whole


@pytest.mark.parametrize("prefix", [b"{eu}/orders/", b"orders{", b"{}"])
def test_a_prefix_with_a_brace_is_refused(prefix):
    with pytest.raises(InvalidRequest, match="has a brace"):
        keys_of(Owner, prefix, "name")
