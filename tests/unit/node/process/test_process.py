"""How a process derives the settings, the identity and the stop policy of its node."""

from dataclasses import replace
from pathlib import Path

import pytest

from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.base.shutdown.kubernetes import KubernetesPolicy
from ringhold.node.base.shutdown.policy import StopAction
from ringhold.node.config import NodeConfig
from ringhold.node.process.division import process_config
from ringhold.node.process.environment import node_settings
from ringhold.node.process.startup import open_cluster_secrets, start_generation
from ringhold.node.process.stopping import stop_policy
from ringhold.node.state.datadir.cluster_secret import SECRET_FILE, ClusterSecretError
from ringhold.node.state.datadir.directory import DataDirectory, Identity

IDENTITY = Identity("id", "a", "ringhold", "sqlite", 1)
ADDRESSES = ("a:1", "b:1", "c:1")


def test_the_successor_of_a_decommissioned_node_creates_no_cluster() -> None:
    """It joins the cluster that the former node has left, whatever --bootstrap-expect says."""
    successor = Identity("id", "a", "ringhold", "sqlite", 1, former="old")
    for config, bootstrap_expect in (
        (NodeConfig(data_dir=Path("d")), 1),
        (NodeConfig(data_dir=Path("d"), seeds=ADDRESSES, bootstrap_expect=3), 3),
    ):
        assert node_settings(config, IDENTITY).bootstrap_expect == bootstrap_expect
        assert node_settings(config, successor).bootstrap_expect == 0


async def test_on_sigterm_selects_the_stop_policy() -> None:
    """`restart`, `wait` and `leave` are fixed. `kubernetes` asks the StatefulSet of the pod."""
    for config, ending in (
        (NodeConfig(data_dir=Path("d")), StopAction.RESTART),
        (NodeConfig(data_dir=Path("d"), on_sigterm="wait"), StopAction.WAIT),
        (NodeConfig(data_dir=Path("d"), on_sigterm="leave"), StopAction.DECOMMISSION),
    ):
        assert await stop_policy(config, BootClock(), list).stop_action() is ending
    asking = NodeConfig(data_dir=Path("d"), name="r-3", on_sigterm="kubernetes", kubernetes_api="https://h:1")
    assert isinstance(stop_policy(asking, BootClock(), list), KubernetesPolicy)


def test_the_folder_of_a_decommissioned_node_gets_a_new_node(tmp_path: Path) -> None:
    """It has another id, the same name and generation 1. Later starts continue with this node."""
    folder = DataDirectory(tmp_path)
    config = NodeConfig(data_dir=tmp_path, name="a")
    former = start_generation(folder, config, above_generation=0)
    folder.save_cluster("c-1", formed=True)
    folder.mark_left()
    successor = start_generation(folder, config, above_generation=0)
    assert successor == Identity(successor.node_id, "a", "ringhold", "sqlite", 1, former=former.node_id)
    assert successor.node_id != former.node_id
    assert start_generation(folder, config, above_generation=0).generation == 2
    folder.close()


def test_an_identity_that_has_no_generation_yet_is_renewed(tmp_path: Path) -> None:
    """The directory may be an image from the middle of a first start."""
    folder = DataDirectory(tmp_path)
    unused = folder.open_identity(name="a", cluster="ringhold", engine="sqlite")
    started = start_generation(folder, NodeConfig(data_dir=tmp_path, name="a"), above_generation=0)
    assert started.node_id != unused.node_id
    folder.close()


def test_a_node_of_its_own_creates_the_cluster_secret(tmp_path: Path) -> None:
    """In its data folder. Later starts use it, also if the node has got seeds in the meantime."""
    alone = NodeConfig(data_dir=tmp_path, http="127.0.0.1:2", seeds=("127.0.0.1:2",))
    created = open_cluster_secrets(alone).all
    (tmp_path / SECRET_FILE).chmod(0o660)  # as Kubernetes does for an `fsGroup`
    assert open_cluster_secrets(alone).all == created
    assert (tmp_path / SECRET_FILE).stat().st_mode & 0o777 == 0o600
    assert open_cluster_secrets(NodeConfig(data_dir=tmp_path, seeds=ADDRESSES)).all == created
    shared = NodeConfig(data_dir=tmp_path / "other", seeds=ADDRESSES, cluster_secret_file=tmp_path / SECRET_FILE)
    assert open_cluster_secrets(shared).all == created


def test_a_node_with_seeds_needs_the_secret_of_its_cluster(tmp_path: Path) -> None:
    """A secret of its own would separate it from the other nodes. A file that was named must exist."""
    with pytest.raises(ClusterSecretError, match="set --cluster-secret-file to"):
        open_cluster_secrets(NodeConfig(data_dir=tmp_path, seeds=ADDRESSES))
    with pytest.raises(ClusterSecretError, match="does not exist"):
        open_cluster_secrets(NodeConfig(data_dir=tmp_path, cluster_secret_file=tmp_path / "missing"))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("settings", "is_standalone", "founders"),
    [
        ({}, True, 1),
        ({"seeds": "127.0.0.1:50052"}, True, 0),
        ({"seeds": "localhost:50052", "bootstrap_expect": 1}, True, 1),
        ({"seeds": "127.0.0.1:50052", "bootstrap_expect": 3}, False, 3),
        ({"seeds": "127.0.0.1:50054"}, False, 0),
        ({"seeds": "127.0.0.2:50052"}, False, 0),
        ({"seeds": "127.0.0.1:50052,127.0.0.1:50054", "processes": 2, "bootstrap_expect": 1}, True, 1),
        ({"seeds": "127.0.0.1:50056", "processes": 2}, False, 0),
        ({"advertise_http": "a:1"}, True, 0),
        ({"advertise_http": "a:1", "seeds": "a:1", "bootstrap_expect": 1}, True, 1),
    ],
)
def test_only_seeds_of_other_machines_count(settings: dict[str, object], is_standalone: bool, founders: int) -> None:
    """All processes of a machine agree on whether it is standalone, and only the first one founds a cluster."""
    machine = NodeConfig.model_validate({"data_dir": "d", "name": "a", **settings})
    found = node_settings(machine, IDENTITY)
    assert (found.is_standalone, found.bootstrap_expect) == (is_standalone, founders)
    if machine.processes == 2:
        second = node_settings(process_config(machine, 2, ()), replace(IDENTITY, name="a~2"))
        assert (second.is_standalone, second.bootstrap_expect) == (is_standalone, 0)


def test_a_seed_beyond_the_counted_processes_prevents_a_cluster_of_one() -> None:
    """With `auto`, the settings pass while the seed could still be one of the machine's own processes."""
    config = NodeConfig(data_dir=Path("d"), processes="auto", seeds=("127.0.0.1:50058",), bootstrap_expect=1)
    assert node_settings(config.model_copy(update={"processes": 1}), IDENTITY).bootstrap_expect == 0
