"""A new index that covers existing records but gets no entries probably has a misspelled field."""

import pytest
from model.cluster import client_of
from model.test_planned_queries import store
from support.virtual_time import virtual_time

pytestmark = pytest.mark.long


@virtual_time
async def test_only_the_call_that_builds_such_an_index_warns():
    async with client_of(1) as client:
        await store(
            client, {f"r/{number}": {"city": "Oslo", "n": number} for number in range(8)} | {"r/9": {"rare": 1}}
        )
        for name, options in {"whole": {}, "partial": {"filter": {"n": 1}}}.items():
            with pytest.warns(UserWarning, match="got no entries.*'ctiy'"):
                await client.create_index(name, fields=["ctiy"], **options)
            assert (await client.create_index(name, fields=["ctiy"], **options)).built_empty
        with pytest.warns(UserWarning, match="got no entries.*'town'"):
            await client.rebuild_index("whole", fields=["town"])
        await client.rebuild_index("whole", fields=["city"])
        await client.create_index("sparse", fields=["rare"], unique=True)
        await client.create_index("no records", prefix="other/", fields=["city"])
        await client.create_index("no matches", fields=["city"], filter={"n": -1})
        assert [each.name for each in await client.list_indexes() if each.built_empty] == ["partial"]
