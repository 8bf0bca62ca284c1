"""Takes an instant of the whole cluster (P17). Any gateway can do it, and it keeps no state afterwards.

An attempt holds all groups. When every leader has answered, all are held at once, and that moment is the instant. Each
leader then logs a marker if its hold is unbroken. docs/internals/backup.md says why this needs no clock.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from ...api.errors import Reason, RingholdError, error_for
from ...api.proto.ringhold.internal.v1.peer_pb2 import HoldReply, HoldRequest, ReleaseRequest, Request
from ...api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ...api.proto.ringhold.v1.backups_pb2 import BeginInstantResponse, PartitionAtInstant
from ...ring.topology import SYSTEM_GROUP
from ..context import NodeContext
from ..gateway.routing.failures import PEER_ERRORS
from ..peers.exchange import RequestLost
from ..statemachine.backup_commands import INSTANT_BYTES, REQUEST_BYTES
from ..statemachine.instants import INSTANTS_MAX
from .calls import BackupPeers, decode_reply, for_groups
from .leader import committed_by_group

PAUSE_HOLDS_MAX = 4
"""After a failed attempt, writes run for at least as long as a hold, and at most this many times as long."""

CLEANUP_S_MAX = 5.0


class InstantCoordinator:
    """Its methods raise RingholdError."""

    def __init__(self, *, context: NodeContext, peers: BackupPeers, hold_s_max: float) -> None:
        self._context = context
        self._peers = peers
        self._hold_s_max = hold_s_max

    async def begin(self, request_id: bytes, lease_ms: int, deadline: float) -> BeginInstantResponse:
        """The markers of an attempt replace those of the earlier ones. If all fail, they are removed."""
        context, failures = self._context, 0
        attempted: list[bytes] = []
        try:
            while True:
                instant = request_id + context.rng.randbytes(INSTANT_BYTES - REQUEST_BYTES)
                led = await self._find_leaders(instant, deadline)
                try:
                    holds = await self._hold(led)
                    attempted.append(instant)
                    return await self._mark(instant, led, holds, lease_ms, deadline)
                except PEER_ERRORS as error:
                    failures += 1
                    pause_s = self._hold_s_max * context.rng.uniform(1, min(1 + failures, PAUSE_HOLDS_MAX))
                    if context.clock.now() + pause_s + self._hold_s_max >= deadline:
                        message = f"the partitions could not be held all at once in {failures} attempts: {error}"
                        raise error_for(Reason.NO_QUORUM, message) from error
                    await context.clock.sleep(pause_s)
        except (RingholdError, asyncio.CancelledError):
            if attempted:
                context.supervisor.spawn_request("instant_cleanup", self._clean_up(attempted), lambda: None)
            raise

    async def end(self, instant: bytes, deadline: float) -> None:
        command = BackupCommand(instant=instant, end=True)
        await for_groups(self.partitions, lambda group: self._peers.ask_leader(group, instant, deadline, command))

    @property
    def partitions(self) -> list[int]:
        """The groups of all partitions, in their order."""
        return [group for group in self._context.topology_store.topology.groups if group != SYSTEM_GROUP]

    async def _clean_up(self, instants: Sequence[bytes]) -> None:
        deadline = self._context.clock.now() + CLEANUP_S_MAX
        for instant in reversed(instants):
            with suppress(RingholdError):  # its lease ends it
                await self.end(instant, deadline)

    async def _find_leaders(self, instant: bytes, deadline: float) -> dict[str, list[int]]:
        """The groups by their leaders. Nothing is held until all answer, so a node that is down delays no write."""
        groups = [SYSTEM_GROUP, *self.partitions]
        answers = await for_groups(groups, lambda group: self._peers.ask_leader(group, instant, deadline))
        led: dict[str, list[int]] = {}
        for group, (leader, reply) in answers.items():
            if not reply.has_room:
                message = f"the cluster keeps at most {INSTANTS_MAX} instants: wait until another backup has ended"
                raise error_for(Reason.TOO_MANY_INSTANTS, message, {"limit": str(INSTANTS_MAX)})
            led.setdefault(leader, []).append(group)
        return led

    async def _hold(self, led: Mapping[str, Sequence[int]]) -> dict[str, HoldReply]:
        """Returns the answer of each node. If one fails, the others are released. Raises PEER_ERRORS."""
        holds: dict[str, HoldReply] = {}

        async def hold(node: str) -> None:
            request = Request(hold=HoldRequest(groups=led[node]))
            holds[node] = (await self._peers.call(node, led[node][0], request, self._hold_s_max)).hold

        async def release(node: str) -> None:
            request = Request(release=ReleaseRequest(groups=led[node], number=holds[node].number))
            with suppress(*PEER_ERRORS):  # the hold ends by itself
                await self._peers.call(node, led[node][0], request, self._hold_s_max)

        for failure in filter(None, await asyncio.gather(*map(hold, led), return_exceptions=True)):
            await asyncio.gather(*map(release, holds))
            raise failure
        return holds

    async def _mark(
        self,
        instant: bytes,
        led: Mapping[str, Sequence[int]],
        holds: Mapping[str, HoldReply],
        lease_ms: int,
        deadline: float,
    ) -> BeginInstantResponse:
        """End the holds with markers. Raises PEER_ERRORS unless all of them are committed."""
        response, timeout_s = BeginInstantResponse(instant=instant), self._peers.router.retry_policy.timeout_s(deadline)
        partitions: dict[int, PartitionAtInstant] = {}
        committed = committed_by_group([each for hold in holds.values() for each in hold.committed])

        async def mark(node: str) -> None:
            groups = led[node]
            request = ReleaseRequest(instant=instant, groups=groups, number=holds[node].number, lease_ms=lease_ms)
            request.committed.extend(each.SerializeToString() for group in groups for each in committed.get(group, ()))
            reply = await self._peers.call(node, groups[0], Request(release=request), timeout_s)
            part = decode_reply(BeginInstantResponse, reply.release.part)
            marked = [group for group in groups if group != SYSTEM_GROUP]
            if len(part.partitions) != len(marked):
                raise RequestLost("the reply lacks a partition")
            partitions.update(zip(marked, part.partitions, strict=True))
            if SYSTEM_GROUP in groups:
                response.definitions.extend(part.definitions)
                response.access = part.access
                response.was_never_backed_up = part.was_never_backed_up

        for failure in filter(None, await asyncio.gather(*map(mark, led), return_exceptions=True)):
            raise failure
        response.partitions.extend(partitions[group] for group in self.partitions)
        return response
