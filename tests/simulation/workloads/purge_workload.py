"""An operator who purges again and again, so that logs and histories are cut short beside everything else."""

import asyncio
from collections.abc import Iterator

from ringhold.api.errors import Conflict, Reason
from ringhold.api.proto.ringhold.v1.cluster_pb2 import BeginPurgeRequest, ContinuePurgeRequest
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage.keyspace import history_key, log_key
from ringhold.ring.topology import SYSTEM_GROUP

from ..world.simulator import Simulator
from .stepping_client import SteppingClient

PAUSE_S_MAX = 2.0


class Purger(SteppingClient):
    """Each step is one request of a purge."""

    _token = b""

    async def step(self) -> None:
        token, self._token = self._token, b""  # a purge that fails is given up
        request = ContinuePurgeRequest(token=token) if token else BeginPurgeRequest()
        # Nodes also join and leave while no request may fail, and the purge refuses one that is not ready.
        answer = await self._ask(request, Reason.PURGE_BLOCKED)
        self._token = answer.token
        if not answer.token:
            self._trace.count("purge completed")
            await asyncio.sleep(self._rng.uniform(0, PAUSE_S_MAX))

    async def purge_and_check(self, simulator: Simulator) -> list[str]:
        """Make a whole purge of a healthy cluster. Returns the old log entries and changes that it has left.

        While a member is lost, check that the purge refuses instead.
        """
        if lost := simulator.membership.lost_members():
            return await self._check_refusal(lost)
        states = {
            group: max((load_state(each, group) for each in engines.values()), key=lambda it: it.applied_index)
            for group, engines in simulator._replicas().items()
            if group != SYSTEM_GROUP
        }
        self._token = b""
        await self.step()
        while self._token:
            await self.step()

        def left() -> Iterator[str]:
            for group, state in states.items():
                for name, engine in simulator._replicas()[group].items():
                    if engine.scan(log_key(group, 0), log_key(group, state.applied_index + 1), limit=1):
                        yield f"after a purge, {name} has an old log entry of group {group}"
                    if engine.scan(history_key(group, 0), history_key(group, state.revision + 1), limit=1):
                        yield f"after a purge, {name} has an old change of group {group}"

        return list(left())

    async def _check_refusal(self, lost: list[str]) -> list[str]:
        """The disk of a lost node may have deleted values, so the purge must refuse and name exactly these nodes."""
        try:
            await self._ask(BeginPurgeRequest(), Reason.PURGE_BLOCKED)
        except Conflict as error:
            if error.details.get("nodes") != ",".join(lost):
                raise
            self._trace.count("purge refused for a lost node")
            return []
        return [f"a purge begins without {lost}"]
