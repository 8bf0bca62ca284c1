"""ReadIndex (section 6.4): a leader without a lease asks a majority to confirm that it is still the leader.

One round confirms all reads that arrived before the round was sent. Rounds are numbered within a term, and their
messages carry group and term, so that a late response does not count for another round.
"""

from .configuration import Configuration


class ReadIndexRounds[Pending]:
    """The reads of one group that wait for a round, and those of the round in flight."""

    def __init__(self) -> None:
        self.round = 0
        self._waiting: list[Pending] = []
        self._in_flight: list[Pending] = []
        self._acks: dict[str, None] = {}
        self.sent_at = 0.0

    def __bool__(self) -> bool:
        return bool(self._waiting or self._in_flight)

    def add(self, pending: Pending) -> None:
        self._waiting.append(pending)

    @property
    def is_in_flight(self) -> bool:
        return bool(self._in_flight)

    def begin_round(self, own_node: str, now: float) -> bool:
        """Begins a round for all waiting reads. False if there are none, or if another round is in flight."""
        if self._in_flight or not self._waiting:
            return False
        self._in_flight, self._waiting = self._waiting, []
        self.round += 1
        self.sent_at = now
        self._acks = {own_node: None}
        return True

    def receive_ack(self, node_id: str, round_number: int) -> None:
        if round_number == self.round and self._in_flight:
            self._acks[node_id] = None

    def has_quorum(self, configuration: Configuration) -> bool:
        """Whether a quorum has confirmed the round in flight."""
        return bool(self._in_flight) and configuration.has_quorum(lambda node: node in self._acks)

    def take_confirmed(self) -> list[Pending]:
        """Ends the round in flight, and returns its reads."""
        confirmed, self._in_flight = self._in_flight, []
        return confirmed

    def take_all(self) -> list[Pending]:
        """Removes and returns all reads, in flight or waiting."""
        reads = self._in_flight + self._waiting
        self._in_flight, self._waiting = [], []
        return reads
