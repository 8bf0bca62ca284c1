"""Turns the pacer's factor into the pauses of index builds, and the number of partitions that take a step together.

The time of a step grows with the load of all its replicas, so it is a better measure than the leader's CPU time. But
waiting for the network is not load. The fastest commit so far estimates that wait, as the base delay does in LEDBAT.
Pure. See docs/internals/network.md, "Background work".
"""

from math import inf

PARTITIONS_MAX = 4
"""Partitions in one round. Raising it speeds up builds between distant nodes, and makes their load less even."""


class BuildSchedule:
    """A *round* is one step in each of `partitions` partitions. Here, 60 ms of a step's 100 ms are the network's:

    >>> schedule = BuildSchedule()
    >>> schedule.observe_commit(0.06, round_trips=1)
    >>> schedule.end_round(steps=1, took_s=0.1, factor=1.0), schedule.partitions
    (0.0, 2)

    On nodes that lack CPU even the fastest commit is slow. So the lower the factor, the less waiting counts as rest:

    >>> schedule = BuildSchedule()
    >>> schedule.observe_commit(0.25, round_trips=1)
    >>> schedule.end_round(steps=1, took_s=0.25, factor=0.25), schedule.partitions
    (0.6875, 1)
    """

    def __init__(self) -> None:
        self.partitions = 1
        self._round_trip_s = inf
        self._waited_s = 0.0

    def observe_commit(self, commit_s: float, *, round_trips: int) -> None:
        """Note how long a step has waited for its quorum, and how many serial round trips it took in all."""
        self._round_trip_s = min(self._round_trip_s, commit_s)
        self.observe_round_trips(round_trips)

    def observe_round_trips(self, round_trips: int) -> None:
        """Note the serial round trips of a step. They count for nothing until a commit has shown how long one takes."""
        if self._round_trip_s < inf:
            self._waited_s = max(self._waited_s, round_trips * self._round_trip_s)

    def end_round(self, *, steps: int, took_s: float, factor: float) -> float:
        """Returns the pause. At the full rate a build rests as long as it works, and waiting counts as rest."""
        waited_s = min(self._waited_s, took_s) * factor
        self._waited_s = 0.0
        rest_s = (took_s - waited_s) / factor
        # Add as many steps as can take their rest during one round trip.
        further_steps = steps * min(waited_s, self._round_trip_s) / rest_s if rest_s else inf
        self.partitions = int(min(1 + further_steps, PARTITIONS_MAX))
        return max(0.0, rest_s - waited_s)
