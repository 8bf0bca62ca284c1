"""A sort is planned again if a leader knows a newer catalog of indexes than the gateway."""

import asyncio
import json

from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Set

RECORDS = 600


@virtual_time
async def test_a_sort_succeeds_while_other_indexes_are_created():
    """The new plan may find the old one still running at another leader, and must not take over its refusal."""
    async with client_of(nodes=3) as client:
        await client.create_index("team", fields=["team"], prefix="r/")
        await client.batch([Set(f"r/{n}", json.dumps({"team": n % 200, "n": -n})) for n in range(RECORDS)])

        async def sort(team):
            return [each.key async for each in client.query({"team": team}, prefix="r/", order_by="n")]

        for number in range(4):
            await client.create_index(f"other_{number}", fields=["x"], prefix="other/")
            for team, keys in enumerate(await asyncio.gather(*map(sort, range(12)))):
                assert keys == [b"r/%d" % n for n in (team + 400, team + 200, team)]
