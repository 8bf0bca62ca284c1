"""Where index entries prove the filter, a count reads no record and a page tests none. Both stay right (P19)."""

from uuid import UUID, uuid4

import pytest
from client.queries.test_planned_queries import keys_of, store
from model.cluster import client_of
from pydantic import BaseModel, Field
from support.virtual_time import pass_time, virtual_time

from ringhold import Index
from ringhold.node.requests.query.leader import local_query
from ringhold.node.state.reading.filtered_queries import RecordTester

pytestmark = pytest.mark.long

ID = UUID(int=0xAB)


class Note(BaseModel):
    __indexes__ = (*(Index(name, name) for name in ("text", "id", "stars", "done")), Index("owner", "owner", "text"))

    owner: int
    text: str = "a"
    id: UUID = Field(default_factory=uuid4)
    stars: int | None = 0
    done: bool = False


@virtual_time
async def test_an_indexed_equality_is_counted_in_one_pass_without_records(monkeypatch):
    async with client_of() as client:
        notes = client.collection(Note, prefix="n/")
        await notes.ensure_indexes()
        await notes.set("1", Note(owner=1, text="b", id=ID, stars=5, done=True))
        await store(client, {"n/2": {"owner": 2, "polygon": [[1, 2]]}})
        passes = []
        count_index = local_query.count_index
        monkeypatch.setattr(local_query, "count_index", lambda *given: passes.append(1) or count_index(*given))
        monkeypatch.delattr(RecordTester, "read")
        filters = [{"text": "a"}, {"text": "b"}, {"id": ID}, {"stars": 0}, {"stars": {"$in": [4, 5]}}, {"done": True}]
        filters += [{"owner": 1}, {"owner": 1, "text": "b"}]
        queries = [*map(notes.query, filters), *(client.query(it, prefix="n/") for it in ({"text": "b"}, {"id": ID}))]
        assert [await each.count() for each in queries] == [1] * len(queries) == passes


@virtual_time
async def test_a_page_tests_no_record_until_the_index_has_a_nested_array(monkeypatch):
    async with client_of() as client:
        await client.create_index("a", prefix="", fields=["a"])
        await store(client, {f"r/{number:02}": {"a": number % 3} for number in range(60)})
        filters = [{"a": it} for it in (0, 1, {"$in": [1, 7]}, {"$gt": 1})]
        with monkeypatch.context() as patch:
            patch.delattr(RecordTester, "test")
            assert [len(await keys_of(client.query(each))) for each in filters] == [20] * 4
            assert (await client.query(filters[0]).explain()).examined == 20
        await store(client, {"r/x": {"a": [[0, 1, 2]]}})
        assert [len(await keys_of(client.query(each))) for each in filters] == [20] * 4


@virtual_time
async def test_the_proof_for_one_value_does_not_serve_the_default():
    async with client_of() as client:
        await client.create_index("a", prefix="", fields=["a:default=5"])
        await store(client, {"4": {"a": 4}, "5": {"a": 5}, "missing": {}})
        for value in (4, 4, 4, 5, 5, 5):
            assert len(await keys_of(client.query({"a": value}))) == 1


@virtual_time
async def test_entries_that_do_not_prove_the_filter_are_not_counted():
    cases = [
        (["a"], {"a": 5}, [{"a": 5.0}, {"a": [5, 5, 6]}], [{"a": [[5]]}, {"a": "5"}]),
        (["a.b"], {"a.b": 5}, [{"a": [{"b": [5]}]}], [{"a": [[{"b": 5}]]}]),
        (["a"], {"a": {"$in": [5, 6]}}, [{"a": [5, 6]}, {"a": 6}], [{"a": 7}]),
        (["a"], {"a": {"$all": [5, 6]}}, [{"a": [5, 6]}], [{"a": 5}, {"a": 6}]),
        (["a:number"], {"a": "5"}, [{"a": "5"}], [{"a": 5}, {"a": "5.0"}]),
        (["a:uuid"], {"a": str(ID)}, [{"a": str(ID)}], [{"a": ID.hex}]),
        (["a:default=5"], {"a": 5}, [{"a": 5}], [{}]),
        (["a:was=b"], {"a": 5}, [{"a": 5}], [{"b": 5}]),
        (["a", "b"], {"a": 5, "b": None}, [{"a": 5}], [{"a": 5, "b": []}]),
    ]
    async with client_of(page_counted_max=2, page_examined_max=1) as client:
        for number, (fields, wanted, matches, others) in enumerate(cases):
            await store(client, {f"{number}/{key}": each for key, each in enumerate(matches + others)})
            await client.create_index(f"i{number}", prefix=f"{number}/", fields=fields)
            query = client.query(wanted, prefix=f"{number}/")
            assert await query.count() == len(await keys_of(query)) == len(matches), (fields, wanted)


@virtual_time
async def test_a_count_keeps_to_its_prefix_and_to_live_records_also_after_a_rebuild():
    async with client_of() as client:
        await client.create_index("a", prefix="", fields=["a"])
        await store(client, {"r/1": {"a": 5}, "s/1": {"a": 5}})
        await client.set("r/2", '{"a": 5}', ttl=1)
        query = client.query({"a": 5}, prefix="r/")
        assert await query.count() == 2
        await pass_time(1.1)
        assert await query.count() == 1
        await store(client, {"r/3": {"a": [[5]]}})
        await client.rebuild_index("a")
        assert await query.count() == 1
