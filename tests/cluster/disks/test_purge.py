"""After `ringhold purge`, a search of every file of every node finds no deleted value."""

import asyncio
import json
import sys
from pathlib import Path

import pytest
from support.file_search import find_secrets
from support.nodes import FEW_PARTITIONS, node_processes, run_ringhold, running_nodes, wait_until
from support.planted_values import (
    KINDS,
    KINDS_IN_OUTCOMES,
    LIVE,
    check_rest_is_intact,
    kinds_of,
    names_of,
    plant,
    plant_in_outcomes,
)

from ringhold import AccessDenied, AsyncClient, Client, Conflict, PurgeProgress
from ringhold.node.state.storage.opening import ENGINES
from ringhold.ring.access import Grant, Right, Role

pytestmark = pytest.mark.long

SHORT_RETRIES = Path(__file__).parents[1] / "programs" / "short_retries.py"


async def test_a_local_directory_keeps_no_deleted_value(tmp_path: Path) -> None:
    """The command names a kept engine, asks before it drops the history, and then leaves only the live value."""
    folder, dead = tmp_path / "data", names_of(KINDS)

    async def purge(*flags: str) -> tuple[int, str]:
        ended = await asyncio.to_thread(run_ringhold, "purge", "--local", str(folder), *flags)
        return ended.returncode, ended.stdout + ended.stderr

    async with AsyncClient.local(folder) as client:
        token = await plant(client)
        assert kinds_of(list(find_secrets(folder, dead))) == set(KINDS)

        (folder / "engine.lost-1").mkdir()
        with pytest.raises(Conflict, match=r"local keeps old data in .*engine\.lost-1"):
            await client.admin.purge()
        (folder / "engine.lost-1").rmdir()
        code, text = await purge()
        assert code == 1, text
        assert "gets Compacted" in text
        assert "add --yes" in text

        code, text = await purge("--yes")
        assert code == 0, text
        assert list(find_secrets(folder, [*dead, LIVE])) == [LIVE]
        await check_rest_is_intact(client, token)


@pytest.mark.exhaustive
@pytest.mark.parametrize("engine", ENGINES)
async def test_a_cluster_keeps_no_deleted_value(tmp_path: Path, engine: str) -> None:
    """That holds after replicas have moved, under load, and with a node killed midway. No call fails or runs twice."""
    if engine == "rocksdb":
        pytest.importorskip("rocksdict")
    nodes = node_processes(tmp_path, 4, [*FEW_PARTITIONS, "--engine", engine, "--bootstrap-expect", "3"])
    for node in nodes:
        node.arguments = [*node.arguments, "--seeds", ",".join(each.http for each in nodes[:3])]
        node.command_prefix = [sys.executable, str(SHORT_RETRIES)]
    kinds, victim = (*KINDS, *KINDS_IN_OUTCOMES), nodes[1]
    endpoints, dead = [node.grpc for node in nodes[:3]], names_of(kinds)
    with running_nodes(nodes[:3]):
        async with AsyncClient(endpoints, timeout=15) as client:
            token = await plant(client)
            with running_nodes(nodes[3:]), Client(endpoints) as observer:
                wait_until(lambda: has_moved_to(observer, nodes[3].name), "replicas have moved to the new node")
                await plant_in_outcomes(client)
                assert kinds_of(list(find_secrets(tmp_path, dead))) == set(kinds)
                assert all(find_secrets(node.data_dir, dead) for node in nodes)

                def kill_once(progress: PurgeProgress) -> None:
                    if progress.stage == progress.stages and progress.share_done >= 0.25 and not was_killed:
                        was_killed.append(True)
                        victim.kill()
                        victim.start()

                was_killed: list[bool] = []
                purging = asyncio.ensure_future(client.admin.purge(on_progress=kill_once))
                count = 0
                while not purging.done():
                    await asyncio.gather(*(client.increment(f"counter/{number}") for number in range(8)))
                    await client.set(f"user/load{count}", json.dumps({"email": f"{count}@example.com"}))
                    count += 1
                    await asyncio.wait([purging], timeout=0.1)
                assert purging.result().nodes == 4
                assert was_killed

                for node in nodes:
                    assert find_secrets(node.data_dir, dead) == {}
                assert list(find_secrets(tmp_path, [*dead, LIVE])) == [LIVE]  # with the output of the nodes
                assert {(await client.get(f"counter/{number}")).value for number in range(8)} == {b"%d" % count}
                assert await client.count(prefix="user/load") == count
                await check_rest_is_intact(client, token)
                assert run_ringhold("scrub", "--all", "--endpoints", endpoints[0]).returncode == 0

                victim.kill()
                with pytest.raises(Conflict, match=f"{victim.name} does not answer"):
                    await client.admin.purge()


def has_moved_to(client: Client, name: str) -> bool:
    return any(name in each.replicas for each in client.admin.topology().partitions) and not client.admin.status().moves


@pytest.mark.exhaustive
def test_a_purge_needs_its_permission_and_is_audited(tmp_path: Path) -> None:
    """A user who may only view the cluster is refused. The audit log names the one who has purged."""
    with running_nodes(node_processes(tmp_path, 1, FEW_PARTITIONS)) as (node,):
        with Client(node.grpc) as anybody:
            token = anybody.admin.create_user("root", roles=["admin"])
        with Client(node.grpc, token=token) as root:
            rights = {"viewer": Right.CLUSTER_VIEW, "operator": Right.CLUSTER_CHANGE}
            root.admin.change_access(*(Role(name, (Grant(right),)) for name, right in rights.items()))
            viewer, operator = (root.admin.create_user(name, roles=[name]) for name in rights)
        with Client(node.grpc, token=viewer) as client, pytest.raises(AccessDenied):
            client.admin.purge()
        with Client(node.grpc, token=operator) as client:
            client.admin.purge()
        (allowed,) = [line for line in node.output.splitlines() if "request_allowed" in line and "Purge" in line]
        assert "operator" in allowed
        assert "purge_completed" in node.output
