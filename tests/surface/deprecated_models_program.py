"""A program for version 0.2.0: `python deprecated_models_program.py ENDPOINT NAME`."""

import asyncio
import pickle
import sys
from dataclasses import dataclass

from ringhold import AsyncClient, Client, Index, RecordPage, Set

endpoint = sys.argv[1]
name = sys.argv[2]


@dataclass
class User:
    __indexes__ = (Index(name, "age"),)
    age: int


with Client(endpoint, timeout=60) as client:
    users = client.collection(User, prefix=f"{name}/")
    users.ensure_indexes()
    assert users.put("a", User(1), if_absent=True) == users.get("a").version
    assert users.put("a", User(1), return_previous=True).previous.value == b'{"age":1}'
    users.transaction(lambda tx: tx.put("b", User(2), keep_ttl=True))

    first = users.page(name, limit=1)
    assert pickle.loads(pickle.dumps(first)) == RecordPage([users.get("a")], first.next_page_token)
    assert users.page(name, page_token=first.next_page_token) == RecordPage([users.get("b")], None)

    view = client.namespace(f"{name}/")
    assert client.indexes()[name].entries == 2
    assert name in [each.name for each in client.index_definitions()]
    assert [each.name for each in view.index_definitions()] == [name]
    for reader in (client, view, users):
        assert reader.get_many(["none"], consistent=True) == [None]

    keys = (
        client.find(name).within(f"{name}/".encode(), None, lambda match: match).converted(lambda match: match.key[-1:])
    )
    assert [keys.next_page(), keys.next_page()] == [[b"a", b"b"], None]
    assert len(client.transaction_turns) == 0
    Set("k", "v").fill(request := Set.request_type())
    assert request.key == b"k"


class OwnClient(Client):
    """It has the parameters of its release, and a method whose name was free."""

    def get_many(self, keys, *, consistent=False, **options):
        assert consistent
        return super().get_many(keys, consistent=consistent, **options)

    def create_index(self, name, *, fields, prefix=b"", unique=False, wait=True, timeout=None):
        return super().create_index(name, fields=fields, prefix=prefix, unique=unique, wait=wait, timeout=timeout)

    def list_indexes(self):
        return [each.name for each in self.index_definitions()]


@dataclass
class UniqueUser:
    __indexes__ = (Index(f"{name}.unique", "age", unique=True),)
    age: int


with OwnClient(endpoint, timeout=60) as client:
    view = client.namespace(f"own {name}/")
    assert view.get_many(["a", "b"], consistent=True) == [None, None]
    assert view.transaction(lambda tx: [tx.exists("a"), tx.exists("b")]) == [False, False]
    view.create_index(f"{name}.unique", fields=["age"], unique=True)
    view.collection(UniqueUser).put("a", UniqueUser(1))
    assert view.drop_index(f"{name}.unique")


async def use_asyncio():
    async with AsyncClient(endpoint, timeout=60) as client:
        users = client.collection(User, prefix=f"{name}/")
        await users.put("c", User(3))
        assert (await users.page(name, 3)).records == await users.get_many(["c"], consistent=True)
        assert (await client.indexes())[name].entries == 3


asyncio.run(use_asyncio())
print("done")
