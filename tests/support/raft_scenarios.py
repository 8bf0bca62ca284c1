"""Runs the scenarios of Raft in tests/unit/node/state/raft/scenarios, in the manner of etcd's `raft/testdata`.

A file consists of paragraphs. One with a line `----` has commands above it and their output below it. Others are
comments. The README next to the files explains the commands.
"""

from collections.abc import Callable, Mapping
from itertools import permutations

from support.scenario_format import describe_message
from support.scenario_node import ScenarioNode, Surroundings

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage

SEPARATOR = "----"
LEVELS = ("none", "state", "storage", "messages")
"""What is printed; each level includes those before it."""

TICK_MS = 50
HEARTBEAT_MS = 150
SUPPORT_MS_MAX = 1_500
"""All support between nodes has expired after this time without heartbeats."""

ROUNDS_MAX = 100
"""The group must be quiet after this many rounds of messages."""


def run_scenario(text: str) -> str:
    """The text of a scenario with its present output."""
    scenario = Scenario()
    return "\n\n".join(scenario.run_paragraph(each) for each in text.strip().split("\n\n")) + "\n"


class Scenario:
    """A group on simulated nodes. Nothing happens without a command."""

    def __init__(self) -> None:
        self._time_ms = 100_000
        self._level = LEVELS.index("messages")
        self._output: list[str] = []
        self._nodes: dict[str, ScenarioNode] = {}
        self._members: tuple[str, ...] = ()
        self._in_flight: dict[tuple[str, str], list[RaftMessage]] = {}
        self._held: set[tuple[str, str]] = set()
        self._disconnected: set[tuple[str, str]] = set()
        self._surroundings = Surroundings(
            now=lambda: self._time_ms / 1000,
            send=self._send,
            report_state=lambda line: self._print("state", line),
            report_storage=lambda line: self._print("storage", line),
        )

    def run_paragraph(self, paragraph: str) -> str:
        commands, separator, _ = f"{paragraph}\n".partition(f"\n{SEPARATOR}\n")
        if not separator:
            return paragraph
        self._output = []
        for line in commands.splitlines():
            if not line.startswith("#"):
                self._run_command(line)
        return "\n".join([commands, SEPARATOR, *(self._output or ["nothing changes"])])

    def _print(self, level: str, line: str) -> None:
        if LEVELS.index(level) <= self._level:
            self._output.append(line)

    def _run_command(self, line: str) -> None:
        name, *arguments = line.split()
        if name in GROUP_COMMANDS:
            GROUP_COMMANDS[name](self, *arguments)
        else:
            node, *rest = arguments
            NODE_COMMANDS[name](self._nodes[node], *rest)

    # Output

    def set_output(self, level: str) -> None:
        self._level = LEVELS.index(level)

    def print_status(self, *names: str) -> None:
        self._output += [self._nodes[name].describe() for name in names or self._nodes]

    # Nodes

    def create_group(self, *names: str) -> None:
        """A name in brackets is a learner."""
        self._members = names
        for name in names:
            node = name.strip("()")
            self.add_node(node)
            self._nodes[node].create_replica(names, [], 0)
        self._introduce_nodes()

    def add_node(self, name: str) -> None:
        self._nodes[name] = ScenarioNode(name, self._surroundings)
        self._nodes[name].start()

    def create_log(self, name: str, *arguments: str) -> None:
        """Arguments: the terms of the entries, such as `1 1 2` or `1*2 2`, and `term=3` for a later term."""
        terms: list[int] = []
        hard_state_term = 0
        for each in arguments:
            if each.startswith("term="):
                hard_state_term = int(each.removeprefix("term="))
            else:
                term, _, count = each.partition("*")
                terms += [int(term)] * int(count or 1)
        self._nodes[name].create_replica(self._members, terms, hard_state_term)
        self._introduce_nodes()

    def _introduce_nodes(self) -> None:
        """The nodes learn of each other's processes. Then they wait until no support is left."""
        self.exchange_heartbeats()
        self._time_ms += SUPPORT_MS_MAX

    def crash(self, name: str, lost: str = "") -> None:
        """`lost`: unsynced-lost or disk-lost."""
        assert lost in {"", "unsynced-lost", "disk-lost"}
        self._nodes[name].crash(keeps_unsynced=not lost, keeps_disk=lost != "disk-lost")
        self.disconnect(name)

    def restart(self, name: str) -> None:
        self._nodes[name].start()
        self.connect(name)
        self.exchange_heartbeats()

    def install_snapshot(self, name: str, source: str) -> None:
        self._nodes[name].install_snapshot(self._nodes[source])

    def elect(self, name: str) -> None:
        """Prints only the result of the election."""
        level, self._level = self._level, LEVELS.index("none")
        self._nodes[name].campaign()
        self.stabilize()
        self._level = level
        self.print_status(name)

    # Time

    def advance(self, seconds: str) -> None:
        """Timers run and heartbeats are exchanged. Messages stay in flight."""
        for _ in range(0, round(float(seconds) * 1000), TICK_MS):
            self._tick()

    def run(self, seconds: str) -> None:
        """Like `advance`, with all messages delivered."""
        for _ in range(0, round(float(seconds) * 1000), TICK_MS):
            self._tick()
            self.stabilize()

    def _tick(self) -> None:
        self._time_ms += TICK_MS
        if self._time_ms % HEARTBEAT_MS == 0:
            self.exchange_heartbeats()
        for node in self._nodes.values():
            if node.is_running:
                node.tick()

    def exchange_heartbeats(self, *names: str) -> None:
        for source, target in permutations(names or self._nodes, 2):
            sender, receiver = self._nodes[source], self._nodes[target]
            if sender.is_running and receiver.is_running and (source, target) not in self._disconnected:
                receiver.receive_heartbeat(source, sender.make_heartbeat(target))

    # Sessions

    def connect(self, name: str, *others: str) -> None:
        """Begins the sessions with these nodes, or with all."""
        for other in others or self._nodes:
            self._disconnected -= {(name, other), (other, name)}
            self._change_session(name, other)

    def disconnect(self, name: str, *others: str) -> None:
        for other in others or self._nodes:
            self._disconnected |= {(name, other), (other, name)}
            self._change_session(name, other)

    def _change_session(self, one: str, other: str) -> None:
        """Both nodes notice the change at once. Messages in flight are lost."""
        for name, peer in permutations((one, other)) if one != other else ():
            self._in_flight.pop((name, peer), None)
            if self._nodes[name].is_up:
                self._nodes[name].session_changed(peer)

    # Messages

    def _send(self, source: str, target: str, message: RaftMessage) -> None:
        if target in self._nodes and self._nodes[target].is_up and (source, target) not in self._disconnected:
            copy = RaftMessage.FromString(message.SerializeToString())
            self._in_flight.setdefault((source, target), []).append(copy)

    def hold(self, source: str, target: str) -> None:
        self._held.add((source, target))

    def release(self, source: str, target: str) -> None:
        self._held.remove((source, target))

    def deliver(self, source: str, target: str) -> None:
        """Delivers what is in flight now, not the answers."""
        for message in self._in_flight.pop((source, target), []):
            self._print("messages", describe_message(source, target, message))
            self._nodes[target].receive(source, message)

    def drop(self, source: str, target: str) -> None:
        for message in self._in_flight.pop((source, target), []):
            self._print("messages", f"lost: {describe_message(source, target, message)}")

    def stabilize(self, *names: str) -> None:
        """These nodes receive messages and sync until nothing is left to do."""
        for _ in range(ROUNDS_MAX):
            had_work = [self._run_round(name) for name in names or self._nodes if self._nodes[name].is_running]
            if not any(had_work):
                return
        raise AssertionError("the group does not become quiet")

    def _run_round(self, name: str) -> bool:
        """Whether the node had something to do."""
        waiting = [pair for pair in sorted(self._in_flight) if pair[1] == name and pair not in self._held]
        for pair in waiting:
            self.deliver(*pair)
        has_work = self._nodes[name].has_work
        if has_work:
            self._nodes[name].sync()
        return has_work or bool(waiting)


GROUP_COMMANDS: Mapping[str, Callable[..., None]] = {
    "output": Scenario.set_output,
    "status": Scenario.print_status,
    "nodes": Scenario.create_group,
    "node": Scenario.add_node,
    "log": Scenario.create_log,
    "crash": Scenario.crash,
    "restart": Scenario.restart,
    "install": Scenario.install_snapshot,
    "elect": Scenario.elect,
    "advance": Scenario.advance,
    "run": Scenario.run,
    "heartbeats": Scenario.exchange_heartbeats,
    "connect": Scenario.connect,
    "disconnect": Scenario.disconnect,
    "hold": Scenario.hold,
    "release": Scenario.release,
    "deliver": Scenario.deliver,
    "drop": Scenario.drop,
    "stabilize": Scenario.stabilize,
}

NODE_COMMANDS: Mapping[str, Callable[..., None]] = {
    "pause": ScenarioNode.pause,
    "resume": ScenarioNode.resume,
    "damage": ScenarioNode.damage_rows,
    "write": ScenarioNode.write,
    "sync": ScenarioNode.sync,
    "compact": ScenarioNode.compact_log,
    "campaign": ScenarioNode.campaign,
    "propose": ScenarioNode.propose,
    "read": ScenarioNode.read,
    "transfer": ScenarioNode.transfer_leadership,
    "add": ScenarioNode.add_learner,
    "promote": ScenarioNode.promote,
    "replace": ScenarioNode.plan_replacement,
    "remove": ScenarioNode.remove,
}
"""The first argument of these commands is the node."""
