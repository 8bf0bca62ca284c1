"""A view, mapping or collection refuses a prefix that would cover the records of its neighbours."""

from dataclasses import dataclass

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Client, InvalidRequest

UNUSED_ENDPOINT = "127.0.0.1:1"
"""Opening a view sends no request."""


@dataclass
class Order:
    customer: str


OPENERS = {
    "view": lambda client, prefix, **options: client.namespace(prefix, **options),
    "nested view": lambda client, prefix, **options: client.namespace("a/").namespace(prefix, **options),
    "mapping": lambda client, prefix, **options: client.mapping(prefix, **options).view,
    "collection": lambda client, prefix, **options: client.collection(Order, prefix=prefix, **options),
    "nested collection": lambda client, prefix, **options: client.namespace("a/").collection(
        Order, prefix=prefix, **options
    ),
}


@pytest.mark.parametrize("opened", OPENERS.values(), ids=OPENERS)
def test_a_prefix_ends_in_a_separator_unless_the_caller_says_otherwise(opened):
    with Client(UNUSED_ENDPOINT) as client:
        for prefix in "tenant1", "a/order", "café", "cafe\N{COMBINING ACUTE ACCENT}", "東京":
            with pytest.raises(InvalidRequest, match=r"end it with a separator.*require_separator=False"):
                opened(client, prefix)
            assert opened(client, prefix, require_separator=False).prefix.endswith(prefix.encode())
        for prefix in b"", b"order/", b"order:", b"order_", b"{ann}", b"a.", b"a\0", b"\x01\xff", "a→".encode():
            assert opened(client, prefix).prefix.endswith(prefix)


@virtual_time
async def test_records_under_a_prefix_without_a_separator_stay_usable():
    """The option is given once, and holds for the view's codecs, collections and transactions."""
    async with client_of(1) as client:
        await client.set("order7", '{"customer": "ann"}')
        view = client.namespace("order", require_separator=False).with_codec("json")
        orders = view.collection(Order)
        await orders.transaction(lambda txn: txn.patch("7", {"customer": "bob"}))
        assert [(each.key, each.value) async for each in view.scan()] == [(b"7", {"customer": "bob"})]
        assert await orders.delete_range(prefix="") == 1


@dataclass
class Cart:
    items: list[str]


@virtual_time
async def test_the_collections_of_two_models_share_the_keys_of_a_view_only_if_asked():
    async with client_of(1) as client:
        for tenant, (first, second) in enumerate([(None, None), (None, "cart/"), ("order/", None)]):
            client.namespace(f"{tenant}/").collection(Order, prefix=first)
            with pytest.raises(InvalidRequest, match="would share keys"):
                client.namespace(f"{tenant}/").collection(Cart, prefix=second)
        for tenant, (first, second) in enumerate([(None, ""), ("", None), ("order/", "cart/")], 3):
            view = client.namespace(f"{tenant}/")
            for model, prefix in 2 * [(Order, first), (Cart, second)]:
                assert view.collection(model, prefix=prefix).prefix == view.key(prefix or "")
        assert client.collection(Cart, prefix="0/").prefix == b"0/"


@virtual_time
async def test_the_scan_of_a_view_returns_only_keys_if_asked():
    async with client_of() as client:
        await client.set_many({"device/1": "a", "other/2": "b"})
        view = client.namespace("device/")
        assert [each async for each in view.scan(keys_only=True)] == [b"1"]
        assert [each.value async for each in view.scan(keys_only=False)] == [b"a"]
