"""Backends with a URL follow a cluster that is created again.

tests/external/integrations has each operation of Django.
"""

import shutil
import subprocess
import sys

import pytest

from ringhold import ClusterMismatch
from ringhold.integrations.process_clients import process_connection
from ringhold.testing import LocalCluster

pytestmark = pytest.mark.exhaustive


def replace(cluster):
    with cluster.client() as client:
        client.admin.create_user("root", roles=["admin"])  # so that the reset makes a new cluster
    cluster.reset()


async def test_backends_follow_and_clients_do_not(ringhold_cluster, ringhold_client, caplog):
    """The first call after the change works and warns. An ordinary client stays with its cluster (P10)."""
    from celery import Celery

    from ringhold.integrations.django.cache import RingholdCache
    from ringhold.integrations.limits import AsyncRingholdStorage, RingholdStorage

    url = f"ringhold://{ringhold_cluster.endpoints[0]}"
    cache = RingholdCache(url, {"OPTIONS": {"timeout": 61}})
    results = Celery(broker="memory://", backend=url, set_as_current=False).backend
    blocking = RingholdStorage(url)
    in_loop = AsyncRingholdStorage(f"async+{url}")

    async def use_all():
        assert cache.add("key", 1)
        assert results.get_state("task") == "PENDING"
        results.mark_as_started("task")
        assert blocking.incr("key", 600) == 1
        assert await in_loop.incr("key", 600) == 2

    await use_all()
    assert ringhold_client.count() == 3
    replace(ringhold_cluster)
    await use_all()
    assert caplog.text.count("new Ringhold cluster") == 4
    with pytest.raises(ClusterMismatch):
        ringhold_client.count()
    await in_loop.client.close()


def test_endpoints_of_two_clusters(ringhold_cluster, ringhold_client):
    """A backend chooses neither of them."""
    with LocalCluster() as other, other.client() as other_client:
        connection = process_connection(",".join(ringhold_cluster.endpoints + other.endpoints), 60)
        for _ in range(3):
            with pytest.raises(ClusterMismatch):
                connection.run(lambda client: client.set("key", "value"))
        assert (ringhold_client.count(), other_client.count()) == (0, 0)


def test_a_cluster_that_is_recovered_from_one_node(tmp_path):
    """A lost node is still among the endpoints."""
    with LocalCluster(3, parent_dir=tmp_path) as cluster:
        connections = [process_connection(",".join(cluster.endpoints), 60 + number) for number in range(6)]
        for connection in connections:
            connection.run(lambda client: client.set("old", "value"))
        for name in cluster.names:
            cluster.kill(name)
        (survivor,) = tmp_path.glob("*/node-2")
        subprocess.run(
            [sys.executable, "-m", "ringhold", "recover", "--data-dir", survivor, "--unsafe", "--yes"], check=True
        )
        shutil.rmtree(survivor.with_name("node-1"))
        cluster.restart("node-1", "node-2")  # a sole member waits for a seed, even an empty one
        for number, connection in enumerate(connections, 1):
            assert connection.run(lambda client: client.increment("key")) == number
