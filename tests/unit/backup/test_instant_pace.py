"""The share of a node's time that reading an instant gets."""

import pytest

from ringhold.node.backups.pace import SHARE_MAX, SHARE_MIN, InstantPacer
from ringhold.node.replication.command_latency import CommandLatency
from ringhold.node.snapshots.throttle import LOOP_SHARE_MAX


def shares(rest_s, *latencies_s):
    """The share in each second of a backup with these latencies, after ten seconds at rest."""
    latency = CommandLatency(0.0)
    pacer, found = InstantPacer(latency), []
    for second, latency_s in enumerate([rest_s] * 10 + [*latencies_s]):
        for now in [second + number / 100 for number in range(100)]:
            if latency_s:
                latency.observe(latency_s, now)
            if second >= 10:
                found.append(pacer.observe_chunk(now) * LOOP_SHARE_MAX)
    return found[99::100]


@pytest.mark.parametrize(("rest_s", "during_s"), [(None, None), (0.001, 0.003), (0.01, 0.016), (None, 0.01)])
def test_a_light_load_leaves_the_full_share(rest_s, during_s):
    """From the first step on, also if waiting for steps triples the latency of very fast commands."""
    assert shares(rest_s, *[during_s] * 10) == [SHARE_MAX] * 10


@pytest.mark.parametrize("rest_s", [None, 0.004])
def test_suffering_commands_lower_it_until_they_recover(rest_s):
    """It never stops, and the baseline does not get used to the delays."""
    found = shares(rest_s, *[0.03] * 30, *[0.004] * 20)
    assert (found[5:30], found[-1]) == ([SHARE_MIN] * 25, SHARE_MAX)
