"""The metrics of a simulated node."""

from simulation.world.machines import Machine

from ringhold.node.base.runtime.event_loop import idle_s
from ringhold.node.cluster.peers.unauthenticated_callers import UnauthenticatedCallers
from ringhold.node.server.admission.admission import Admission
from ringhold.node.server.admission.unread_answers import UnreadAnswers
from ringhold.node.server.metrics.call_counters import CallCounters
from ringhold.node.server.metrics.metrics import NodeCollector
from ringhold.node.server.metrics.metrics_page import MetricsPage

from .events import ignore_log


async def scrape(machine: Machine, calls: CallCounters | None = None) -> str:
    """The text of /metrics, without the metrics of the process."""
    assert machine.node is not None
    clock = machine.node._clock
    collector = NodeCollector(
        node=machine.node,
        engine=machine.engine,
        rate_limited={},
        calls=calls or CallCounters(UnreadAnswers(1)),
        admission=Admission(bytes_max=1, requests_max=1, clock=clock, idle_s=idle_s),
        refused_callers=UnauthenticatedCallers(warn=ignore_log, clock=clock),
        clock=clock,
    )
    return (await MetricsPage([collector.collect], clock).text()).decode()


async def samples_of(machine: Machine, calls: CallCounters | None = None) -> dict[str, float]:
    """The value of each series, by its name without `ringhold_` and with its labels."""
    lines = (line.rpartition(" ") for line in (await scrape(machine, calls)).splitlines() if not line.startswith("#"))
    return {name.removeprefix("ringhold_"): float(value) for name, _, value in lines}
