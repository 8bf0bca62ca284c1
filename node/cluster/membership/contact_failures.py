"""Explains why a node that looks for its cluster has no contact with other nodes, in either direction.

Nodes need to call each other. If this node's requests fail, their errors say why. If the others' requests fail, this
node sees no error, but it can tell from their silence: gossip calls every new process back at its advertised address
before it believes in it. See docs/operate/troubleshoot.md, "A node cannot join".
"""

from collections.abc import Iterable

from ringhold.gossip.core.member import Member, MemberState
from ringhold.gossip.ports import IncompatiblePeer, OtherCluster
from ringhold.ring.node import NodeDescriptor, first_process_name

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit
from .gossip_refusal_log import REASON_LENGTH_MAX

CALL_BACK_S_MAX = 10.0
"""How long a node waits for the first call after it has met another node. The call normally takes one round trip."""


def unreachable_text(http_address: str) -> str:
    return f"other nodes answer, but none of them has reached this node at {http_address}"


UNREACHABLE_ADVICE = "Open that port in the firewall, or set --advertise-http to an address that they can reach"


class ContactFailures:
    """The last error at each address, which is logged when it changes, and whether other nodes reach this one."""

    def __init__(self, *, own: NodeDescriptor, timeout_factor: float, clock: Clock, log: EventLog) -> None:
        self._own = own
        self._call_back_s_max = CALL_BACK_S_MAX * timeout_factor
        self._clock = clock
        self._log = log
        self._log_limit = LogRateLimit()
        self._errors: dict[str, Exception] = {}
        self._was_called = False
        self._met_at: float | None = None

    def record_failure(self, address: str, error: Exception) -> None:
        last = self._errors.get(address)
        self._errors[address] = error
        reason = str(error)[:REASON_LENGTH_MAX]
        if last is not None and str(last) == str(error):
            return
        if self._log_limit.admit(f"{address} {reason}", self._clock.now()) is None:  # two errors may alternate
            return
        if isinstance(error, OtherCluster):
            self._log("other_cluster_found", address=address, reason=reason)
        else:
            self._log("bootstrap_request_failed", address=address, reason=reason)

    def record_answer(self, address: str) -> None:
        self._errors.pop(address, None)

    def is_other_cluster(self, address: str) -> bool:
        return isinstance(self._errors.get(address), OtherCluster)

    def last_error(self, addresses: Iterable[str]) -> str:
        """The most telling of the last errors at these addresses; empty if all have answered."""
        errors = [self._errors[address] for address in addresses if address in self._errors]
        wrong_settings = [error for error in errors if isinstance(error, IncompatiblePeer)]
        return str((wrong_settings or errors)[0])[:REASON_LENGTH_MAX] if errors else ""

    def record_caller(self, caller: Member) -> None:
        """Record that a gossip request has arrived."""
        self._was_called = self._was_called or self._is_remote(caller)

    def is_unreachable(self, members: Iterable[Member]) -> bool:
        """Whether some of these members of gossip have been answering for a while, but nobody has called back."""
        if self._was_called or not any(each.state is MemberState.ALIVE and self._is_remote(each) for each in members):
            self._met_at = None
            return False
        if self._met_at is None:
            self._met_at = self._clock.now()
        return self._clock.now() - self._met_at >= self._call_back_s_max

    def _is_remote(self, member: Member) -> bool:
        """The processes of one machine reach each other whatever its firewall does."""
        return first_process_name(member.node.name) != first_process_name(self._own.name)
