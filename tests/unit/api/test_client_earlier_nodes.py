"""What a client makes of other releases. tests/releases/test_other_clients.py runs the real ones."""

import re

import pytest
from support.client_core import PARTITIONS, new_core, topology
from surface.facts import RELEASES

from ringhold import InvalidRequest, Unsupported
from ringhold.api._internal.wire.changes import check_change
from ringhold.api.client._core.access import access_list_of, authenticated_user_of
from ringhold.api.client._core.earlier_nodes import (
    LAST_FIELD_OF_FIRST_RELEASE,
    explained,
    is_of_first_release,
    refusal_for_first_release,
)
from ringhold.api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2


def test_the_table_has_the_fields_of_the_first_release():
    """As its recorded contract has them."""
    contract = (RELEASES / "21e0793.txt").read_text().replace("message Change ", "message ClusterOperation ")
    for kind, last in LAST_FIELD_OF_FIRST_RELEASE.items():
        (fields,) = re.findall(rf"ringhold/v1/\w+.proto: message {kind.__name__} (.*)", contract)
        assert sorted(map(int, re.findall(r"= (\d+);", fields))) == list(range(1, last + 1))


def test_a_refusal_names_the_version_of_the_nodes():
    """Users know a release by the name that the manual gives it."""
    refusal = refusal_for_first_release(kv_pb2.SetRequest(key=b"a", ttl_ms=1))
    assert "0.1.0 with storage format 1, which does not know `ttl_ms`" in str(refusal)


def test_a_node_that_knows_no_leader_is_not_of_the_first_release():
    """Else a client that starts with its cluster would refuse conditions for ever."""
    assert not is_of_first_release(cluster_pb2.TopologyResponse(partitions=[{"replicas": [0]}]))


def test_the_first_release_has_no_hash_tags():
    """The anchor of a mutation must come from the partition that the nodes choose."""
    answer = topology()
    for partition in answer.partitions:
        partition.ClearField("leader_age_ms")
    routing = new_core().routing
    routing.update_topology(answer, "a:1", 0)
    assert {routing.partition_of(b"{tag}%d" % number) for number in range(50)} == set(range(PARTITIONS))


def test_a_right_of_a_later_release_asks_for_an_upgrade():
    """It is no internal error, and is not left out."""
    grants = [{"right": 99}]
    with pytest.raises(Unsupported, match="upgrade"):
        access_list_of(auth_pb2.ListAccessResponse(roles=[{"name": "later", "grants": grants}]))
    with pytest.raises(Unsupported, match="upgrade"):
        authenticated_user_of(auth_pb2.WhoAmIResponse(grants=grants))


def test_a_node_without_healing_says_what_to_upgrade():
    """To it the operation is empty, because it does not know the field."""
    with pytest.raises(InvalidRequest) as refusal:
        check_change(cluster_pb2.ChangeRequest(operations=[{}]))
    error = explained(refusal.value, cluster_pb2.ChangeRequest(operations=[{"heal_after_s": 0}]))
    assert isinstance(error, Unsupported)
    assert "healing needs feature level 3" in str(error)
