"""How large the steps of this node's index builds are, how many run at once, and how long the pauses are (P8).

Without clients a build takes large steps and never rests. It looks for clients again before each round, so it gives way
to the first one within a fraction of a second. See docs/internals/network.md, "Background work".
"""

from collections.abc import Iterator
from contextlib import contextmanager
from math import ceil

from ringhold.core.wire.batch_sizes import RECOVERY_GROWTH, SHRINKING

from ...cluster.replication.client_activity import Load
from ...cluster.replication.pacer import Job
from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...requests.router.failures import PEER_ERRORS
from .build_schedule import PARTITIONS_MAX, BuildSchedule

STEP_RECORDS_MAX = 768
"""The records of a step without clients. Raising it saves commits, and blocks each replica's event loop for longer."""
PACED_STEP_RECORDS_MAX = 256
"""The limit while clients call, but write to no partition that this node leads."""
SMALL_STEP_RECORDS_MAX = 64
"""The limit while clients write, whose commands wait behind a step on every replica. Also that of a transaction."""

PAUSE_S_MIN, PAUSE_S_MAX = 0.001, 0.25

CLAIMING_S_MAX = 3.0
"""How long a build may wait for locks and other partitions, before the other builds go on."""
CLAIMING_ROUND_TRIPS = 5
"""Preparing and finishing the claims take two each, through other leaders, and the decision takes one."""


class BuildPace:
    """A *round* is `steps_at_once` steps, followed by `rest`."""

    def __init__(self, *, context: NodeContext, replication: Replication) -> None:
        self.schedule = BuildSchedule()
        self._context = context
        self._pacer = replication.pacer
        self._clients = replication.client_activity
        self._transaction_records_max = SMALL_STEP_RECORDS_MAX

    def restart(self) -> None:
        """Forget what earlier builds have measured."""
        self.schedule = BuildSchedule()

    @property
    def _load(self) -> Load:
        return self._clients.load(self._context.clock.now())

    @property
    def steps_at_once(self) -> int:
        return PARTITIONS_MAX if self._load is Load.IDLE else self.schedule.partitions

    @property
    def records_max(self) -> int:
        """The records or the claims in one command."""
        by_load = {Load.IDLE: STEP_RECORDS_MAX, Load.CALLS: PACED_STEP_RECORDS_MAX, Load.WRITES: SMALL_STEP_RECORDS_MAX}
        return min(STEP_RECORDS_MAX, by_load[self._load])

    @property
    def transaction_records_max(self) -> int:
        return min(STEP_RECORDS_MAX, self._transaction_records_max)

    @property
    def claiming_s_max(self) -> float:
        return CLAIMING_S_MAX * self._context.settings.timeout_factor

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Encloses one that locks claims. They shrink after a failure: on slow nodes a full one might never finish."""
        try:
            yield
        except PEER_ERRORS:
            self._transaction_records_max = ceil(self._transaction_records_max / SHRINKING)
            raise
        grown = ceil(self._transaction_records_max * RECOVERY_GROWTH)
        self._transaction_records_max = min(grown, SMALL_STEP_RECORDS_MAX)

    async def rest(self, *, steps: int, began: float) -> None:
        """Pause after a round."""
        now, load = self._context.clock.now(), self._load
        factor = self._pacer.observe_work(Job.INDEX_BUILD, now)
        if load is not Load.WRITES:
            factor = 1.0
        pause_s = self.schedule.end_round(steps=steps, took_s=now - began, factor=factor)
        if load is Load.IDLE:
            pause_s = 0.0
        # Slow steps always reach the limit, so a fixed one would disable the pacer on slow nodes.
        await self._context.clock.sleep(min(max(pause_s, PAUSE_S_MIN), PAUSE_S_MAX / factor))
