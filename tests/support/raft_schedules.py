"""Random faults for the simulated group in raft_group.py. A schedule's `run` fails unless the group recovers."""

import random
from collections.abc import Callable, Sequence

from support.raft_group import RaftGroup
from support.raft_node import Node

from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor, VoterChange
from ringhold.node.state.raft.states import LogBounds

FAULTS_S = 3.0
REQUEST_S_MAX = 8.0
RECOVERY_S_MAX = 30.0
NODES_MAX = 7


class Schedule:
    """A simulated group and its faults, all determined by one seed."""

    def __init__(self, seed: int, size: int, *, grows: bool) -> None:
        """`grows`: nodes are added to the group."""
        self.rng = random.Random(seed)
        self.group = RaftGroup(size, seed, use_leases=self.rng.random() < 0.9)
        self.grows = grows
        self.group.delay_s = (0.0005, self.rng.choice((0.002, 0.02, 0.1)))
        self.group.heartbeat_loss = self.rng.choice((0.0, 0.1, 0.3))
        for node in self.group.nodes.values():
            node.rate = self.rng.uniform(1.0, 1.1)
        bounds = LogBounds.fixed(self.rng.choice((4, 20, 10_000)), self.rng.choice((300, 1 << 20)))
        self.group.set_log_bounds(bounds)
        self.compaction_chance = self.rng.choice((0.1, 0.6))
        self._faults: tuple[Callable[[], None], ...] = (
            self._crash,
            self._start,
            self._disconnect,
            self._block,
            self._isolate,
            self._reconnect,
            self._pause,
            self._slow_disk,
            self._fill_disk,
            self._transfer,
            self._campaign,
            self._reconfigure,
            self._reconfigure,
            self._damage_rows,
            self._lose_disk,
        )
        self.fault_chance = 0.15
        if seed % 4 > 1:  # fewer network faults, so that more snapshots are installed
            self.fault_chance = 0.1
            recovery = (self._start, self._reconnect)
            self._faults = (*self._faults, *recovery * 3, *(self._diverge, self._damage_rows) * 2)

    def run(self) -> None:
        self._inject_faults(FAULTS_S + self.rng.uniform(0, 2))
        self._check_recovery()

    def _inject_faults(self, seconds: float, steps_per_s: float = 60) -> None:
        group, rng = self.group, self.rng
        end = group.time + seconds
        while group.time < end:
            group.run(rng.expovariate(steps_per_s))
            self._send_requests()
            if rng.random() < self.fault_chance:
                rng.choice(self._faults)()

    def _check_recovery(self) -> None:
        group = self.group
        group.heal()
        group.run_until(self._is_complete, RECOVERY_S_MAX)
        command_id = group.propose(group.leader)
        group.run_until(lambda: command_id in group.checker.outcomes, REQUEST_S_MAX)
        group.run_until(group.has_converged, REQUEST_S_MAX)
        checked = group.checker.reads_checked
        group.read(group.leader)
        group.run_until(lambda: group.checker.reads_checked > checked, REQUEST_S_MAX)

    def _is_complete(self) -> bool:
        """Whether all members have the whole log and are voters."""
        group = self.group
        if not group.has_converged():
            return False
        configuration = group.leader.replica.configuration
        return not configuration.learners and not configuration.is_joint

    def _up(self) -> list[Node]:
        return [node for node in self.group.nodes.values() if node.is_up]

    def _running(self) -> list[Node]:
        return [node for node in self._up() if node.running_replica and self.group.time >= node.paused_until]

    def _send_requests(self) -> None:
        """Commands, reads and log compaction on all running nodes."""
        for node in self._running():
            if node.replica.is_leader and node.replica.is_healthy and self.rng.random() < 0.6:
                self.group.propose(node)
            if node.replica.is_leader and node.replica.is_healthy and self.rng.random() < 0.5:
                self.group.read(node)
            if node.replica.is_healthy:
                self.group.read_stale(node)
            if self.rng.random() < self.compaction_chance:
                self.group.compact_log(node)

    def _pair(self) -> tuple[str, str]:
        one, other = self.rng.sample(sorted(self.group.nodes), 2)
        return one, other

    def _crash(self) -> None:
        if up := self._up():
            self.group.crash(self.rng.choice(up).node_id)

    def _start(self) -> None:
        for node in self.group.nodes.values():
            if not node.is_up:
                self.group.start(node.node_id)

    def _disconnect(self) -> None:
        self.group.disconnect(*self._pair())

    def _block(self) -> None:
        self.group.block(*self._pair())

    def _isolate(self) -> None:
        leaders = self.group.leaders or list(self.group.nodes.values())
        self.group.isolate(self.rng.choice(leaders).node_id)

    def _diverge(self) -> None:
        """An isolated leader continues to append entries, which conflict with those that the others will commit."""
        for node in self._running():
            if node.replica.is_leader and node.replica.is_healthy:
                self.group.isolate(node.node_id)
                for _ in range(self.rng.choice((1, 60))):
                    self.group.propose(node)
                self.group.reconfigure(node, self._change(node))

    def _reconnect(self) -> None:
        for one in self.group.nodes:
            for other in self.group.nodes:
                if one < other:
                    self.group.unblock(one, other)

    def _pause(self) -> None:
        if up := self._up():
            node = self.rng.choice(up)
            node.paused_until = max(node.paused_until, self.group.time + self.rng.choice((0.1, 0.8, 1.5)))

    def _slow_disk(self) -> None:
        self.rng.choice(list(self.group.nodes.values())).sync_s = self.rng.choice((0.001, 0.05, 0.5))

    def _fill_disk(self) -> None:
        if up := self._up():
            self.rng.choice(up).support.is_disk_full = self.rng.random() < 0.7

    def _transfer(self) -> None:
        for node in self._running():
            others = [name for name in node.replica.configuration.voting_nodes if name != node.node_id]
            if node.replica.is_leader and others:
                self.group.transfer(node, self.rng.choice(others))

    def _campaign(self) -> None:
        if running := self._running():
            self.group.campaign(self.rng.choice(running).node_id)

    def _damage_rows(self) -> None:
        healthy = [node for node in self._running() if node.replica.is_healthy]
        if healthy and self.group.lifecycle.can_lose((node := self.rng.choice(healthy)).node_id):
            self.group.lifecycle.damage_rows(node)

    def _lose_disk(self) -> None:
        running = [node for node in self._up() if node.running_replica is not None]
        if running and self.group.lifecycle.can_lose((node := self.rng.choice(running)).node_id):
            self.group.lifecycle.lose_disk(node)

    def _reconfigure(self) -> None:
        for node in self._running():
            if node.replica.is_leader:
                self.group.reconfigure(node, self._change(node))

    def _change(self, node: Node) -> Configuration:
        """The configuration of the leader with one random change."""
        before = node.replica.configuration
        if before.is_joint:
            return before  # which the leader refuses
        changes = [self._with_promoted, self._without_voter, self._without_learner, self._with_order]
        if self.grows:
            changes += [self._with_learner, self._with_learner]
        return self.rng.choice(changes)(node, before)

    def _with_learner(self, node: Node, before: Configuration) -> Configuration:
        names = [name for name in self.group.nodes if name not in before.replica_ids]
        if not names and len(self.group.nodes) < NODES_MAX:
            names = [self.group.add_node(f"n{len(self.group.nodes) + 1}", self.rng.uniform(1.0, 1.1)).node_id]
        if not names:
            return before
        added = ReplicaDescriptor(self.rng.choice(names), node.replica.log.last_index + 1)
        return Configuration(before.voters, (*before.learners, added))

    def _with_promoted(self, node: Node, before: Configuration) -> Configuration:
        for learner in before.learners:
            if node.replica.match_index(learner.node_id) >= node.replica.commit_index:
                rest = tuple(each for each in before.learners if each != learner)
                return Configuration((*before.voters, learner), rest)
        return before

    def _without_voter(self, node: Node, before: Configuration) -> Configuration:
        removed = self.rng.choice(before.voters)
        after = Configuration(tuple(each for each in before.voters if each != removed), before.learners)
        complete = sum(self.group.lifecycle.is_complete(voter) for voter in after.voters)
        return after if complete >= after.quorum else before

    def _without_learner(self, node: Node, before: Configuration) -> Configuration:
        return Configuration(before.voters, before.learners[1:])

    def _with_order(self, node: Node, before: Configuration) -> Configuration:
        return Configuration(tuple(self.rng.sample(before.voters, len(before.voters))), before.learners)


class JointSchedule(Schedule):
    """Learners are added all the time, and several replace any voters at once. Faults follow such a change closely."""

    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size, grows=True)
        self.group.plan_promotion = self._plan_promotion
        self.fault_chance = 0.02
        self.joint_changes = 0
        self._learners_wanted = self.rng.choice((1, 2, 2))
        self._calm_at = self.group.time + FAULTS_S - 0.2

    def _send_requests(self) -> None:
        super()._send_requests()
        for node in self._running():
            before = node.replica.configuration
            if node.replica.is_leader and not before.is_joint and len(before.learners) < self._learners_wanted:
                self.group.reconfigure(node, self._with_learner(node, before))

    def _plan_promotion(self, leader: Node, learners: Sequence[str]) -> VoterChange | None:
        group, rng, before = self.group, self.rng, leader.replica.configuration
        if group.time > self._calm_at or not all(map(group.lifecycle.is_complete, before.voters)):
            return VoterChange(promoted=(learners[0],))
        if len(learners) < self._learners_wanted or not all(map(group.lifecycle.is_complete, before.learners)):
            return None
        removed = rng.sample(before.voting_nodes, rng.randint(0, len(before.voters)))
        change = VoterChange(tuple(learners), tuple(removed))
        self.joint_changes += before.with_change(change).is_joint
        faults = (self._crash, self._block, self._isolate, self._transfer, self._damage_rows, self._lose_disk)
        for fault in rng.choices(faults, k=rng.randint(0, 2)):
            group.schedule(group.time + rng.uniform(0, rng.choice((0.005, 0.15))), fault)
        if rng.random() < 0.4:
            side = [leader.node_id, *learners] if rng.random() < 0.5 else learners
            group.schedule(group.time + rng.choice((0.0, rng.uniform(0, 0.15))), lambda: self._split(side))
        return change

    def _split(self, side: Sequence[str]) -> None:
        """Each side may have a majority of one half."""
        for other in self.group.nodes:
            for one in side if other not in side else ():
                self.group.disconnect(one, other)


class AbsenceSchedule(Schedule):
    """A member is away for longer than an election, a join, a promotion and a transfer take. Then it returns.

    Its log and configuration then differ most from the group's. Other faults are rare, so that the members can change.
    """

    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size, grows=True)
        rng = self.rng
        self.group.heartbeat_loss = rng.choice((0.0, 0.0, 0.1))
        self.group.lifecycle.snapshot_s = (0.01, rng.choice((0.05, 0.3)))
        self.fault_chance = 0.4
        self._faults = (self._reconfigure, self._reconfigure, self._transfer, self._transfer_to_newest)
        for more in ((self._crash, self._start), (self._lose_disk, self._start), (self._damage_rows,)):
            if rng.random() < 0.25:
                self._faults += more
        if rng.random() < 0.5:
            self._faults += (self._remove_newest, self._add_node)
        if rng.random() < 0.3:
            self.group.plan_promotion = self._plan_replacement
        self._absent = ""

    def run(self) -> None:
        group, rng = self.group, self.rng
        group.run_until(self._is_complete, RECOVERY_S_MAX)
        for _ in range(rng.choice((1, 1, 2))):
            rng.choice((self._lose_leader, self._lose_leader, self._lose_follower))()
            self._inject_faults(rng.uniform(4, 8), steps_per_s=15)
            group.plan_promotion = lambda _, learners: VoterChange(promoted=(learners[0],))
            if rng.random() < 0.5:
                self._cut_power_during_return()
            self._check_recovery()

    def _lose_leader(self) -> None:
        """The leader is cut off, and appends commands and a change of members that never commit."""
        group, rng, leader = self.group, self.rng, self.group.leader
        others = [voter.node_id for voter in leader.replica.configuration.voters if voter.node_id != leader.node_id]
        self._absent = leader.node_id
        group.isolate(leader.node_id)
        for _ in range(rng.choice((0, 10, 100))):
            group.propose(leader)
            group.run(0.003)  # so that each command gets an entry of its own
        before = leader.replica.configuration
        if others and rng.random() < 0.25 and group.lifecycle.can_lose(lost := rng.choice(others)):
            # As if the leader had received GONE last. Its successor replaces the same replica, at another index.
            group.lifecycle.lose_disk(group.nodes[lost])
            group.start(lost)
            change = before.with_replacement(before.members[lost], leader.replica.log.last_index + 1, 0)
        else:
            change = self._with_learner(leader, before) if rng.random() < 0.5 else self._change(leader)
        group.reconfigure(leader, change)

    def _lose_follower(self) -> None:
        self._absent = self.rng.choice(self.group.leader.replica.configuration.voting_nodes)
        self.group.isolate(self._absent)

    def _with_learner(self, node: Node, before: Configuration) -> Configuration:
        after = super()._with_learner(node, before)
        self.group.isolate(self._absent)  # also from a node that is new
        return after

    def _present_leaders(self) -> list[Node]:
        return [node for node in self._running() if node.replica.is_leader and node.node_id != self._absent]

    def _add_node(self) -> None:
        for node in self._present_leaders():
            if not node.replica.configuration.is_joint:
                self.group.reconfigure(node, self._with_learner(node, node.replica.configuration))

    def _remove_newest(self) -> None:
        """Removes the voter that came last, so that the same node is added again."""
        for node in self._present_leaders():
            before = node.replica.configuration
            after = before.without(newest_voter(before).node_id)
            complete = sum(map(self.group.lifecycle.is_complete, after.voters))
            if not before.is_joint and newest_voter(before).replica_id and complete >= after.quorum:
                self.group.reconfigure(node, after)

    def _transfer_to_newest(self) -> None:
        for node in self._present_leaders():
            if (target := newest_voter(node.replica.configuration).node_id) != node.node_id:
                self.group.transfer(node, target)

    def _plan_replacement(self, leader: Node, learners: Sequence[str]) -> VoterChange:
        """A learner takes the place of a voter, by a joint configuration."""
        before = leader.replica.configuration
        if not all(map(self.group.lifecycle.is_complete, before.members.values())):
            return VoterChange(promoted=(learners[0],))
        return VoterChange(promoted=(learners[0],), removed=(self.rng.choice(before.voting_nodes),))

    def _cut_power_during_return(self) -> None:
        """All nodes crash when the absent one has just stored its first new configuration, and one stays down."""
        group, returning = self.group, self.group.nodes[self._absent]
        group.heal()
        known, end = stored_configuration_index(returning), group.time + 2
        group.run_until(lambda: group.time > end or stored_configuration_index(returning) not in (0, known))
        for node in self._up():
            group.crash(node.node_id)
        down = self.rng.choice(sorted(group.nodes))
        for name in sorted(group.nodes.keys() - {down}):
            group.start(name)
        if group.lifecycle.can_serve_without(down):
            group.run_until(self._has_serving_leader, RECOVERY_S_MAX)

    def _has_serving_leader(self) -> bool:
        return any(node.replica.has_applied_current_term for node in self.group.leaders)


def newest_voter(configuration: Configuration) -> ReplicaDescriptor:
    return max(configuration.voters, key=lambda voter: voter.replica_id)


def stored_configuration_index(node: Node) -> int:
    """The index of the node's newest configuration; 0 if that is not durable."""
    replica = node.running_replica
    is_durable = replica is not None and replica.configuration_index <= replica.log.durable_index
    return replica.configuration_index if is_durable else 0
