"""No library checks a default, so a `bool` may have 0, and an `int` False. It counts as the value that it equals."""

from dataclasses import make_dataclass

import pytest
from model.cluster import client_of
from pydantic import create_model
from support.virtual_time import virtual_time

from ringhold import ChangeRefused, Conflict, Index

pytestmark = pytest.mark.long

Flags = create_model("Flags", archived=(bool, 0))


def post_with(kind, default, index):
    model = create_model("Post", it=(kind, default), rank=(int, 5))
    model.__indexes__ = (index,)
    return model


@pytest.mark.parametrize(
    ("model", "selection"),
    [
        (post_with(bool, 0, Index("i", "it")), {"it": False}),
        (post_with(bool | None, 1, Index("i", "it")), {"it": True}),
        (post_with(list[bool], [0], Index("i", "it")), {"it": False}),
        (post_with(int, False, Index("i", "it")), {"it": 0}),
        (post_with(int | None, False, Index("i", "it")), {"it": {"$in": [0, 2]}}),
        (post_with(float, True, Index("i", "it")), {"it": {"$gt": 0.5}}),
        (post_with(int, False, Index("i", "rank")), {"it": 0, "rank": 5}),
        (post_with(bool, 0, Index("i", "rank", filter={"it": False})), {"it": False, "rank": 5}),
        (make_dataclass("Post", [("it", bool, 0)], namespace={"__indexes__": (Index("i", "it"),)}), {"it": False}),
    ],
)
@virtual_time
async def test_an_index_finds_a_record_by_the_value_that_its_default_equals(model, selection):
    async with client_of() as client:
        await client.set("post/1", "{}")
        posts = client.collection(model, prefix="post/")
        await posts.ensure_indexes()
        assert [each.key async for each in posts.query(selection)] == [b"1"]
        assert await posts.query(selection).count() == 1
        assert await posts.check() == []


@virtual_time
async def test_an_index_finds_a_record_by_a_field_within_a_default():
    async with client_of() as client:
        await client.set("post/1", "{}")
        posts = client.collection(post_with(Flags, Flags(), Index("i", "it.archived")), prefix="post/")
        await posts.ensure_indexes()
        assert [each.key async for each in posts.find("i", {"it.archived": False})] == [b"1"]


@virtual_time
async def test_an_index_with_the_number_as_its_default_is_reported_and_rebuilt():
    """Version 0.9.0 has declared such indexes."""
    async with client_of() as client:
        await client.set("post/1", "{}")
        await client.collection(post_with(bool | int, 0, Index("i", "it")), prefix="post/").ensure_indexes()
        posts = client.collection(post_with(bool, 0, Index("i", "it")), prefix="post/")
        with pytest.raises(Conflict, match="rebuild_indexes"):
            await posts.ensure_indexes()
        assert [each.index for each in await posts.check()] == ["i"]
        await posts.rebuild_indexes()
        assert await posts.check() == []


@virtual_time
async def test_a_partial_index_that_leaves_out_the_default_is_reported():
    """Version 0.9.0 has declared such indexes."""
    index = Index("i", "rank", filter={"it": False})
    async with client_of() as client:
        await client.collection(post_with(bool, ..., index), prefix="post/").ensure_indexes()
        with pytest.raises(ChangeRefused, match="rebuild_indexes"):
            await client.collection(post_with(bool, 0, index), prefix="post/").ensure_indexes()
