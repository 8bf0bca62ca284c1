"""A leader's view of another member, with flow control (section 10.2; `tracker/progress.go` in etcd's raft)."""

from collections import deque
from dataclasses import dataclass, field
from math import inf

from .standing import LagClock

ENTRIES_PER_MESSAGE_MAX = 64
BYTES_PER_MESSAGE_MAX = 256 * 1024
BYTES_IN_FLIGHT_MAX = 1024 * 1024
MESSAGES_IN_FLIGHT_MAX = 64
"""Higher limits keep a slower follower busy, and cost memory on both nodes."""

STORED_ENTRIES_IN_FLIGHT_MAX = 512
"""The limit while the entries have to be read from storage. The member applies them all before its next write."""

GAIN_TIMEOUT_S = 30.0


@dataclass(slots=True)
class Gain:
    """Tracks whether a member is catching up: its lag has reached a new minimum within `GAIN_TIMEOUT_S`."""

    lag_min: float = 0
    until: float = -inf

    def observe(self, lag: int, now: float) -> None:
        if lag < self.lag_min:
            self.lag_min, self.until = lag, now + GAIN_TIMEOUT_S
        elif now >= self.until:
            self.lag_min = lag


@dataclass(slots=True)
class Progress:
    """What a leader knows of one member's log, and what it has sent to the member.

    While `is_probing`, the leader does not know up to where the logs match. It sends one message at a time to find out
    (section 3.5). Otherwise it sends messages without waiting for responses, because a session delivers all of them in
    order, or ends.
    """

    replica_id: int
    next: int
    """Index of the next entry to send."""
    match: int = 0
    """The member's log matches the leader's up to here, durably."""
    is_probing: bool = True
    is_paused: bool = False
    """A probe is in flight."""
    support_epoch: int = 0
    """The support epoch in the member's newest response in this term; 0 if there is none."""
    sent_index: int = 0
    """The highest index that was sent to the member in this term. It can't acknowledge a later entry of the term."""
    sent_commit: int = 0
    sent_replicated_index: int = 0
    sent_at: float = 0.0
    needs_snapshot: bool = False
    """The member has reported that its rows can't be used, whatever its log contains."""
    is_disk_full: bool = False
    """The member's disk is full, and a majority can do without the member. It gets no entries, so that its node can
    continue to run."""
    is_lost: bool = False
    """The member's node has answered GONE: the replica never votes or acknowledges again."""
    loss_generation: int = 0
    """The generation of the member's node when it answered GONE."""
    snapshot_offered_at: float = -inf
    pending_snapshot_index: int | None = None
    """A snapshot of this index is being sent to the member, which then needs the later entries."""
    pending_snapshot_until: float = -inf
    """The snapshot counts as aborted if there is no progress until then."""
    paced_until_bytes: float = 0.0
    """The `Log.appended_bytes` at which a paced member gets its next message (catch_up.py)."""
    gain: Gain = field(default_factory=lambda: Gain(lag_min=inf))
    lag: LagClock = field(default_factory=LagClock)
    _in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    """Last index and size of each message."""
    _bytes_in_flight: int = 0

    @property
    def is_position_unknown(self) -> bool:
        """Whether the member has acknowledged nothing in this term."""
        return self.is_probing and not self.match

    def is_beyond_log(self, first_index: int) -> bool:
        """Whether the member is known to have no use for the entries after `first_index`, until it has a snapshot."""
        if self.is_position_unknown:  # `needs_snapshot` is only a presumption then
            return self.is_lost
        return self.is_lost or self.needs_snapshot or self.match < first_index

    def observe_gain(self, last_index: int, away_s_max: float, now: float) -> None:
        """Updates `gain`. A member that begins to get entries is gaining. One without stops within `away_s_max`."""
        if self.support_epoch and not (self.needs_snapshot or self.is_disk_full):
            self.gain.observe(last_index - self.match, now)
        else:
            self.gain = Gain(lag_min=inf, until=min(self.gain.until, now + away_s_max))

    def may_send(self) -> bool:
        if self.is_lost:
            return False
        if self.is_probing:
            return not self.is_paused
        return len(self._in_flight) < MESSAGES_IN_FLIGHT_MAX and self._bytes_in_flight < BYTES_IN_FLIGHT_MAX

    def sent_entries(self, last_index: int, size: int, commit: int, now: float) -> None:
        """Records a message with entries up to `last_index`. `size`: bytes of the entries, 0 if there are none."""
        self.sent_at = now
        if last_index > self.sent_index:  # noqa: PLR1730 - max() costs more
            self.sent_index = last_index
        self.sent_commit = max(self.sent_commit, min(commit, last_index))
        if self.is_probing:
            self.is_paused = True
        elif size:
            self.next = last_index + 1
            self._in_flight.append((last_index, size))
            self._bytes_in_flight += size

    def maybe_update(self, index: int) -> bool:
        """Records that the logs match up to `index`. False if that was already known."""
        is_new = index > self.match
        if is_new:
            self.match = index
        if self.is_probing:
            self.is_probing = self.is_paused = False
            self.next = self.match + 1
            self._clear_in_flight()
        elif self.next <= self.match:
            self.next = self.match + 1
        while self._in_flight and self._in_flight[0][0] <= self.match:
            self._bytes_in_flight -= self._in_flight.popleft()[1]
        return is_new

    def clear_pending_snapshot(self, now: float) -> None:
        """Ends the pending snapshot if the member has installed it, or if it has timed out."""
        is_installed = not self.needs_snapshot and self.match >= (self.pending_snapshot_index or 0)
        if is_installed or now >= self.pending_snapshot_until:
            self.pending_snapshot_index = None

    def decrease_next(self, next_index: int) -> None:
        """Continues to probe at an earlier index, because the logs differ before `next`."""
        self.become_probe(max(self.match + 1, min(next_index, self.next - 1)))

    def restart_probe(self) -> None:
        """Probes again, because messages in flight may be lost."""
        self.become_probe(self.next if self.is_probing else self.match + 1)

    def become_probe(self, next_index: int) -> None:
        assert next_index > self.match, "the leader would forget what a member has acknowledged"
        self.is_probing = True
        self.is_paused = False
        self.sent_commit = 0
        self.snapshot_offered_at = -inf
        self.next = next_index
        self._clear_in_flight()

    def _clear_in_flight(self) -> None:
        self._in_flight.clear()
        self._bytes_in_flight = 0
