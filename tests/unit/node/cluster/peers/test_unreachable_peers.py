"""Peers without a connection are logged and reported in the status."""

from collections.abc import Callable

import pytest
from support.network_peers import UNUSED_ADDRESS, Peer, connect_all, peers, wait_for

from ringhold.node.cluster.peers.dial_log import WARN_AFTER_S, DialLog


class Warnings(list[tuple[str, dict[str, object]]]):
    """Records log events."""

    def __call__(self, event: str, /, **figures: object) -> None:
        self.append((event, figures))


def dial_log(warnings: Warnings, is_ready: Callable[[], bool] = lambda: True) -> DialLog:
    return DialLog(warn=warnings, name_of=lambda node_id: f"name-{node_id}", is_ready=is_ready)


@pytest.fixture
def warnings() -> Warnings:
    return Warnings()


def test_a_short_interruption_is_not_logged(warnings: Warnings) -> None:
    """A peer that restarts is back in time."""
    dials = dial_log(warnings)
    dials.record_failure("b", "Frame", "h:1", "refused", 0.0)
    assert dials.unreachable()["b"].error == "refused"
    dials.record_failure("b", "Frame", "h:1", "refused", WARN_AFTER_S - 0.1)
    dials.record_success("b", "Frame")
    assert (warnings, dials.unreachable()) == ([], {})


def test_an_unreachable_peer_is_logged_at_a_limited_rate(warnings: Warnings) -> None:
    """With address, error and duration. Its return is logged once."""
    dials = dial_log(warnings)
    for second in range(100):
        dials.record_failure("b", "Frame", "h:1", "refused", float(second))
    assert warnings[0] == (
        "peer_unreachable",
        {"peer": "name-b", "address": "h:1", "error": "refused", "seconds": 3},
    )
    assert len(warnings) == 4
    dials.record_success("b", "Frame")
    assert warnings[4:] == [("peer_reachable", {"peer": "name-b"})]


def test_a_node_that_is_not_ready_logs_no_unreachable_peers(warnings: Warnings) -> None:
    """Nodes that start together do not reach each other at first."""
    is_ready = False
    dials = dial_log(warnings, lambda: is_ready)
    for second in range(10):
        dials.record_failure("b", "Frame", "h:1", "not a member", float(second))
    assert warnings == []
    is_ready = True
    dials.record_failure("b", "Frame", "h:1", "not a member", 10.0)
    assert len(warnings) == 1


def test_one_failed_connection_is_enough(warnings: Warnings) -> None:
    """gRPC may fail while HTTP works."""
    dials = dial_log(warnings)
    dials.record_failure("b", "Frame", "h:1", "refused", 0.0)
    dials.record_failure("b", "RaftFrame", "h:2", "refused, too", 1.0)
    dials.record_success("b", "RaftFrame")
    assert dials.unreachable()["b"].address == "h:1"
    dials.retain(["c"])
    assert dials.unreachable() == {}


def test_long_errors_are_truncated(warnings: Warnings) -> None:
    """Another server may answer at the address of the peer."""
    dials = dial_log(warnings)
    dials.record_failure("b", "Frame", "h:1", "x" * 10_000, 0.0)
    assert len(dials.unreachable()["b"].error) < 1_000


async def test_the_connection_error_is_reported() -> None:
    """Only the node that opens the connection knows it."""
    async with peers("a", "b") as (a, b):
        a.transport.set_peers({"b": UNUSED_ADDRESS})
        b.transport.set_peers({"a": a.address})
        await wait_for(lambda: "refused" in errors_of(a).get("b", ""))
        await wait_for(lambda: failures_of(a) == ["connection refused"] * 3)
        assert a.transport.unreachable()["b"].address == "127.0.0.1:1"
        assert errors_of(b) == {"a": ""}
        connect_all(a, b)
        await wait_for(lambda: not errors_of(a) and not errors_of(b))


async def test_the_reason_of_a_refusal_is_reported() -> None:
    """For all three connections."""
    async with peers("a", "b") as (a, b):
        a.transport.set_peers({"b": b.address})
        await wait_for(lambda: errors_of(a) and len(failures_of(a)) == 3)
        assert failures_of(a) == ["node a is not a member"] * 3


def failures_of(peer: Peer) -> list[str]:
    """The errors of all three connections to b."""
    return [each.error for _, each in peer.transport._dials._peers["b"].by_kind.values()]


def errors_of(peer: Peer) -> dict[str, str]:
    return {peer_id: each.error for peer_id, each in peer.transport.unreachable().items()}
