"""The ticket with which a transaction queues for contended keys, as in Lamport's bakery algorithm. No I/O.

A ticket's number exceeds those that the transaction's reads have reported, and is the same in the queues of all keys.
So transactions are served in order of arrival, and never wait for each other in a cycle. A ticket has its *turn* when
it is first on all nodes. A turn only saves work: if a node does not grant it, the transaction competes without one. See
docs/internals/transactions.md.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from math import ceil, inf
from typing import cast

from xxhash import xxh3_64_digest

from ringhold.core.wire.commands import REQUEST_ID_BYTES

from ...proto.ringhold.v1.turns_pb2 import EndTurnRequest, TakeTurnRequest
from ..results import Record
from .calls import (
    QUEUED_KEYS_MAX,
    AttemptFailed,
    Call,
    CallContext,
    Effect,
    Event,
    Finish,
    ResponseReceived,
    SendRequest,
)
from .routing import ENDPOINT_FAILURES

RENEW_S = 0.5
"""A request waits for at most this time, and the ticket is renewed on the other nodes in between. A node keeps it for
2 s, so a run has at least a second."""

END_S_MAX = 0.25
"""How long a node may take to remove a ticket. Otherwise the ticket expires."""

NUMBER_MAX = 2**64 - 1

CANDIDATES_MAX = 256
"""The most jobs that a worker reads to find one that is not reserved."""


@dataclass(slots=True)
class NodeEntry:
    """The keys of a ticket on one node, and that node's last answer."""

    read_keys: list[bytes] = field(default_factory=list)
    written_keys: list[bytes] = field(default_factory=list)
    renewed_at: float = -inf
    is_first: bool = False


class TurnTicket:
    """The ticket of one transaction. `addresses` are the nodes that may hold it. If there are any, call `end`."""

    def __init__(self, context: CallContext) -> None:
        self.addresses: set[str] = set()
        self.has_turn = False
        self.ticket_id = b""
        self.number = 0
        self._context = context

    def has_rivals(self, keys: Collection[bytes]) -> bool:
        """Whether the last read of one of the keys has found tickets in its queue."""
        return any(self._context.queued_keys.last_ticket(key) for key in keys)

    def take(self, read: Collection[bytes], written: Collection[bytes], deadline: float) -> Call[bool]:
        """The call that waits for the turn. A ticket that is taken again keeps its number, also with other keys."""
        if not self.addresses:
            last = max(map(self._context.queued_keys.last_ticket, {*read, *written}), default=0)
            self.number = min(last + 1, NUMBER_MAX)
            self.ticket_id = self._context.rng.randbytes(REQUEST_ID_BYTES)
        self.has_turn = False
        keys = dict.fromkeys(read, False) | dict.fromkeys(written, True)  # True for a written key
        return cast("Call[bool]", TakeTurnCall(context=self._context, ticket=self, keys=keys, deadline=deadline))

    def take_last(self, key: bytes, deadline: float) -> Call[bool]:
        """The call that waits for the turn of one key, which need not have a record. Its node chooses the number."""
        call = self.take((), [key], deadline)
        self.number = 0
        return call

    def reservation(self, prefix: bytes) -> "Reservation":
        return Reservation(self._context, prefix)

    def note_rivals(self, key: bytes, *, are_there: bool) -> None:
        """Sets what `has_rivals` says of a key that is not read."""
        self._context.queued_keys.observe(key, int(are_there))

    def end(self) -> Call[None]:
        """The call that lets the next transactions run."""
        self.has_turn = False
        return cast("Call[None]", EndTurnCall(self._context, self))


class TakeTurnCall:
    """Waits for a ticket's turn, and returns whether it had to wait. It gives up at a failure or the deadline."""

    def __init__(self, *, context: CallContext, ticket: TurnTicket, keys: dict[bytes, bool], deadline: float) -> None:
        self._context = context
        self._ticket = ticket
        self._keys = keys
        self._deadline = deadline
        self._entries: dict[str, NodeEntry] = {}
        self._address = ""
        self._has_waited = False

    def start(self, now: float) -> Effect[bool]:
        for key, writes in self._keys.items():
            if (address := ticket_node_of(self._context, key, now)) is None:
                return Finish(False)
            entry = self._entries.setdefault(address, NodeEntry())
            (entry.written_keys if writes else entry.read_keys).append(key)
        # After a change of keys or leaders, the ticket would be in the way on a node that it no longer needs.
        for address in sorted(self._ticket.addresses):
            self._entries.setdefault(address, NodeEntry())
        return self._next_request(now)

    def handle(self, event: Event, now: float) -> Effect[bool]:
        if isinstance(event, AttemptFailed):
            if event.error.reason in ENDPOINT_FAILURES:
                self._context.routing.mark_unreachable(self._address, now)
            return Finish(self._has_waited)
        assert isinstance(event, ResponseReceived)
        entry = self._entries[self._address]
        entry.renewed_at = now
        entry.is_first = event.response.is_first
        self._has_waited |= not entry.is_first
        return self._next_request(now)

    def _next_request(self, now: float) -> Effect[bool]:
        behind = [address for address, entry in self._entries.items() if not entry.is_first]
        if not behind:
            self._ticket.has_turn = True
            return Finish(self._has_waited)
        if now >= self._deadline:
            return Finish(self._has_waited)
        due = [address for address, entry in self._entries.items() if now - entry.renewed_at >= RENEW_S]
        if due:
            # The oldest first, or slow responses could keep the ticket from ever reaching the last node.
            self._address = min(due, key=lambda address: self._entries[address].renewed_at)
            wait_s = 0.0
        else:
            self._address = behind[0]
            wait_s = min(RENEW_S, self._deadline - now)
        ticket, entry = self._ticket, self._entries[self._address]
        ticket.addresses.add(self._address)
        request = TakeTurnRequest(
            ticket_id=ticket.ticket_id,
            number=ticket.number,
            read_keys=entry.read_keys,
            written_keys=entry.written_keys,
            wait_ms=ceil(1000 * wait_s),
        )
        timeout_s = wait_s + self._context.config.attempt_timeout_s
        return SendRequest(self._address, request, timeout_s, self._context.routing.metadata)


class EndTurnCall:
    """Removes a ticket from its nodes. It never fails, because a ticket that stays expires."""

    def __init__(self, context: CallContext, ticket: TurnTicket) -> None:
        self._context = context
        self._ticket = ticket

    def start(self, _now: float) -> Effect[None]:
        if not self._ticket.addresses:
            return Finish(None)
        self._ticket.addresses.remove(address := min(self._ticket.addresses))
        request = EndTurnRequest(ticket_id=self._ticket.ticket_id)
        return SendRequest(address, request, END_S_MAX, self._context.routing.metadata)

    def handle(self, _event: Event, now: float) -> Effect[None]:
        return self.start(now)


class Reservation:
    """Reserves a job for `patch_first(skip_locked=True)` of a collection, with a ticket on its key and version.

    The ticket is left to expire, because other workers may have read that version before it was replaced.
    `candidates` is how many matches to offer next.
    """

    def __init__(self, context: CallContext, prefix: bytes) -> None:
        self.may_succeed = True  # whether another try is worthwhile
        self.candidates = context.job_candidates.get(prefix, 1)
        self._context = context
        self._prefix = prefix
        self._records: Sequence[Record] = ()

    def among(self, records: Sequence[Record]) -> Call[Record | None]:
        """The call that reserves and returns the first record that is free, if any."""
        self._records = records
        return cast("Call[Record | None]", self)

    def start(self, now: float) -> Effect[Record | None]:
        context = self._context
        self.may_succeed = False
        if (address := ticket_node_of(context, self._prefix or b"/", now)) is None:
            return Finish(None)
        names = [self._prefix + xxh3_64_digest(b"%d/%b" % (each.version, each.key)) for each in self._records]
        request = TakeTurnRequest(ticket_id=context.rng.randbytes(REQUEST_ID_BYTES), first_free_of=names)
        return SendRequest(address, request, context.config.attempt_timeout_s, context.routing.metadata)

    def handle(self, event: Event, _now: float) -> Effect[Record | None]:
        if not isinstance(event, ResponseReceived):
            return Finish(None)
        position = event.response.first_free  # past the end if all are reserved
        is_reserved = position < len(self._records)
        self.may_succeed = is_reserved or len(self._records) == self.candidates < CANDIDATES_MAX
        # Shrink slowly, because a second read costs more than a longer one.
        wanted = max(position * 5 // 4 + 1, self.candidates - 1) if is_reserved else position * 3 // 2 + 16
        self.candidates = min(wanted, CANDIDATES_MAX)
        if len(self._context.job_candidates) >= QUEUED_KEYS_MAX:
            self._context.job_candidates.clear()
        self._context.job_candidates[self._prefix] = self.candidates
        return Finish(self._records[position] if is_reserved else None)


def ticket_node_of(context: CallContext, key: bytes, now: float) -> str | None:
    """The leader of the key's partition, if it can be asked. A load balancer would spread a ticket's requests."""
    routing = context.routing
    partition = routing.partition_of(key)
    address = routing.choose_endpoint(partition, (), now)
    return address if routing.is_healthy_leader(partition, address) else None
