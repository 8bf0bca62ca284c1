"""Whatever a node requests, the other one answers, and keeps running."""

import asyncio
from typing import Any

import pytest
from fuzz.choices import Choices
from fuzz.targets.transaction_steps import step_command
from hypothesis import given, settings
from hypothesis import strategies as st
from support.rows import set_of
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    ProposeRequest,
    QueryRequest,
    ReadRequest,
    Reply,
    Request,
)
from ringhold.node.state.statemachine.operations import Command

pytestmark = pytest.mark.long

GROUPS = st.integers(0, 4) | st.just(2**32 - 1)
LIMITS = st.sampled_from([0, 1, 1_000, 2**32 - 1])
STEPS = st.binary(max_size=60).map(lambda data: step_command(Choices(data), 1).encode())
COMMANDS = (
    STEPS
    | st.binary(max_size=12)
    | st.builds(
        lambda request_id, anchor_ms, key: Command(request_id, anchor_ms, set_of(key)).encode(),
        st.binary(max_size=2),
        st.sampled_from([0, 1, 1_000, 2**64 - 1]),
        st.sampled_from([b"", b"k", bytes(5_000)]),
    )
)
BODIES: st.SearchStrategy[dict[str, Any]] = st.one_of(
    st.builds(ReadRequest, group=GROUPS, keys=st.lists(st.binary(max_size=4)), stale=st.booleans()).map(
        lambda body: {"read": body}
    ),
    st.builds(
        ProposeRequest,
        groups=st.lists(GROUPS, max_size=3),
        commands=st.lists(COMMANDS, max_size=3),
        in_order=st.booleans(),
    ).map(lambda body: {"propose": body}),
    st.builds(
        QueryRequest,
        groups=st.lists(GROUPS, max_size=4),
        index=st.sampled_from(["", "a", "\0"]),
        start=st.binary(max_size=4),
        end=st.binary(max_size=4),
        descending=st.booleans(),
        limit=LIMITS,
        bytes_max=LIMITS,
        stale=st.booleans(),
        count_only=st.booleans(),
    ).map(lambda body: {"query": body}),
    st.lists(st.binary(max_size=17)).map(lambda ids: {"attempts": {"ids": ids}}),
    st.just({}),
)


@settings(max_examples=50)
@given(st.lists(BODIES, min_size=1, max_size=20))
@virtual_time
async def test_every_request_of_a_node_is_answered(bodies: list[dict[str, Any]]) -> None:
    """Groups that do not exist, limits of 0, commands that can't be parsed. The small cluster fails for any error."""
    async with small_cluster("a", is_checked=False) as cluster:
        answers: list[asyncio.Future[Reply]] = []
        for number, body in enumerate(bodies):
            answer = asyncio.get_running_loop().create_future()
            answers.append(answer)
            cluster.nodes["a"].service.serve(Request(id=number, timeout_ms=100, **body), answer.set_result)
        async with asyncio.timeout(5):
            await asyncio.gather(*answers)
