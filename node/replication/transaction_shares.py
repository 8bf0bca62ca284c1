"""Keeps one user from taking all the room that a partition has for prepared parts and decisions (P12).

Only the leader refuses, before it appends, so replicas of all releases agree. They enforce the limits themselves, and
know no shares. See docs/internals/transactions.md.
"""

import asyncio
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from ...api.errors import Overloaded, Reason
from ..statemachine.dedupe import SHARE_FACTOR
from ..statemachine.operations import ParsedCommand
from ..statemachine.parts import DECISIONS_MAX, PREPARED_BYTES_MAX, PREPARED_PARTS_MAX, Part, Parts
from .pending import Applied


def exceeds_share(own: int, used: int, limit: int) -> bool:
    """Whether a user has too much of a limit. `own` and `used` include what it asks for.

    One user gets three quarters, the next three quarters of the rest, and so on.

    >>> exceeds_share(75, 75, 100), exceeds_share(76, 76, 100), exceeds_share(18, 93, 100)
    (False, True, False)
    """
    return own > SHARE_FACTOR * (limit - used)


def share_used_up(user: bytes, what: str) -> Overloaded:
    message = f"user {user.decode(errors='replace')} has used up its share of the {what} of a partition"
    return Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "100"})


class PendingPart(NamedTuple):
    owner: bytes | None
    size: int


@dataclass(slots=True)
class TransactionShares:
    """What the leader of one partition knows besides its rows: the steps that it has proposed, and whose they are.

    A decision does not store its user, so those of an earlier leader take room but count for nobody.
    """

    _pending_parts: dict[bytes, PendingPart] = field(default_factory=dict)
    _pending_bytes: int = 0
    _pending_decisions: set[bytes] = field(default_factory=set)
    _decision_owners: dict[bytes, bytes | None] = field(default_factory=dict)
    """By attempt. It has the pending decisions, the stored ones, and some that have been deleted since."""

    def check(self, command: ParsedCommand, size: int, parts: Parts, prepared_bytes: int) -> None:
        """Raises Overloaded if a step would take its user beyond its share. A step that is repeated takes nothing."""
        step, user = command.step, command.owner
        if step is None or not user:
            return
        if step.HasField("prepare"):
            if command.request_id not in parts.prepared and command.request_id not in self._pending_parts:
                self._check_part(user, size, parts, prepared_bytes)
        elif step.HasField("decide") and step.attempt not in self._decision_owners:
            self._check_decision(user, set(step.finished), parts)

    def _check_part(self, user: bytes, size: int, parts: Parts, prepared_bytes: int) -> None:
        count = len(parts.prepared) + len(self._pending_parts) + 1
        total_bytes = prepared_bytes + self._pending_bytes + size
        if not (
            exceeds_share(count, count, PREPARED_PARTS_MAX)
            or exceeds_share(total_bytes, total_bytes, PREPARED_BYTES_MAX)
        ):
            return  # all users together are within the share of one
        held: dict[bytes, PendingPart | Part] = {**self._pending_parts, **parts.prepared}
        sizes = [part.size for part in held.values() if part.owner == user]
        # The first part of a user needs only the room, or a large one might never get its turn.
        if sizes and (
            exceeds_share(len(sizes) + 1, count, PREPARED_PARTS_MAX)
            or exceeds_share(sum(sizes) + size, total_bytes, PREPARED_BYTES_MAX)
        ):
            raise share_used_up(user, "prepared parts")

    def _check_decision(self, user: bytes, finished: set[bytes], parts: Parts) -> None:
        count = len(parts.decisions) + len(self._pending_decisions) + 1
        if not exceeds_share(count, count, DECISIONS_MAX):
            return
        held = (parts.decisions.keys() | self._pending_decisions) - finished
        own = sum(self._decision_owners.get(attempt) == user for attempt in held)
        if own and exceeds_share(own + 1, len(held) + 1, DECISIONS_MAX):
            raise share_used_up(user, "decisions")

    def add(self, command: ParsedCommand, size: int, parts: Parts, applied: asyncio.Future[Applied]) -> None:
        """Count a step that has been proposed."""
        step = command.step
        if step is None or not command.owner:
            return
        if step.HasField("prepare") and command.request_id not in self._pending_parts:
            self._pending_parts[command.request_id] = PendingPart(command.owner, size)
            self._pending_bytes += size
            applied.add_done_callback(partial(self._end_prepare, command.request_id))
        elif step.HasField("decide"):
            self._pending_decisions.add(step.attempt)
            self._decision_owners[step.attempt] = command.owner
            applied.add_done_callback(partial(self._end_decide, step.attempt, parts))

    def _end_prepare(self, part_id: bytes, _: asyncio.Future[Applied]) -> None:
        self._pending_bytes -= self._pending_parts.pop(part_id).size

    def _end_decide(self, attempt: bytes, parts: Parts, _: asyncio.Future[Applied]) -> None:
        self._pending_decisions.discard(attempt)
        # Forgetting only when half of the owners are outdated keeps the cost of a step constant.
        if len(self._decision_owners) > 2 * (len(parts.decisions) + len(self._pending_decisions)):
            self._decision_owners = {
                each: owner
                for each, owner in self._decision_owners.items()
                if each in parts.decisions or each in self._pending_decisions
            }
