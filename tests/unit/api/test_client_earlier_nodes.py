"""What a client makes of other releases. tests/releases/test_other_clients.py runs the real ones."""

import re
from decimal import Decimal

import pytest
from support.client_core import PARTITIONS, core_with_topology, error, new_core, next_attempt, only_call, topology
from surface.facts import RELEASES

from ringhold import InvalidRequest, Patch, Unsupported
from ringhold.api._internal.wire.changes import check_change
from ringhold.api.client._core.calls import AttemptFailed
from ringhold.api.client._core.earlier_nodes import (
    LAST_FIELD_OF_FIRST_RELEASE,
    edits_of,
    explained,
    is_of_first_release,
    refusal_for_first_release,
)
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2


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


@pytest.mark.parametrize(
    ("kind", "level"), [(queries_pb2.QueryRequest, "3"), (queries_pb2.DeleteByCriteriaRequest, "4")]
)
def test_an_unknown_method_names_the_level_that_has_it(kind, level):
    assert explained(error("UNIMPLEMENTED"), kind()).details["needed_level"] == level


def test_a_node_without_healing_says_what_to_upgrade():
    """To it the operation is empty, because it does not know the field."""
    with pytest.raises(InvalidRequest) as refusal:
        check_change(cluster_pb2.ChangeRequest(operations=[{}]))
    error = explained(refusal.value, cluster_pb2.ChangeRequest(operations=[{"heal_after_s": 0}]))
    assert isinstance(error, Unsupported)
    assert "healing needs feature level 3" in str(error)


@pytest.mark.parametrize(("level", "converting"), [(3, b""), (4, b'[{"$numberDecimal":"1.5"}]')])
@pytest.mark.parametrize("kind", ["patch", "batch", "transaction"])
def test_a_retry_keeps_its_edits_when_the_level_is_raised(kind, level, converting):
    """With other ones, a patch that was applied would fail as a reused request id."""
    core = core_with_topology()
    core.routing.feature_level = level
    patch = Patch("k", remove={"prices": [Decimal("1.5")]})
    parts = kv_pb2.TransactRequest()
    patch._fill(parts.then.add().patch)
    call = {
        "patch": core.mutate(patch),
        "batch": only_call(core.batch([patch], None, None)),
        "transaction": core.transact(parts, None, None, None),
    }[kind]
    call.start(0.0)
    core.routing.feature_level = 4
    again = next_attempt(call, call.handle(AttemptFailed(error("NO_ANSWER")), 0.1), 0.2)
    (edit,) = edits_of(again.request)[0].fields
    assert (edit.operand, edit.converting_operand) == (b'["1.5"]', converting)
