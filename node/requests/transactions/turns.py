"""The queues in which transactions of clients take turns on contended keys. See docs/internals/transactions.md.

A transaction that reads, decides and writes loses whenever another one commits in between, and the one that has lost
most often has no better chance than a new one. Here they wait in the order of their tickets instead. Nothing is logged,
and no command waits for a turn, so a queue that is lost with its node costs only repeated runs.

A ticket joins a key's queue only if its user may read and write that key, so a reader cannot delay writers. A shard's
key stands for the queries in that shard. Transactions of one client first wait for each other locally. One that loses
three times in its turn, to writers that take no turns, backs off and draws a new ticket.
"""

import asyncio
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from ringhold.api.errors import InvalidRequest, Overloaded, Reason
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import turns_pb2
from ringhold.core.wire.transactions import TRANSACTION_OPERATIONS_MAX
from ringhold.ring.access import Permissions, Right

from ...base.runtime.clock import Clock

LEASE_S = 2.0
"""How long a ticket stays without a request. Higher: a client that dies holds up its rivals for longer. Lower: a slow
run loses its turn."""

WAIT_S_MAX = 1.0
"""The longest wait of one request. It is shorter than the lease, so a ticket does not expire while it waits."""

WEIGHT_MAX = 8_192
BYTES_PER_WEIGHT = 256
"""Each key of a ticket weighs 1, and 1 more for this many bytes. One user gets half of what the others leave."""


@dataclass(slots=True, order=True)
class QueueTicket:
    """The place of a transaction in the queues of `keys`, each of which says whether the transaction writes it."""

    number: int
    ticket_id: bytes
    user: str
    keys: Mapping[bytes, bool] = field(compare=False)
    expiry: asyncio.TimerHandle | None = field(default=None, compare=False)
    may_be_first: asyncio.Event = field(default_factory=asyncio.Event, compare=False)

    @property
    def weight(self) -> int:
        return sum(1 + len(key) // BYTES_PER_WEIGHT for key in self.keys)


@dataclass(slots=True)
class KeyQueue:
    """The tickets of one key, in ascending order."""

    writers: list[QueueTicket] = field(default_factory=list)
    readers: list[QueueTicket] = field(default_factory=list)

    def tickets(self, *, writes: bool) -> list[QueueTicket]:
        return self.writers if writes else self.readers

    def blocks(self, ticket: QueueTicket, *, writes: bool) -> bool:
        rivals = self.writers[:1] + self.readers[:1] if writes else self.writers[:1]
        return any(rival < ticket for rival in rivals)


class TransactionTurns:
    """Serves `ringhold.v1.TransactionTurns`. `queues` has only the keys with tickets."""

    def __init__(self, *, limits: Limits, clock: Clock) -> None:
        self.queues: dict[bytes, KeyQueue] = {}
        self._tickets: dict[tuple[str, bytes], QueueTicket] = {}
        self._weight = 0
        self._weight_by_user: Counter[str] = Counter()
        self._limits = limits
        self._clock = clock

    def last_ticket(self, key: bytes) -> int:
        """The highest number in the queue of a key, and at least 1. It is 0 if the key has no queue."""
        if (queue := self.queues.get(key)) is None:
            return 0
        return max(1, *(each.number for each in queue.writers[-1:] + queue.readers[-1:]))

    def last_writer(self, key: bytes) -> int:
        """The highest number among the tickets that write a key, and at least 1. It is 0 if there is none."""
        queue = self.queues.get(key)
        return max(1, queue.writers[-1].number) if queue is not None and queue.writers else 0

    async def take(
        self, request: turns_pb2.TakeTurnRequest, deadline: float, user: Permissions | None = None
    ) -> turns_pb2.TakeTurnResponse:
        """Queue or renew a ticket, and wait briefly for its turn. Raises InvalidRequest and Overloaded."""
        if request.first_free_of:
            return await self._take_first_free(request, deadline, user)
        name, keys = user.user if user else "", self._keys_of(request, user)
        ticket = self._tickets.get((name, request.ticket_id))
        number = request.number or (self._next_number(keys) if ticket is None else ticket.number)
        if ticket is not None and (ticket.number, ticket.keys) != (number, keys):
            self._remove(ticket)
            ticket = None
        if not keys:
            return turns_pb2.TakeTurnResponse(is_first=True)
        if ticket is None:
            ticket = QueueTicket(number, request.ticket_id, name, keys)
            self._add(ticket)
        self._renew(ticket)
        wait_s = min(request.wait_ms / 1000, WAIT_S_MAX, deadline - self._clock.now())
        if wait_s > 0 and not self._is_first(ticket):
            await self._wait(ticket, wait_s)
        return turns_pb2.TakeTurnResponse(is_first=self._is_queued(ticket) and self._is_first(ticket))

    async def _take_first_free(
        self, request: turns_pb2.TakeTurnRequest, deadline: float, user: Permissions | None
    ) -> turns_pb2.TakeTurnResponse:
        check_key_count(request, self._limits)
        keys = request.first_free_of[:]
        free = (at for at, key in enumerate(keys) if key not in self.queues or not takes_turns(user, key))
        position = next(free, len(keys))
        request.ClearField("first_free_of")
        request.written_keys.extend(keys[position : position + 1])
        response = await self.take(request, deadline, user)
        response.first_free = position
        return response

    async def end(
        self, request: turns_pb2.EndTurnRequest, _deadline: float, user: Permissions | None = None
    ) -> turns_pb2.EndTurnResponse:
        if (ticket := self._tickets.get((user.user if user else "", request.ticket_id))) is not None:
            self._remove(ticket)
        return turns_pb2.EndTurnResponse()

    def _next_number(self, keys: dict[bytes, bool]) -> int:
        return min(max(map(self.last_ticket, keys), default=0) + 1, 2**64 - 1)

    def _keys_of(self, request: turns_pb2.TakeTurnRequest, user: Permissions | None) -> dict[bytes, bool]:
        """The keys on which the ticket queues, each with whether it writes. Raises InvalidRequest."""
        check_key_count(request, self._limits)
        if not request.ticket_id:
            raise InvalidRequest(Reason.REQUEST_ID_EMPTY, "the ticket_id is missing")
        self._limits.check_request_id(request.ticket_id)
        keys = dict.fromkeys(request.read_keys, False) | dict.fromkeys(request.written_keys, True)
        for key in keys:
            self._limits.check_key(key)
        if user is None:
            return keys
        return {key: keys[key] for key in keys if takes_turns(user, key)}

    async def _wait(self, ticket: QueueTicket, wait_s: float) -> None:
        try:
            async with asyncio.timeout(wait_s):
                while self._is_queued(ticket) and not self._is_first(ticket):
                    ticket.may_be_first.clear()
                    await ticket.may_be_first.wait()
        except TimeoutError:
            pass  # the response says that the ticket is not the first
        except asyncio.CancelledError:
            if self._is_queued(ticket):  # its client has gone, and would hold up the others for the whole lease
                self._remove(ticket)
            raise
        if self._is_queued(ticket):
            self._renew(ticket)

    def _is_queued(self, ticket: QueueTicket) -> bool:
        return self._tickets.get((ticket.user, ticket.ticket_id)) is ticket

    def _is_first(self, ticket: QueueTicket) -> bool:
        # A ticket waits only for lower ones, even if a higher one has its turn already, so no waits form a circle.
        return not any(self.queues[key].blocks(ticket, writes=writes) for key, writes in ticket.keys.items())

    def _renew(self, ticket: QueueTicket) -> None:
        if ticket.expiry is not None:
            ticket.expiry.cancel()
        ticket.expiry = asyncio.get_running_loop().call_later(LEASE_S, self._remove, ticket)

    def _add(self, ticket: QueueTicket) -> None:
        """Put a ticket into the queues of its keys. Raises Overloaded."""
        weight = ticket.weight
        if self._weight + self._weight_by_user[ticket.user] + 2 * weight > WEIGHT_MAX:
            raise Overloaded(Reason.OVERLOADED, "too many transactions wait for their turn", {"retry_after_ms": "100"})
        self._weight += weight
        self._weight_by_user[ticket.user] += weight
        self._tickets[ticket.user, ticket.ticket_id] = ticket
        for key, writes in ticket.keys.items():
            insort(self.queues.setdefault(key, KeyQueue()).tickets(writes=writes), ticket)

    def _remove(self, ticket: QueueTicket) -> None:
        assert self._is_queued(ticket), "a ticket is removed twice"
        assert ticket.expiry is not None, "a queued ticket has no lease"
        ticket.expiry.cancel()
        ticket.may_be_first.set()  # ends a request that waits with it
        del self._tickets[ticket.user, ticket.ticket_id]
        self._weight -= ticket.weight
        self._weight_by_user -= Counter({ticket.user: ticket.weight})
        for key, writes in ticket.keys.items():
            queue = self.queues[key]
            tickets = queue.tickets(writes=writes)
            del tickets[bisect_left(tickets, ticket)]
            if not queue.writers and not queue.readers:
                del self.queues[key]
            for successor in queue.writers[:1]:
                successor.may_be_first.set()
            if writes:
                free_readers = bisect_left(queue.readers, queue.writers[0]) if queue.writers else len(queue.readers)
                for successor in queue.readers[:free_readers]:
                    successor.may_be_first.set()


def takes_turns(user: Permissions | None, key: bytes) -> bool:
    # Whoever may write a key can make its transactions lose anyway. A mere reader must not hold them up, and a mere
    # writer must not learn from a wait that others work on the key.
    return user is None or (user.allows(Right.WRITE, key) and user.allows(Right.READ, key))


def check_key_count(request: turns_pb2.TakeTurnRequest, _limits: Limits) -> None:
    """Raises InvalidRequest if a ticket has more keys than a transaction can."""
    count = len(request.read_keys) + len(request.written_keys) + len(request.first_free_of)
    if count > TRANSACTION_OPERATIONS_MAX:
        message = f"a ticket has at most {TRANSACTION_OPERATIONS_MAX} keys, this one has {count}"
        raise InvalidRequest(Reason.TRANSACTION_INVALID, message, {"limit": str(TRANSACTION_OPERATIONS_MAX)})
