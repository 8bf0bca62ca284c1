"""Repeats the inputs that fuzzing has found. `make fuzz` looks for further ones."""

import pytest
from fuzz.all_targets import TARGETS
from fuzz.corpus import FOLDER, INPUT_BYTES_MAX, corpus_of
from fuzz.served_node import NO_USERS, served_node
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeRequest, ClusterOperation


@pytest.mark.long
@pytest.mark.parametrize("target", TARGETS)
def test_inputs_of_the_fuzzer_are_handled(target: str) -> None:
    """Each input is decoded or refused with a documented error, and so is one of no bytes."""
    check = TARGETS[target]
    check(b"")
    inputs = corpus_of(target).values()
    assert inputs, "run `make fuzz` to create its corpus"
    for data in inputs:
        assert len(data) <= INPUT_BYTES_MAX
        check(data)


@pytest.mark.parametrize("dry_run", [False, True])
@virtual_time
async def test_the_fuzzed_node_completes_a_change_of_the_cluster(dry_run: bool) -> None:
    """Random requests rarely get that far, so a fake that lacks a method of the real class would go unnoticed."""
    request = ChangeRequest(operations=[ClusterOperation(heal_after_s=600)], dry_run=dry_run)
    async with served_node(NO_USERS) as node:
        assert await node.call("ringhold.v1.Cluster/Change", request.SerializeToString(), "")


def test_every_target_runs() -> None:
    """`make fuzz` runs each module in targets/."""
    assert sorted(TARGETS) == sorted(path.stem for path in (FOLDER / "targets").glob("*.py"))
