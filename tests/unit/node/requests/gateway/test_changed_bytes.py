"""A gateway learns what a command has changed, wherever its partition is led."""

import pytest
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.ring.access import permissions_of


@pytest.mark.parametrize("leader", ["a", "b"])
@virtual_time
async def test_a_user_is_charged_for_what_a_command_changes_beyond_its_size(leader: str) -> None:
    """The size of the request was charged when it was admitted."""
    async with small_cluster() as cluster:
        gateway, key, user = cluster.nodes["a"].gateway, cluster.key_at(leader), permissions_of("ann", ())
        charged: list[tuple[str, int]] = []
        gateway.router.report_changes_to(lambda name, size: charged.append((name, size // 1000)))
        await gateway.mutate(kv_pb2.SetRequest(key=key, value=bytes(50_500)), cluster.deadline, user)
        assert charged == []
        await gateway.mutate(kv_pb2.DeleteRequest(key=key), cluster.deadline, user)
        assert charged == [("ann", 50)]
