"""Connects the networks, the machines and the invariant checker of a simulated cluster. Every such cluster uses it."""

import asyncio
from collections.abc import Callable
from random import Random

from ringhold.api.limits import Limits

from ..checkers.invariants import InvariantChecker
from .loop import SimulationLoop
from .machines import Environment, Machine
from .network import Network
from .rpc import CallNetwork
from .trace import Trace
from .transport import PeerNetwork


class Wiring:
    """`on_violation` hears once of each violation. The machines must run within `checking_invariants(checker)`."""

    def __init__(
        self, checker: InvariantChecker, rng: Random, trace: Trace, on_violation: Callable[[str], None]
    ) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)
        self.checker = checker
        self.network = Network(loop, rng, trace)
        self.peer_network = PeerNetwork(self.network)
        self.gossip_network = CallNetwork(self.network, loop, cancels=False)
        self.client_network = CallNetwork(self.network, loop, cancels=True)
        self._on_violation = on_violation
        self._reported: set[str] = set()
        checker.on_violation = self.violated
        self.peer_network.on_raft_frame = checker.frame_sent

    def environment(
        self, seeds: int, limits: Limits, on_failure: Callable[[Machine, str, BaseException], None]
    ) -> Environment:
        """That of machines which find each other through the first `seeds` of n1, n2 and so on."""
        return Environment(
            peer_network=self.peer_network,
            gossip_network=self.gossip_network,
            client_network=self.client_network,
            trace=self.network.trace,
            seeds=tuple(f"n{number}:50052" for number in range(1, seeds + 1)),
            limits=limits,
            on_failure=on_failure,
            on_engine_lost=self._engine_lost,
        )

    def _engine_lost(self, machine: Machine) -> None:
        """A node has given up its engine. This is a violation unless its disk was damaged."""
        self.checker.engine_lost(machine.name, machine.node_id)
        if not machine.is_damaged:
            self._on_violation(f"{machine.name} gives up its engine, although its disk was not damaged")

    def violated(self, what: str) -> None:
        """Report a violation once. A checker may find it at every step."""
        if what not in self._reported:
            self._reported.add(what)
            self._on_violation(what)
