"""The nemesis, in Jepsen's sense: injects crashes, partitions, and faults of disks, clocks and the network."""

import asyncio
import random
from collections.abc import Callable, Coroutine, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import permutations
from typing import Any

from support.memory_engine import MemoryEngine

from ringhold.node.state.storage.engine import EngineFailed, EngineFull

from .clocks import SimulatedClock, random_rate
from .disk_nemesis import DiskNemesis
from .loop import Process, SimulationLoop, holds_within, wait_until
from .machines import DISK_RESERVE_BYTES, SYNC_S, Machine
from .membership_nemesis import MembershipNemesis
from .network import Channel, Network, NetworkConditions
from .rpc import ClientNetwork
from .slow_nodes import SlowNode
from .trace import Trace
from .transport import PeerNetwork

SUSPENSION_S = (290.0, 420.0)
"""Around five minutes, the window in which repeated requests are recognised."""

PARTITION_S_MAX = 7.0
ONE_CHANNEL_S_MAX = 12.0
"""Long enough for the keepalive to close sessions while heartbeats still arrive."""

PAUSE_S_MAX = 6.0
COUNTDOWN_MAX = 400
COUNTDOWN_S_MAX = 5.0
"""A limit, because the countdown of a paused process does not advance."""

STUCK_SYNC_S = (1.5, 6.0)
"""A sync that takes longer than one second makes the node transfer its leaderships."""

REQUEST_DELAYS_S = (0.3, 1.2, 2.5, 4.0)
"""The delays of slow nodes. They lie around the attempt timeouts, and the time after which a transaction is stuck."""

COLD_START_CHANCE = 0.4
"""The probability that the disk is slow after a start, so that a node is reachable before it can lead."""

SNAPSHOT_S_MAX = 5.0
"""How long to wait for a snapshot that can be interrupted."""

SHORT_DISK_S_MAX = 15.0
"""How long disks have less space than their reserve. Longer than the log keeps what a node misses."""

BROKEN_DISK_S_MAX = 5.0
"""How long to wait for the next access to a failed disk. After that the node is killed."""

STOP_S_MAX = 1.0
"""How long a node may take to stop after its disk has failed."""

FAULTS_PER_S = 1 / 1.5
RING_CHANGES_PER_S = 1 / 5
DISK_FAULTS_PER_S = 1 / 2
"""Most of these faults do nothing, because only one machine may have a damaged disk."""

Breakage = Callable[[MemoryEngine], None]


def fail_sync(engine: MemoryEngine) -> None:
    engine.fail_next_sync = EngineFailed("the disk can't sync")


def fail_write(engine: MemoryEngine) -> None:
    engine.fail_next_write = EngineFailed("the disk can't write")


def fail_read(engine: MemoryEngine) -> None:
    engine.fail_next_read = EngineFailed("the disk can't read")


def fill(engine: MemoryEngine) -> None:
    engine.fail_next_write = EngineFull("the disk is full")


BREAKAGES: Mapping[str, Breakage] = {
    "failed sync": fail_sync,
    "failed write": fail_write,
    "failed read": fail_read,
    "full disk": fill,
}
"""EIO for each kind of access, and ENOSPC. Each must stop the node."""


class Nemesis:
    """Injects faults for a given time, and then repairs everything."""

    def __init__(
        self,
        machines: list[Machine],
        clocks: list[SimulatedClock],
        network: Network,
        peer_network: PeerNetwork,
        rng: random.Random,
        trace: Trace,
        report_violation: Callable[[str], None],
        clone_machine: Callable[[Machine], Machine],
        new_machine: Callable[[str], Machine],
    ) -> None:
        """`report_violation` is called if a node does not react to a fault as it must."""
        self._machines = machines
        self._report_violation = report_violation
        self._clocks = clocks
        self._network = network
        self._peer_network = peer_network
        self._rng = rng
        self._trace = trace
        self.disks = DiskNemesis(machines, clone_machine, self._kill, rng, trace, report_violation)
        self.membership = MembershipNemesis(machines, new_machine, rng, trace, report_violation)
        self.recurring_faults: list[Callable[[], Coroutine[Any, Any, None]]] = []
        """Those of a feature. Each is repeated as long as the faults last."""
        self._replaced: list[Machine] = []
        self._running: dict[asyncio.Task[None], None] = {}
        self._faults: Mapping[Callable[[], Coroutine[Any, Any, None]], int] = {
            self._crash: 5,
            self._crash_between_steps: 5,
            self._crash_all: 2,
            self._restart: 3,
            self._partition: 6,
            self._block_one_channel: 5,
            self._lose_sessions: 3,
            self._interrupt_snapshot: 4,
            self._degrade_network: 4,
            self._slow_disk: 3,
            self._stuck_sync: 2,
            self._broken_disk: 3,
            self._short_disks: 3,
            self._pause: 3,
            self._pause_between_steps: 3,
            self._suspend_one: 2,
            self._change_clock_rate: 2,
        }

    async def inject_faults(self, seconds: float, *, suspends: bool, hurts_disks: bool, changes_ring: bool) -> None:
        """Inject faults for `seconds`. `suspends`: also suspend all machines once, as a laptop is."""
        loop = asyncio.get_running_loop()
        end = loop.time() + seconds
        if hurts_disks:
            self._start(self._hurt_disks(end))
        if changes_ring:
            self._start(self._change_ring(end))
        for fault in self.recurring_faults:
            self._start(self._repeat(fault, end))
        if suspends:
            self._start(self._suspend(self._rng.uniform(0.3, 0.9) * seconds))
        while loop.time() < end:
            await asyncio.sleep(self._rng.expovariate(FAULTS_PER_S))
            (fault,) = self._rng.choices(list(self._faults), weights=list(self._faults.values()))
            self._start(fault())

    async def _repeat(self, fault: Callable[[], Coroutine[Any, Any, None]], end: float) -> None:
        while asyncio.get_running_loop().time() < end:
            await fault()
            await asyncio.sleep(self._rng.uniform(0, 5))

    async def keep_down(self, machine: Machine, until: Callable[[], bool], seconds_max: float) -> None:
        """Crash a machine, and start it again some seconds after `until` holds."""
        if machine.is_up:
            self._record("long outage", machine.name)
            self._kill(machine)
            await holds_within(seconds_max, until)
            await self._boot_later(machine)

    async def hang_disk(self, machine: Machine, until: Callable[[], bool], seconds_max: float) -> None:
        """No sync of a machine ends, until some seconds after `until` holds."""
        self._record("hung disk", machine.name)
        machine.is_disk_hung = True
        await holds_within(seconds_max, until)
        await asyncio.sleep(self._rng.uniform(0, 3))
        machine.is_disk_hung = False

    async def slow_node(self) -> None:
        """A node serves requests late, but stays alive and keeps its leaderships. Two calls must not overlap."""
        machine = self._any_up()
        if machine is None or machine.grpc_address not in machine.environment.client_network.servers:
            return
        delay_s = self._rng.choice(REQUEST_DELAYS_S)
        self._record("slow node", f"{machine.name} by {delay_s} s")
        slow = SlowNode(machine, delay_s)
        await asyncio.sleep(self._rng.uniform(1, 8))
        await slow.recover()

    async def _hurt_disks(self, end: float) -> None:
        while asyncio.get_running_loop().time() < end:
            await asyncio.sleep(self._rng.expovariate(DISK_FAULTS_PER_S))
            self._start(self.disks.random_fault())

    async def _change_ring(self, end: float) -> None:
        while asyncio.get_running_loop().time() < end:
            await asyncio.sleep(self._rng.expovariate(RING_CHANGES_PER_S))
            self._start(self.membership.random_change())
            self._replace_lost_machines()

    def _replace_lost_machines(self) -> None:
        """Replace each machine that is lost permanently: by a new node of the same name, or by removing it."""
        for machine in self.disks.lost_machines:
            if machine not in self._replaced:
                self._replaced.append(machine)
                node_name = machine.node_name or machine.name
                self._start(
                    self.membership.join(node_name) if self._rng.random() < 0.5 else self.membership.remove(machine)
                )

    def disturb_bootstrap(self) -> None:
        """Crash most machines during their first steps."""
        for machine in self._machines:
            if self._rng.random() < 0.7:
                self._start(self._crash_between_steps_of(machine))

    async def heal(self) -> None:
        """End all faults, and start all nodes that are down."""
        self._network.heal_all()
        await wait_until(lambda: not self._running)
        self._network.heal_all()
        self._network.conditions = NetworkConditions()
        self.membership.retire_removed_machines()
        for machine in self._machines:
            machine.sync_s = SYNC_S
            if not machine.is_up:
                machine.boot()

    def _start(self, fault: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(fault)
        self._running[task] = None
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._running[task]
        task.result()

    def _record(self, kind: str, what: str) -> None:
        self._trace.count(f"fault: {kind}")
        if len(self._running) > 1:
            self._trace.count("overlapping faults")
        self._trace.record("nemesis", f"{kind}: {what}")

    def _any_up(self) -> Machine | None:
        up = [machine for machine in self._machines if machine.is_up]
        return self._rng.choice(up) if up else None

    async def _crash(self) -> None:
        machine = self._any_up()
        if machine is not None:
            self._record("crash", machine.name)
            self._kill(machine)
            await self._boot_later(machine)

    async def _crash_between_steps(self) -> None:
        """Crash a process between two callbacks, also where no time passes between them."""
        machine = self._any_up()
        if machine is not None:
            await self._crash_between_steps_of(machine)

    async def _crash_between_steps_of(self, machine: Machine) -> None:
        process = machine.process
        if process is None:
            return
        self._record("crash between steps", machine.name)
        process.countdown = self._rng.randint(1, COUNTDOWN_MAX)
        process.on_countdown = lambda: self._kill(machine)
        await wait_until(lambda: process.has_exited)
        await self._boot_later(machine)

    async def _crash_all(self) -> None:
        """Kill all processes at the same time, as in a power failure. They restart together or one by one."""
        self._record("crash of all", "")
        down = [machine for machine in self._machines if machine.is_up]
        for machine in down:
            self._kill(machine)
        if self._rng.random() < 0.5:
            await asyncio.sleep(self._rng.uniform(0, 2))
            for machine in down:
                if not machine.is_up and not machine.is_retired:
                    machine.boot()
        else:
            for machine in down:
                self._start(self._boot_later(machine))

    def _kill(self, machine: Machine) -> None:
        loss_share = self._rng.choice([0.0, 1.0, self._rng.random()])
        if machine.is_up:
            machine.crash(loss_share, silently=self._rng.random() < 0.2)

    async def _boot_later(self, machine: Machine) -> None:
        await asyncio.sleep(self._rng.choice([0.05, 0.5, self._rng.uniform(0, 6)]))
        if machine.is_up or machine.is_retired:
            return
        machine.boot()
        if self._rng.random() < COLD_START_CHANCE:
            self._record("cold start", machine.name)
            await self._slow_down(machine, (self._rng.choice([0.0, 0.8]), 2.5))

    async def _restart(self) -> None:
        machine = self._any_up()
        if machine is not None and machine.is_ready:
            self._record("restart", machine.name)
            await machine.stop()
            await self._boot_later(machine)

    async def _partition(self) -> None:
        """Block some directions between machines, or between the clients and one machine."""
        shape, shut = self._rng.choice(list(self._partition_shapes().items()))
        self._record(f"partition, {shape}", ", ".join(f"{source}>{target}" for source, target in shut))
        await self._block(shut)

    async def _block_one_channel(self) -> None:
        """Partition one channel only: for example, heartbeats arrive while Raft messages are held."""
        channel = self._rng.choice([Channel.REQUESTS, Channel.RAFT, Channel.HEARTBEATS])
        shape, shut = self._rng.choice(list(self._partition_shapes().items()))
        self._record(
            f"only {channel.value} blocked", f"{shape}, {', '.join(f'{source}>{target}' for source, target in shut)}"
        )
        await self._block(shut, channel, seconds_max=ONE_CHANNEL_S_MAX)

    async def _block(
        self, ways: list[tuple[str, str]], *channels: Channel, seconds_max: float = PARTITION_S_MAX
    ) -> None:
        for source, target in ways:
            self._network.block(source, target, *channels)
        await asyncio.sleep(self._rng.uniform(0.2, seconds_max))
        for source, target in ways:
            self._network.heal(source, target, *channels)

    def _partition_shapes(self) -> Mapping[str, list[tuple[str, str]]]:
        """The blocked directions, by the shape of the partition."""
        names = [machine.name for machine in self._machines]
        ways = list(permutations(names, 2))
        one = self._rng.choice(names)
        side = {one, self._rng.choice(names)}
        return {
            "one way": [self._rng.choice(ways)],
            "isolated": [way for way in ways if one in way],
            "no outgoing": [way for way in ways if way[0] == one],
            "no incoming": [way for way in ways if way[1] == one],
            "halves": [way for way in ways if len(side.intersection(way)) == 1],
            "bridge": [way for way in ways if one not in way],
            "from clients": [(ClientNetwork.MACHINE, one)],
            "to clients": [(one, ClientNetwork.MACHINE)],
        }

    async def _lose_sessions(self) -> None:
        self._record("sessions cut", "all" if (all_ := self._rng.random() < 0.3) else "one")
        links = list(self._peer_network.connections.values())
        for link in links if all_ or not links else [self._rng.choice(links)]:
            link.sever((0.0, 0.5))
        for stream in list(self._peer_network.streams.values()):
            if all_ or self._rng.random() < 0.5:
                stream.sever((0.0, 0.5))

    async def _interrupt_snapshot(self) -> None:
        """Interrupt a running snapshot: its connection, one of its ends, its leader or its engine view."""
        if not await holds_within(SNAPSHOT_S_MAX, lambda: any(self._running_snapshots())):
            return
        await asyncio.sleep(self._rng.choice([0.0, self._rng.uniform(0, 0.5)]))
        for target, source in list(self._running_snapshots())[:1]:
            how = self._rng.choice(["way", "target", "source", "view", "leader"])
            self._record("snapshot interrupted", f"from {source.name} to {target.name}, {how}")
            await self._interrupt(target, source, how)

    def _running_snapshots(self) -> Iterator[tuple[Machine, Machine]]:
        """The target and the source of each snapshot that has started."""
        for stream in self._peer_network.streams.values():
            ends = [self._machine_of(end.machine) for end in (stream.target, stream.source)]
            target, source = ends
            if target is not None and source is not None and stream.has_begun:
                yield target, source

    def _machine_of(self, name: str) -> Machine | None:
        return next((machine for machine in self._machines if machine.name == name and machine.is_up), None)

    async def _interrupt(self, target: Machine, source: Machine, how: str) -> None:
        assert source.node is not None
        if how == "way":
            for stream in list(self._peer_network.streams.values()):
                stream.sever((0.0, 0.5))
        elif how == "view":
            sender = source.node.snapshots.source
            for served in list(sender._transfers.values()):
                source.process.run(sender._close, served, "it has no memory left")
        elif how == "leader":
            others = [machine.name for machine in self._machines if machine is not source]
            await self._block([(source.name, other) for other in others], seconds_max=ONE_CHANNEL_S_MAX / 4)
        else:
            machine = target if how == "target" else source
            self._kill(machine)
            await self._boot_later(machine)

    async def _degrade_network(self) -> None:
        rng = self._rng
        self._record("degraded network", "")
        self._network.conditions = replace(
            self._network.conditions,
            slow_chance=rng.choice([0.0, 0.1, 0.3]),
            slow_s_max=rng.choice([0.1, 0.6, 1.5]),
            frame_loss=rng.choice([0.0, 0.01, 0.05]),
            heartbeat_loss=rng.choice([0.0, 0.5, 0.8, 0.9, 1.0]),
            heartbeat_duplication=rng.choice([0.0, 0.3]),
            gossip_loss=rng.choice([0.0, 0.1, 0.4]),
            gossip_duplication=rng.choice([0.0, 0.2]),
            call_loss=rng.choice([0.0, 0.03, 0.1]),
        )
        await asyncio.sleep(rng.uniform(1, 5))
        self._network.conditions = NetworkConditions()

    async def _slow_disk(self) -> None:
        machine = self._rng.choice(self._machines)
        self._record("slow disk", machine.name)
        await self._slow_down(machine, (0.0, self._rng.choice([0.05, 0.4, 1.5])))

    async def _slow_down(self, machine: Machine, sync_s: tuple[float, float]) -> None:
        machine.sync_s = sync_s
        await asyncio.sleep(self._rng.uniform(0.5, 4))
        machine.sync_s = SYNC_S

    async def _stuck_sync(self) -> None:
        """One sync hangs, and with it everything that waits for it."""
        machine = self._rng.choice(self._machines)
        self._record("stuck sync", machine.name)
        machine.stuck_sync_s = self._rng.uniform(*STUCK_SYNC_S)
        await asyncio.sleep(machine.stuck_sync_s)
        machine.stuck_sync_s = 0.0

    async def _short_disks(self) -> None:
        """One or two disks have less space than their reserve. With two, most partitions refuse Sets."""
        machines = self._rng.sample(self._machines, self._rng.choice([1, 1, 2]))
        self._record("short disks", ", ".join(machine.name for machine in machines))
        for machine in machines:
            machine.device.free_bytes = self._rng.choice([0, DISK_RESERVE_BYTES - 1])
        await asyncio.sleep(self._rng.uniform(1, SHORT_DISK_S_MAX))
        for machine in machines:
            machine.device.free_bytes = machine.device.total_bytes

    async def _broken_disk(self) -> None:
        """The next access to the disk fails. The node must stop, and may lose what it had not synced."""
        machine = self._any_up()
        if machine is None or machine.process is None:
            return
        kind = self._rng.choice(list(BREAKAGES))
        self._record(kind, machine.name)
        process, engine = machine.process, machine.engine
        BREAKAGES[kind](engine)
        machine.on_disk_failure = lambda: self._kill(machine)
        await wait_until(lambda: process.has_exited or has_failed(engine), BROKEN_DISK_S_MAX)
        await wait_until(lambda: process.has_exited or process.paused_callbacks is not None, STOP_S_MAX)
        if not process.has_exited:
            if has_failed(engine) and process.paused_callbacks is None:
                self._report_violation(f"{machine.name} continues after its disk has failed ({kind})")
            self._kill(machine)
        await self._boot_later(machine)

    async def _pause(self) -> None:
        """Pause a process, as a debugger or a frozen virtual machine does."""
        machine = self._any_up()
        if machine is None or machine.process is None or machine.process.paused_callbacks is not None:
            return
        self._record("pause", machine.name)
        process = machine.process
        process.paused_callbacks = []
        await self._resume_later(process)

    async def _pause_between_steps(self) -> None:
        """Pause a process between two callbacks, also where no time passes between them."""
        machine = self._any_up()
        if machine is None or machine.process is None or machine.process.countdown is not None:
            return
        self._record("pause between steps", machine.name)
        process = machine.process
        pause_now = partial(pause, process)
        process.countdown, process.on_countdown = self._rng.randint(1, COUNTDOWN_MAX), pause_now
        await wait_until(lambda: process.has_exited or process.countdown is None, COUNTDOWN_S_MAX)
        if process.on_countdown is pause_now:
            process.countdown = None
        await self._resume_later(process)

    async def _resume_later(self, process: Process) -> None:
        await asyncio.sleep(self._rng.choice([0.2, 1.0, self._rng.uniform(0, PAUSE_S_MAX)]))
        running_loop().resume(process)

    async def _suspend_one(self) -> None:
        """Suspend one machine: its timers stop, but its clock, which counts suspension, advances."""
        machine = self._any_up()
        if machine is None or machine.process is None or machine.process.paused_callbacks is not None:
            return
        self._record("suspension of one", machine.name)
        process = machine.process
        seconds = self._rng.choice([1.0, self._rng.uniform(0, PAUSE_S_MAX)])
        running_loop().suspend(process, seconds)
        await asyncio.sleep(seconds)
        running_loop().resume(process)

    async def _change_clock_rate(self) -> None:
        machine = self._rng.choice(self._machines)
        rate = random_rate(self._rng)
        self._record("clock drift", f"{machine.name} runs at {rate:.3f}")
        machine.clock.drift(rate)

    async def _suspend(self, after_s: float) -> None:
        await asyncio.sleep(after_s)
        await wait_until(lambda: not self._network.retries_without_anchor)
        self._network.suspensions += 1
        seconds = self._rng.uniform(*SUSPENSION_S)
        self._record("suspension of all", f"{seconds:.0f} s")
        for clock in self._clocks:
            clock.suspend(seconds)


def running_loop() -> SimulationLoop:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimulationLoop)
    return loop


def pause(process: Process) -> None:
    """Pause a process. If it is already paused, its held callbacks stay as they are."""
    if process.paused_callbacks is None:
        process.paused_callbacks = []


def has_failed(engine: MemoryEngine) -> bool:
    return engine._failure.first is not None
