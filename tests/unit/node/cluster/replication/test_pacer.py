"""Background jobs slow down while commands are slow, but they always finish."""

from math import inf

import pytest
from support.groups_cluster import groups_cluster
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import pass_time, virtual_time

from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.replication.client_activity import ClientActivity
from ringhold.node.cluster.replication.command_latency import SAMPLES_MIN, WORK_EFFECT_S, CommandLatency
from ringhold.node.cluster.replication.pacer import FACTOR_MIN, GOOD_P99_S, GROWTH, Job, Pacer
from ringhold.node.cluster.replication.throttle import (
    BURST_S,
    BYTES_PER_S_MIN,
    LOOP_SHARE_MAX,
    PAUSE_S_MAX,
    WORK_S_MAX,
    Throttle,
    maintenance_throttle,
)
from ringhold.node.control.indexes.build_schedule import BuildSchedule

BASELINE_MS = 10.0
PER_S = 200


class Load:
    """A steady rate of commands, second after second."""

    def __init__(self) -> None:
        self.now = 0.0
        self.latency = CommandLatency(self.now)
        self.pacer = Pacer(self.latency, self.now)

    def pass_seconds(
        self, count: int, latency_ms: float, per_s: int = PER_S, *, is_transferring: bool = False
    ) -> list[float]:
        """Returns the pacer's factor at the end of each second."""
        factors = []
        for began in range(int(self.now), int(self.now) + count):
            if is_transferring:
                self.pacer.observe_work(Job.SNAPSHOT, began)
            for number in range(per_s):
                self.latency.observe(latency_ms / 1000, began + number / per_s)
            self.now = began + 1
            factors.append(
                self.pacer.observe_work(Job.SNAPSHOT, self.now) if is_transferring else self.pacer.rate_factor(self.now)
            )
        return factors


def test_the_p99_is_at_most_a_fifth_too_high() -> None:
    """It is never too low. Latencies above a minute count as a minute."""
    for latency_ms in [0.01, 0.4, 3.0, 20.0, 900.0, 70_000.0, 300_000.0]:
        latency = CommandLatency(0.0)
        for number in range(SAMPLES_MIN):
            latency.observe(latency_ms / 1000 if number >= SAMPLES_MIN - 2 else 0.0, 0.5)
        p99_s = latency.p99_s(0.5)
        assert p99_s is not None
        assert 0.99 <= p99_s / min(latency_ms / 1000, 67) <= 1.2


def test_one_slow_command_in_a_hundred_does_not_change_the_p99() -> None:
    """With too few commands there is no p99."""
    latency = CommandLatency(0.0)
    for number in range(100):
        assert (latency.p99_s(0.5) is None) is (number < SAMPLES_MIN)
        latency.observe(9.0 if number == 7 else 0.001, 0.5)
    assert latency.p99_s(0.5) == pytest.approx(0.001, rel=0.2)


def test_old_latencies_are_forgotten() -> None:
    """After some windows they no longer count, with or without new commands. The baseline stays."""
    for idle_s, per_s in ((10, 0), (10, PER_S)):
        load = Load()
        load.pass_seconds(1, 500.0)
        load.pass_seconds(idle_s, 1.0, per_s)
        recent = load.latency.p99_s(load.now)
        assert recent is None if not per_s else recent is not None and recent < 0.002
        assert load.latency.baseline_p99_s is not None


def test_the_baseline_ignores_latencies_during_transfers() -> None:
    """The same holds for some seconds afterwards."""
    load = Load()
    load.pass_seconds(10, BASELINE_MS)
    baseline = load.latency.baseline_p99_s
    load.pass_seconds(60, 300.0, is_transferring=True)
    load.pass_seconds(int(WORK_EFFECT_S) - 1, 300.0)
    assert load.latency.baseline_p99_s == baseline
    load.pass_seconds(200, 3 * BASELINE_MS)
    later = load.latency.baseline_p99_s
    assert baseline is not None
    assert later is not None
    assert later > 2 * baseline


def test_the_baseline_falls_quickly_and_rises_slowly() -> None:
    """It follows a load that has ended within seconds. A short disturbance hardly changes it."""
    load = Load()
    load.pass_seconds(100, 400.0, 10 * PER_S)
    load.pass_seconds(20, BASELINE_MS)
    assert load.latency.baseline_p99_s == pytest.approx(BASELINE_MS / 1000, rel=0.5)
    load.pass_seconds(4, 10 * BASELINE_MS)
    assert (load.latency.baseline_p99_s or 1.0) < 4 * BASELINE_MS / 1000


def test_the_rate_is_halved_while_commands_are_slow_and_then_recovers() -> None:
    """Down to the minimum, and then up in steps."""
    load = Load()
    assert load.pass_seconds(20, BASELINE_MS) == [1.0] * 20
    assert load.pass_seconds(40, BASELINE_MS, is_transferring=True)[-1] == 1.0
    falling = load.pass_seconds(8, 5 * BASELINE_MS, is_transferring=True)
    assert falling == [1 / 2, 1 / 4, *[FACTOR_MIN] * 6]
    growing = load.pass_seconds(40, BASELINE_MS, is_transferring=True)
    assert growing == sorted(growing)
    assert growing[-1] == 1.0
    assert growing[25] < 1.0


def test_transfers_start_slowly_if_there_are_commands() -> None:
    """Without commands they start at the full rate."""
    load = Load()
    load.pass_seconds(20, BASELINE_MS)
    factors = load.pass_seconds(10, BASELINE_MS, is_transferring=True)
    assert factors[0] <= FACTOR_MIN + GROWTH
    assert factors == sorted(factors)
    load.pass_seconds(2 * int(WORK_EFFECT_S), 1.0, 0)
    assert load.pass_seconds(10, 1.0, 0, is_transferring=True) == [1.0] * 10


def test_the_rate_stays_until_the_effect_is_measured() -> None:
    """After it was halved, it changes again only after enough commands or some seconds."""
    load = Load()
    load.pass_seconds(20, BASELINE_MS)
    load.pass_seconds(40, BASELINE_MS, is_transferring=True)
    assert load.pass_seconds(6, 5 * BASELINE_MS, 20, is_transferring=True) == [0.5, 0.5, 0.5, 0.25, 0.25, 0.25]
    assert load.pass_seconds(6, 5 * BASELINE_MS, 1, is_transferring=True)[-1] > 0.25


def test_the_rate_is_not_lowered_without_a_clear_reason() -> None:
    """If commands are less than twice as slow, still fast, or too few."""
    for baseline_ms, latency_ms, per_s in (
        (BASELINE_MS, 1.5 * BASELINE_MS, PER_S),
        (GOOD_P99_S * 100, GOOD_P99_S * 800, PER_S),
        (BASELINE_MS, 50 * BASELINE_MS, SAMPLES_MIN // 10),
    ):
        load = Load()
        load.pass_seconds(20, baseline_ms)
        load.pass_seconds(5, baseline_ms, 0)
        assert load.pass_seconds(20, latency_ms, per_s, is_transferring=True) == [1.0] * 20


def test_the_rate_is_not_lowered_without_a_baseline() -> None:
    """If a node transfers snapshots from its start on, it does not know the usual latency."""
    load = Load()
    assert load.pass_seconds(20, 500.0, is_transferring=True) == [1.0] * 20


@pytest.mark.parametrize("baseline_seconds", [0, 20])
def test_very_slow_commands_lower_the_rate_whatever_the_baseline(baseline_seconds) -> None:
    """A node that has just restarted has no baseline, or one from the time when it was catching up."""
    load = Load()
    load.pass_seconds(baseline_seconds, 1500.0)
    assert load.pass_seconds(10, 1500.0, is_transferring=True)[-1] == FACTOR_MIN


def test_the_rate_is_not_lowered_without_transfers() -> None:
    """Slow commands are then not the fault of snapshots."""
    load = Load()
    load.pass_seconds(20, BASELINE_MS)
    assert load.pass_seconds(20, 50 * BASELINE_MS) == [1.0] * 20


def test_the_rate_recovers_while_no_snapshot_is_transferred() -> None:
    """A later transfer starts at the full rate."""
    load = Load()
    load.pass_seconds(20, BASELINE_MS)
    load.pass_seconds(8, 5 * BASELINE_MS, is_transferring=True)
    load.now += 60
    assert load.pacer.rate_factor(load.now) == 1.0


def test_a_job_that_starts_under_load_never_raises_the_shared_rate() -> None:
    load = Load()
    load.pass_seconds(20, BASELINE_MS)
    jobs = [Job.BACKUP, Job.INDEX_BUILD, Job.SNAPSHOT, Job.BACKUP]
    assert [load.pacer.observe_work(job, load.now) for job in jobs] == [1, 1 / 2, FACTOR_MIN, FACTOR_MIN]


@pytest.mark.parametrize(
    ("round_trip_s", "factor", "partitions", "pause_s"),
    [(0, 1, 1, 0.02), (0, FACTOR_MIN, 1, 0.16), (0.05, 1, 3, 0.01), (0.05, FACTOR_MIN, 1, 0.50375), (0.5, 1, 4, 0)],
)
def test_a_build_rests_while_it_waits_for_the_network(round_trip_s, factor, partitions, pause_s) -> None:
    """Each step is 20 ms of work. A commit that is slower than the fastest one counts as load."""
    schedule = BuildSchedule()
    for commit_s in (round_trip_s, round_trip_s + 0.01):
        steps = schedule.partitions
        schedule.observe_commit(commit_s, round_trips=1)
        found_s = schedule.end_round(steps=steps, took_s=round_trip_s + 0.02 * steps, factor=factor)
    assert (schedule.partitions, found_s) == (partitions, pytest.approx(pause_s))


@virtual_time
async def test_transfers_finish_even_if_commands_stay_slow() -> None:
    """A hundred chunks take a predictable time at the minimum rate."""
    clock = LoopClock()
    for bytes_per_s_max, worked_s, expected_s in (
        (0, 0.002, 100 * 0.002 / LOOP_SHARE_MAX / FACTOR_MIN),  # unlimited: a share of the event loop
        (64_000_000, 0.0, 100 * 64_000 / (64_000_000 * FACTOR_MIN) - BURST_S),
        (2 * BYTES_PER_S_MIN, 0.0, 6.4e6 / BYTES_PER_S_MIN),  # the pacer keeps to the minimum
        (500_000, 0.0, 6.4e6 / 500_000),  # a limit below the minimum is not lowered
        (0, 5.0, 100 * WORK_S_MAX / LOOP_SHARE_MAX / FACTOR_MIN),  # the machine was suspended
    ):
        throttle = Throttle(clock=clock, bytes_per_s_max=bytes_per_s_max, pace=lambda _: FACTOR_MIN)
        started_at = clock.now()
        for _ in range(100):
            await throttle.spend(64_000, worked_s)
        assert clock.now() - started_at == pytest.approx(expected_s, rel=0.1)


@virtual_time
async def test_a_leader_measures_the_latency_of_its_commands() -> None:
    """From the proposal to the outcome. Followers measure nothing."""
    async with groups_cluster(1) as nodes:
        for number in range(SAMPLES_MIN):
            await propose(nodes["n1"].replication, 1, set_of(b"key", b"value"), request_id=b"%d" % number)
        now = LoopClock().now()
        assert (nodes["n1"].replication.command_latency.p99_s(now) or 0) > 0
        assert nodes["n2"].replication.command_latency.p99_s(now) is None
        await pass_time(2.0)
        assert (nodes["n1"].replication.command_latency.p99_s(LoopClock().now()) or 0) > 0
        assert (nodes["n1"].replication.command_latency.baseline_p99_s or 0) > 0


@pytest.mark.parametrize(
    ("has_calls", "has_writes", "worked_s", "pause_s"),
    [(False, False, 1.0, 0.0), (True, False, 1.0, 0.0), (True, True, 1.0, 2.0), (False, True, 100.0, PAUSE_S_MAX)],
)
@virtual_time
async def test_maintenance_gives_way_only_to_writes(has_calls, has_writes, worked_s, pause_s) -> None:
    clock = LoopClock()
    began_at = clock.now()
    clients = ClientActivity(latency := CommandLatency(began_at))
    clients.watch(lambda: has_calls)
    if has_writes:
        latency.observe(0.001, began_at)
    await maintenance_throttle(clock, Pacer(latency, began_at), clients, work_s_max=inf).spend(0, worked_s)
    assert clock.now() - began_at == pytest.approx(pause_s)
