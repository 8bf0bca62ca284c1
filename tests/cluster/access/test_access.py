"""Users, roles and tokens on running nodes."""

import base64
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import grpc
import pytest
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from support.interfaces import NodeInterface, channel_over, client_over
from support.nodes import FEW_PARTITIONS, NodeProcess, node_processes, running_nodes, wait_until

from ringhold import (
    AccessDenied,
    BatchFailed,
    ChangeRefused,
    Client,
    DeleteUser,
    Get,
    Grant,
    RevokeToken,
    Right,
    Role,
    Set,
    User,
)
from ringhold.api.backup.snapshots import records_in_page
from ringhold.api.proto.api import distributed_storage_engine_pb2
from ringhold.api.proto.ringhold.v1 import (
    auth_pb2,
    backups_pb2,
    cluster_pb2,
    indexes_pb2,
    kv_pb2,
    queries_pb2,
    turns_pb2,
    usage_pb2,
)
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.server.methods import METHODS

pytestmark = pytest.mark.long

SERVICES = {
    service.full_name: service
    for module in (
        auth_pb2,
        backups_pb2,
        cluster_pb2,
        indexes_pb2,
        kv_pb2,
        queries_pb2,
        turns_pb2,
        usage_pb2,
        distributed_storage_engine_pb2,
    )
    for service in module.DESCRIPTOR.services_by_name.values()
}
OPEN_SERVICES = {"grpc.health.v1.Health", *(f"grpc.reflection.{v}.ServerReflection" for v in ("v1", "v1alpha"))}
"""They have no data of users."""


@pytest.fixture(scope="module")
def nodes(interface: NodeInterface, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[NodeProcess]]:
    with running_nodes(node_processes(tmp_path_factory.mktemp(interface), 3, FEW_PARTITIONS)) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def root(nodes: Sequence[NodeProcess]) -> str:
    """The token of the first user, who is an administrator."""
    with Client([node.grpc for node in nodes]) as client:
        assert client.whoami().user == ""
        with pytest.raises(ChangeRefused, match=r"must have the role admin.*--role admin"):
            client.admin.create_user("shop")
        return client.admin.create_user("root", roles=["admin"])


def test_each_served_method_has_a_rule(nodes: Sequence[NodeProcess]) -> None:
    """All services that a node lists are either open to everybody or have a rule for each method."""
    with grpc.insecure_channel(nodes[0].grpc) as channel:
        stub: Any = reflection_pb2_grpc.ServerReflectionStub(channel)
        (answer,) = stub.ServerReflectionInfo(iter([reflection_pb2.ServerReflectionRequest(list_services="")]))
    served = {service.name for service in answer.list_services_response.service}
    for name in served - OPEN_SERVICES:
        for method in SERVICES[name].methods:
            assert f"{name}/{method.name}" in METHODS


def test_both_interfaces_refuse_each_method_alike(
    interface: NodeInterface, nodes: Sequence[NodeProcess], root: str
) -> None:
    """Without a valid token nothing is served, and a user without a role gets the same reason through either."""

    def reason_of(channel: Any, method: str, token: str) -> str:
        metadata = [("authorization", f"Bearer {token}")] if token else []
        try:
            channel.unary_unary(f"/{method}")(b"", timeout=30, metadata=metadata)
        except grpc.RpcError as error:
            return from_rpc_error(error).reason
        return "OK"

    with client_over(interface, nodes[0], token=root) as admin:
        token = admin.admin.create_user("without-role")
    unary = [name for name, method in METHODS.items() if method.kind in {"unary", "change"}]
    with channel_over("grpc", nodes[0]) as over_grpc, channel_over("direct", nodes[0]) as direct:
        for channel in (over_grpc, direct):
            assert {reason_of(channel, name, wrong) for name in unary for wrong in ("", "x")} == {"UNAUTHENTICATED"}
        reasons = {name: reason_of(direct, name, token) for name in unary}
        assert reasons == {name: reason_of(over_grpc, name, token) for name in unary}
    assert {reasons[f"ringhold.v1.KV/{name}"] for name in ("Get", "Set", "Scan")} == {"PERMISSION_DENIED"}


@pytest.mark.ci_variants("direct")
def test_rules_hold_on_every_node_when_the_change_returns(
    interface: NodeInterface, nodes: Sequence[NodeProcess], root: str
) -> None:
    """A new token works at once through any node, and a revoked one nowhere."""
    with Client([nodes[0].grpc], token=root) as admin:
        admin.admin.change_access(Role("shop", (Grant(Right.READ, b"orders/"), Grant(Right.WRITE, b"orders/"))))
        for number in range(5):
            token = admin.admin.create_user(f"shop-{number}", roles=["shop"])
            clients = [client_over(interface, node, token=token) for node in nodes]
            for client in clients:
                client.set("orders/1", "x")
                with pytest.raises(AccessDenied, match="does not have the permission read 'users/1'"):
                    client.get("users/1")
            changed = admin.admin.change_access(DeleteUser(f"shop-{number}"))
            assert changed.unconfirmed_nodes == ()
            for client in clients:
                with pytest.raises(AccessDenied, match="the token is not valid"):
                    client.get("orders/1")
                client.close()


def test_operations_of_a_batch_fail_on_their_own(
    interface: NodeInterface, nodes: Sequence[NodeProcess], root: str
) -> None:
    """A query has only the keys that the user may read."""
    with Client([nodes[1].grpc], token=root) as admin:
        admin.set("a/1", "x", {"city": "Paris"})
        admin.set("b/1", "x", {"city": "Paris"})
        admin.admin.change_access(Role("a", (Grant(Right.READ, b"a/"), Grant(Right.QUERY, b"city"))))
        token = admin.admin.create_user("reader", roles=["a"])
    with client_over(interface, nodes[1], token=token) as client:
        allowed, other, write = client.batch([Get("a/1"), Get("b/1"), Set("a/1", "y")], raise_on_error=False)
        assert not isinstance(allowed, Exception)
        assert isinstance(other, AccessDenied)
        assert isinstance(write, AccessDenied)
        assert [match.key for match in client.find("city", "Paris", page_size=1)] == [b"a/1"]
        assert client.whoami().grants == (Grant(Right.READ, b"a/"), Grant(Right.QUERY, b"city"))


def test_set_many_names_the_keys_that_the_user_may_not_write(
    interface: NodeInterface, nodes: Sequence[NodeProcess], root: str
) -> None:
    """It needs no permission to read."""
    with Client([nodes[1].grpc], token=root) as admin:
        admin.admin.change_access(Role("loader", (Grant(Right.WRITE, b"loaded/"),)))
        token = admin.admin.create_user("loader", roles=["loader"])
        with client_over(interface, nodes[1], token=token) as client, pytest.raises(BatchFailed) as raised:
            client.set_many({"loaded/1": "x", "unloaded/1": "x"})
        assert {key: type(each) for key, each in raised.value.errors_by_key.items()} == {"unloaded/1": AccessDenied}
        assert [each and each.value for each in admin.get_many(["loaded/1", "unloaded/1"])] == [b"x", None]


@pytest.mark.ci_variants("grpc")
def test_metrics_need_a_right(nodes: Sequence[NodeProcess], root: str) -> None:
    """Health checks do not."""

    def status(path: str, token: str | None) -> int:
        headers = {} if token is None else {"Authorization": f"Bearer {token}"}
        try:
            request = urllib.request.Request(f"http://{nodes[0].http}{path}", headers=headers)
            with urllib.request.urlopen(request) as answer:
                return int(answer.status)
        except HTTPError as error:
            error.close()
            return error.code

    with Client([nodes[0].grpc], token=root) as admin:
        prometheus = admin.admin.create_user("prometheus")
        assert status("/metrics", prometheus) == 403
        admin.admin.change_access(Role("metrics", (Grant(Right.METRICS),)), User("prometheus", ("metrics",)))
    assert status("/metrics", prometheus) == 200
    assert status("/metrics", None) == 401
    assert status("/health/ready", None) == 200


def test_the_rules_survive_a_restart(tmp_path: Path) -> None:
    """Of all nodes. The token's id is in the list, its text is not."""
    with running_nodes(node_processes(tmp_path, 1)) as (node,):
        with Client([node.grpc]) as client:
            token = client.admin.create_user("root", roles=["admin"])
        assert node.terminate() == 0
        node.start()
        node.wait_until_ready()
        with Client([node.grpc]) as client, pytest.raises(AccessDenied, match="has no token"):
            client.get("k")
        with Client([node.grpc], token=token) as client:
            (known,) = client.admin.list_access().tokens
            assert token not in repr(client)
            client.admin.change_access(RevokeToken(known.id), User("other", ("admin",)), force=True)
            with pytest.raises(AccessDenied):
                client.admin.status()


@pytest.mark.ci_variants("grpc")
def test_an_index_needs_rights_for_its_name_and_its_records(
    interface: NodeInterface, nodes: Sequence[NodeProcess], root: str
) -> None:
    """Users see only the definitions that they may use or write under, and the audit log has each change."""
    with Client([nodes[0].grpc], token=root, timeout=30) as admin:
        admin.create_index("own_wide", fields=["a"], prefix="secret/")
        admin.create_index("foreign", fields=["a"], prefix="own/")
        admin.admin.change_access(
            Role("own", (Grant(Right.READ, b"own/"), Grant(Right.WRITE, b"own/"), Grant(Right.INDEX, b"own_")))
        )
        token = admin.admin.create_user("indexer", roles=["own"])
    with client_over(interface, nodes[0], token=token, timeout=30) as client:
        for call in (
            lambda: client.create_index("other", fields=["a"], prefix="own/"),
            lambda: client.create_index("own_all", fields=["a"]),
            lambda: client.drop_index("foreign"),
            lambda: client.drop_index("own_wide"),
        ):
            with pytest.raises(AccessDenied):
                call()
        client.create_index("own_a", fields=["a"], prefix="own/")
        assert [each.name for each in client.list_indexes()] == ["foreign", "own_a", "own_wide"]
        assert client.drop_index("own_a")
    for method in ("Indexes/CreateIndex", "Indexes/DropIndex"):

        def is_audited(words: Sequence[str] = (method, "indexer", "own_a")) -> bool:
            return any(all(word in line for word in words) for node in nodes for line in node.output.splitlines())

        wait_until(is_audited, f"the audit log has {method}")


@pytest.mark.ci_variants("grpc")
def test_backups_have_their_own_right(nodes: Sequence[NodeProcess], root: str) -> None:
    """It allows reading an instant and nothing else. Administrators are not told of it, for earlier clients."""
    with Client([nodes[0].grpc], token=root, timeout=60) as admin:
        admin.set("saved", "x")
        admin.admin.change_access(Role("saver", (Grant(Right.BACKUP),)), Role("reader", (Grant(Right.READ),)))
        saver, reader = (admin.admin.create_user(name, roles=[name]) for name in ("saver", "reader"))
        assert Right.BACKUP not in {grant.right for grant in admin.whoami().grants}
        partition = admin.admin.explain("saved").partition
    with Client([nodes[0].grpc], token=saver, timeout=60) as client, Client([nodes[0].grpc], token=reader) as other:
        backups = client.admin.backups
        instant = backups.begin().instant
        assert [each.value for each in records_in_page(backups.read(instant, partition, prefix=b"saved"))] == [b"x"]
        for call in (
            lambda: other.admin.backups.read(instant=instant, partition=partition),
            other.admin.backups.begin,
            lambda: client.get("saved"),
            lambda: backups.prepare_restore([1]),
            lambda: backups.restore([]),
        ):
            with pytest.raises(AccessDenied):
                call()
        backups.keep(instant=instant)
        backups.end(instant=instant)

    def is_audited() -> bool:
        return any("BeginInstant" in line and "saver" in line for node in nodes for line in node.output.splitlines())

    wait_until(is_audited, "the audit log has the backup")


@pytest.mark.ci_variants("grpc")
def test_a_patch_by_filter_needs_both_rights_for_its_whole_prefix(nodes: Sequence[NodeProcess], root: str) -> None:
    """Its tokens, which contain keys, are encrypted."""
    with Client([nodes[0].grpc], token=root) as admin:
        admin.admin.change_access(Role("patcher", (Grant(Right.READ, b"lot/"), Grant(Right.WRITE, b"lot/open/"))))
        token = admin.admin.create_user("patcher", roles=["patcher"])
        admin.batch([Set(key, "{}") for key in ("lot/open/1", "lot/closed/1", "other")])
    with Client([nodes[1].grpc], token=token) as client:
        seen: list[Any] = []
        for prefix in ("", "lot/"):
            with pytest.raises(AccessDenied):
                client.patch_matches({}, {"a": 1}, prefix=prefix, allow_scan=True)
            with pytest.raises(AccessDenied):
                client.query({}, prefix=prefix, allow_scan=True).patch_first({"a": 1})
        assert client.query({}, prefix="lot/open/", allow_scan=True).patch_first({"a": 0}).key == b"lot/open/1"
        assert client.patch_matches({}, {"a": 1}, prefix="lot/open/", allow_scan=True, on_progress=seen.append) == 1
        assert b"lot/" not in base64.urlsafe_b64decode(seen[0].resume_token + "==")
