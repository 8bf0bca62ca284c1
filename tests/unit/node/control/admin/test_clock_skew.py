"""A node compares its wall clock with those in the heartbeats of its peers."""

from collections.abc import Sequence
from types import SimpleNamespace

import pytest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.control.admin.clock_skew import ClockSkew

NOW_S = 1_800_000_000
HOUR_S = 3_600


def clock_skew(round_trip_s: float | None = 0, live: Sequence[str] = "ab") -> ClockSkew:
    return ClockSkew(
        name="own~2",
        name_of=str,
        acknowledged_sent_at=lambda *_: None if round_trip_s is None else 100 - round_trip_s,
        live_peers=lambda: live,
        wall_clock_ms=lambda: NOW_S * 1000,
        clock=SimpleNamespace(now=lambda: 100),
    )


def hear(skew: ClockSkew, **seconds_behind: int) -> float:
    for peer, behind_s in seconds_behind.items():
        skew.receive_heartbeat(peer, Heartbeat(wall_clock_ms=(NOW_S - behind_s) * 1000))
    return skew.skew_s()


@pytest.mark.parametrize("delay_s", [0, 30, 60])
def test_a_slow_link_is_no_skew_and_hides_none(delay_s: int) -> None:
    """However the round trip of a minute is divided between the two directions."""
    assert hear(clock_skew(60), a=delay_s, b=delay_s) == 0
    for skew_s in (HOUR_S, -HOUR_S):
        assert hear(clock_skew(60), a=skew_s + delay_s, b=skew_s + delay_s) == pytest.approx(skew_s, abs=66)


def test_a_heartbeat_of_unknown_age_proves_nothing() -> None:
    assert hear(clock_skew(None), a=HOUR_S, b=HOUR_S) == 0


@pytest.mark.parametrize(
    ("seconds_behind", "skew_s"),
    [
        ({"a": HOUR_S, "a~2": HOUR_S, "a~3": HOUR_S, "b": 0}, 0),
        ({"own": 0, "own~3": 0, "a": HOUR_S, "b": HOUR_S}, HOUR_S),
    ],
)
def test_a_machine_counts_once_however_many_processes_it_has(seconds_behind: dict[str, int], skew_s: int) -> None:
    assert hear(clock_skew(live=list(seconds_behind)), **seconds_behind) == skew_s


def test_a_dead_peer_is_left_out() -> None:
    assert hear(clock_skew(live="a"), a=0, b=HOUR_S, c=HOUR_S) == 0


def test_a_peer_of_an_earlier_release_is_left_out() -> None:
    """Also one that has been rolled back."""
    skew = clock_skew(live="a")
    assert hear(skew, a=HOUR_S) == HOUR_S
    skew.receive_heartbeat("a", Heartbeat())
    assert skew.skew_s() == 0
