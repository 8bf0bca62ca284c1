"""What a client knows of one address, and every way in which that changes. No I/O.

`Routing` (routing.py) has a record for each address, and chooses among them. The events change `Reach` as follows:

| Event                        | From                  | To         |
|------------------------------|-----------------------|------------|
| A call is answered           | any                   | SERVING    |
| That answer is OVERLOADED    | SERVING               | OVERLOADED |
| A call fails at the address  | any                   | FAILED     |
| A probe fails                | NEW, FAILED           | FAILED     |
| A probe is answered          | NEW, FAILED, ASSUMED  | PROBED     |
| A probe is answered          | OVERLOADED            | SERVING    |
| No probe can be started      | NEW, FAILED           | ASSUMED    |

See docs/internals/network.md, "The client's choice of an address".
"""

from dataclasses import dataclass
from enum import Enum, auto
from math import inf
from random import Random

from ringhold.core.wire.backoff import longest_pause_s

from .config import ClientConfig

QUICK_RECONNECTIONS_MAX = 4
"""After this many new connections to a load balancer without an answer, each gets the whole `connect_timeout_s`,
because its handshake may be slow. Lower: a call has fewer chances if the balancer keeps choosing a frozen node."""


class Reach(Enum):
    NEW = auto()
    """It has neither answered nor failed."""
    FAILED = auto()
    """It has not answered since its last failure."""
    ASSUMED = auto()
    """It could not be probed, so a call must find out."""
    PROBED = auto()
    """It has answered a probe, as any gRPC server would, but no call yet."""
    SERVING = auto()
    """It has answered a call, and not failed since."""
    OVERLOADED = auto()
    """It serves, but its last answer was a refusal."""


UNREACHED = (Reach.NEW, Reach.FAILED)


@dataclass(slots=True)
class AddressHealth:
    reach: Reach = Reach.NEW
    answered_at: float = -inf
    """When it last answered a call or a probe."""
    has_ever_answered: bool = False
    """Whether its reach has ever been another than NEW or FAILED."""
    next_probe_at: float = -inf
    """The earliest time, so that it has one probe at a time."""

    # Since it last answered a call. A probe does not reset these, because a node may answer one but not serve.
    failures: int = 0
    backoff_ends_at: float = -inf
    """Until then it is left alone, if others are ready."""
    reconnections: int = 0

    reconnected_at: float | None = None
    """When the client last gave up its connection. The next attempt opens a new one."""
    is_suspect: bool = False
    """Whether gossip reports its node as suspect or gone."""
    avoided_until: float = -inf
    """Set if it answers, but lacks a quorum or refuses this client."""

    @property
    def is_reached(self) -> bool:
        return self.reach not in UNREACHED

    @property
    def has_served(self) -> bool:
        """Whether it has answered a call, and not only a probe, since it last failed."""
        return self.reach in (Reach.SERVING, Reach.OVERLOADED)

    @property
    def is_answering(self) -> bool:
        """Whether `answered_at` speaks for it. An overloaded node that has answered last would get every retry."""
        return self.reach in (Reach.PROBED, Reach.SERVING)

    def is_ready(self, now: float) -> bool:
        return self.reach not in UNREACHED and not self.is_suspect and now >= self.avoided_until

    def may_work(self, now: float) -> bool:
        """Whether it is worth a probe, or an attempt if no address is ready."""
        return not self.is_suspect and now >= self.backoff_ends_at

    def record_answer(self, now: float) -> None:
        """Records the answer to a call. It overrides what gossip has reported."""
        self.reach, self.answered_at, self.has_ever_answered = Reach.SERVING, now, True
        self.failures, self.backoff_ends_at, self.reconnections = 0, -inf, 0
        self.is_suspect = False

    def record_overload(self) -> None:
        self.reach = Reach.OVERLOADED

    def record_failure(self, now: float, config: ClientConfig, rng: Random) -> None:
        """Starts a backoff, which is twice as long for each failure in a row."""
        self.reach = Reach.FAILED
        if now >= self.backoff_ends_at:  # calls that fail together count as one failure
            self.failures += 1
        backoff_s = longest_pause_s(self.failures - 1, config.endpoint_backoff_s_min, config.endpoint_backoff_s_max)
        self.backoff_ends_at = now + backoff_s * rng.uniform(0.5, 1.0)

    def record_probe_answer(self, now: float) -> None:
        self.reach = Reach.SERVING if self.has_served else Reach.PROBED
        self.answered_at, self.has_ever_answered = now, True

    def assume_answer(self, now: float) -> None:
        """Lets calls try an address that can't be probed, once its backoff has ended."""
        self.next_probe_at = -inf
        if now >= self.backoff_ends_at:
            self.reach, self.has_ever_answered = Reach.ASSUMED, True

    def replace_connection(self, now: float, config: ClientConfig) -> bool:
        """Gives up the connection and returns True, unless it is young: calls that fail together replace it once."""
        kept_s = config.attempt_timeout_s if self.reconnections < QUICK_RECONNECTIONS_MAX else config.connect_timeout_s
        if self.reconnected_at is not None and now - self.reconnected_at < kept_s:
            return False
        self.reconnected_at = now
        if self.failures:  # otherwise it has answered, with a lack of quorum
            self.reconnections += 1
        return True
