"""The membership state machine: SWIM with Lifeguard's refinements. It takes events and the time, and returns effects.

It does no I/O and reads no clock, so the simulator runs the same code. `agent` carries out the effects. See
docs/internals/network.md. A *claim* is an update that only its member can confirm (claims.py). A *report* says what a
node's disk held, and exposes a process that runs on a copy or an old state of that disk (ports.py). A *probe* pings a
member, and then asks *relays* to. If none reaches it, it is SUSPECT, and DEAD unless it refutes that in time by raising
its *incarnation*.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from math import ceil, log10

from ..config import PIGGYBACK_UPDATES_MAX, UPDATES_MAX, GossipConfig
from ..ports import DiskReports, GossipRandom, NoDiskReports
from .broadcast import BroadcastQueue
from .claims import ClaimQueue
from .events import (
    AnswerLost,
    AnswerReceived,
    Effect,
    Event,
    ForgetPeer,
    LeaveRequested,
    MemberRemoved,
    PersistPeer,
    RelayPing,
    Reply,
    ReportChange,
    ReportConflict,
    ReportOldDisk,
    ReportRefusal,
    RequestReceived,
    Send,
    SendPing,
    SendPingReq,
    SendUpdates,
    Started,
    TimePassed,
    TopologyAdopted,
    VerifyClaim,
)
from .member import (
    Member,
    MemberState,
    MemberUpdate,
    as_remembered,
    as_reported,
    as_unseen,
    has_plausible_incarnation,
    may_replace,
    merge_members,
)
from .messages import Ack, Answer, Ping, PingReq, PingReqAck, Push, PushPull, PushPullAck, Request
from .push_pull import PushPullView
from .suspicion import Suspicion
from .table import MemberTable

IMPLAUSIBLE_INCARNATION = "its incarnation is much higher than the known one"
OLD_DISK = "it runs on a copy or an old state of the disk of its node"


class ProbeRotation:
    """The order of probes: each member once per round, in a new random order each time (SWIM, section 4.3).

    This bounds the time until a dead member is probed, and keeps nodes from probing one member at the same time.
    """

    def __init__(self, rng: GossipRandom) -> None:
        self._rng = rng
        self._order: list[str] = []

    def next_of(self, candidates: list[str]) -> str | None:
        """Returns the next of `candidates`, and starts a new round if none is left. None if there are no candidates."""
        if not candidates:
            return None
        allowed = frozenset(candidates)
        while self._order:
            target = self._order.pop()
            if target in allowed:
                return target
        self._order = list(candidates)
        self._rng.shuffle(self._order)
        return self._order.pop()

    def insert(self, node_id: str) -> None:
        """Inserts a new member at a random position of the current round."""
        self._order.insert(self._rng.randrange(len(self._order) + 1), node_id)


@dataclass(slots=True)
class _Probe:
    """A probe of `target`: the number of relays that have not answered yet, and of those that timed out."""

    target: str
    pending_relays: int = 0
    lost_relays: int = 0


class Membership:
    """All members that are not REMOVED, including the local one. Changed only by `handle`."""

    def __init__(
        self,
        *,
        local: Member,
        seeds: Iterable[str],
        remembered: Iterable[Member],
        config: GossipConfig,
        rng: GossipRandom,
        now: float,
        disks: DiskReports | None = None,
    ) -> None:
        """`seeds` are HTTP addresses. `remembered` are the members that PersistPeer has stored."""
        assert local.state is MemberState.ALIVE, "a node starts alive"
        assert local.incarnation >= 1, "incarnation 0 is reserved for remembered members"
        self._local = local
        self._config = config
        self._rng = rng
        self._disks = disks or NoDiskReports()
        self._table = MemberTable()
        self._removed: dict[str, None] = {}
        self._topology_nodes: frozenset[str] = frozenset()
        self._ended_at: dict[str, float] = {}
        """When each DEAD or LEFT member got this state."""
        self._seeds = list(dict.fromkeys(seed for seed in seeds if seed != local.node.http_address))
        self._suspicions: dict[str, Suspicion] = {}
        self._queue = BroadcastQueue()
        self._claims = ClaimQueue()
        self._rotation = ProbeRotation(rng)
        self._probes: dict[int, _Probe] = {}
        self._probe_number = 0
        self._health_score = 0
        self._updates_refused = 0
        self._has_new_updates = False
        self._push_at = self._join_at = self._probe_at = self._push_pull_at = self._reconnect_at = 0.0
        self._join_pause_s = config.join_retry_min_s
        for member in remembered:
            if member.node.id != local.node.id:
                update = MemberUpdate(as_remembered(member), local.node.id)
                self._table.put(update)
                self._start_suspicion(update, now)

    @property
    def local(self) -> Member:
        return self._local

    @property
    def health_score(self) -> int:
        """Lifeguard's local health multiplier (section IV-A). 0 is healthy; each point adds one interval to a probe."""
        return self._health_score

    @property
    def updates_refused(self) -> int:
        """The number of updates that were not merged. A ReportRefusal has the reason of each."""
        return self._updates_refused

    def members(self) -> tuple[Member, ...]:
        """All members, by node id."""
        return tuple(sorted([self._local, *self._table.members()], key=lambda member: member.node.id))

    def member(self, node_id: str) -> Member | None:
        return self._local if node_id == self._local.node.id else self._table.member(node_id)

    def ended_at(self, node_id: str) -> float | None:
        """When this node learned that a member is DEAD or LEFT. None for any other member."""
        return self._ended_at.get(node_id)

    def handle(self, event: Event, now: float) -> list[Effect]:
        """Processes an event. The effects must be carried out in their order."""
        match event:
            case TimePassed(lag_s):
                effects = self._pass_time(lag_s, now)
            case RequestReceived(request):
                effects = self._handle_request(request, now)
            case AnswerReceived(send, answer):
                effects = self._handle_answer(send, answer, now)
            case AnswerLost(send):
                effects = self._handle_lost_answer(send, now)
            case TopologyAdopted(epoch, node_ids):
                self._topology_nodes = node_ids
                effects = self._update_local(replace(self._local, topology_epoch=epoch))
            case LeaveRequested():
                self._push_at = now
                effects = self._update_local(replace(self._local, state=MemberState.LEFT))
            case MemberRemoved(node_id):
                self._removed[node_id] = None
                effects = self._forget(node_id)
            case Started():
                self._probe_at = now + self._config.probe_interval_s * self._rng.random()
                self._push_pull_at = now + self._config.push_pull_interval_s * self._rng.random()
                self._reconnect_at = now + self._config.reconnect_interval_s
                effects = self._join(now)
        return [*effects, *self._verify_claims(), *self._push_updates(now)]

    # Time

    def _pass_time(self, lag_s: float, now: float) -> list[Effect]:
        if lag_s > self._config.loop_lag_s_max:
            self._raise_health_score(1)
            for suspicion in self._suspicions.values():
                suspicion.extend(lag_s)
        effects: list[Effect] = []
        for member in [each.update.member for each in self._suspicions.values() if each.expires_at <= now]:
            # This node has waited for a refutation just as others do, so its report is one more independent
            # confirmation to them (Lifeguard, section IV-B; docs/internals/network.md).
            effects += self._store(MemberUpdate(replace(member, state=MemberState.DEAD), self._local.node.id), now)
        effects += self._forget_ended(now)
        if now >= self._join_at and self._is_alone():
            effects += self._join(now)
        if now >= self._probe_at:
            effects += self._probe(now)
        if now >= self._push_pull_at:
            self._push_pull_at = now + self._config.push_pull_interval_s
            effects += self._push_pull_with_some([member.node.http_address for member in self._table.reachable()], 1)
        if now >= self._reconnect_at:
            effects += self._reconnect(now)
        return effects

    def _forget_ended(self, now: float) -> list[Effect]:
        """Deletes the members that ended long ago and that the topology does not contain.

        Without a topology all are kept: a node that has lost its engine finds its cluster through them.
        """
        if not self._topology_nodes:
            return []
        ended_before = now - self._config.forget_after_s
        ended = [node_id for node_id, ended_at in self._ended_at.items() if ended_at <= ended_before]
        return [effect for node_id in ended if node_id not in self._topology_nodes for effect in self._forget(node_id)]

    # Joining and reconnecting

    def _is_alone(self) -> bool:
        return next(self._table.in_state(MemberState.ALIVE), None) is None

    def _join(self, now: float) -> list[Effect]:
        self._join_at = now + self._join_pause_s
        self._join_pause_s = min(2 * self._join_pause_s, self._config.join_retry_max_s)
        fanout = self._config.join_fanout
        seeds = self._push_pull_with_some(self._seeds, fanout)
        return [*seeds, *self._push_pull_with_some(self._unresponsive_addresses(), fanout)]

    def _unresponsive_addresses(self) -> list[str]:
        return [member.node.http_address for member in self._table.in_state(MemberState.SUSPECT, MemberState.DEAD)]

    def _reconnect(self, now: float) -> list[Effect]:
        """Contacts one SUSPECT or DEAD member, or a seed that is not the address of an ALIVE member."""
        self._reconnect_at = now + self._config.reconnect_interval_s
        alive = frozenset(member.node.http_address for member in self._table.in_state(MemberState.ALIVE))
        seeds = [address for address in self._seeds if address not in alive]
        return self._push_pull_with_some(list(dict.fromkeys([*seeds, *self._unresponsive_addresses()])), 1)

    # Probing

    def _probe(self, now: float) -> list[Effect]:
        self._probe_at = now + self._config.probe_interval_s * (1 + self._health_score)
        addresses = {member.node.id: member.node.http_address for member in self._table.reachable()}
        target = self._rotation.next_of(list(addresses))
        if target is None:
            return []
        self._probe_number += 1
        self._probes[self._probe_number] = _Probe(target)
        return [SendPing(addresses[target], self._ping(target), self._probe_timeout_s(), self._probe_number)]

    def _ping(self, target: str) -> Ping:
        return Ping(self._local, target, self._updates_for(target))

    def _probe_timeout_s(self) -> float:
        return self._config.probe_timeout_s * (1 + self._health_score)

    def _send_ping_reqs(self, number: int, now: float) -> list[Effect]:
        probe = self._probes[number]
        relays = [member for member in self._table.reachable() if member.node.id != probe.target]
        chosen = self._rng.sample(relays, min(self._config.indirect_probes, len(relays)))
        probe.pending_relays = len(chosen)
        if not chosen:
            probe.lost_relays = 1
            return self._fail_probe(number, now)
        effects: list[Effect] = []
        for relay in chosen:
            message = PingReq(self._local, probe.target, self._updates_for(relay.node.id))
            effects.append(SendPingReq(relay.node.http_address, message, self._probe_timeout_s(), number))
        return effects

    def _record_relay(self, number: int, now: float, *, reached: bool, lost: bool) -> list[Effect]:
        """Records the answer of a relay, or that it did not answer. Ends the probe if it was the last one."""
        probe = self._probes.get(number)
        if probe is None:
            return []
        if reached:
            return self._pass_probe(number)
        probe.lost_relays += lost
        probe.pending_relays -= 1
        return self._fail_probe(number, now) if probe.pending_relays == 0 else []

    def _pass_probe(self, number: int) -> list[Effect]:
        del self._probes[number]
        self._health_score = max(0, self._health_score - 1)
        return []

    def _fail_probe(self, number: int, now: float) -> list[Effect]:
        probe = self._probes.pop(number)
        self._raise_health_score(probe.lost_relays)
        member = self._table.member(probe.target)
        if member is None or not member.is_reachable:
            return []
        return self._merge(MemberUpdate(replace(member, state=MemberState.SUSPECT), self._local.node.id), now)

    def _raise_health_score(self, points: int) -> None:
        self._health_score = min(self._health_score + points, self._config.health_score_max)

    # Requests and answers

    def _handle_request(self, request: Ping | PingReq | PushPull | Push, now: float) -> list[Effect]:
        effects = [] if self._is_copy_of_local(request.sender) else self._merge_request(request, now)
        match request:
            case PingReq(_, target):
                member = self._table.member(target)
                if member is None:
                    unreached = PingReqAck(self._local, False, self._updates_in_reply_to(request.sender))
                    return [*effects, Reply(unreached)]
                timeout_s = self._config.probe_timeout_s * self._config.relay_timeout_share
                return [*effects, RelayPing(member.node.http_address, self._ping(target), timeout_s)]
            case PushPull():
                for digest in request.digests:
                    if digest.node_id == self._local.node.id and digest.rank[:2] == self._local.process_incarnation:
                        reported = replace(self._local, incarnation=digest.incarnation, state=digest.state)
                        effects += self._merge_local(as_reported(reported))
                return [*effects, Reply(self._push_pull_view().answer(request))]
            case Ping(sender, report=report) if report and self._disks.lacks(report):
                if self._is_member(sender.node.id, sender):  # a refused one has its reports from other copies
                    effects.append(ReportOldDisk(report))
                return [*effects, Reply(Ack(self._local, self._updates_in_reply_to(sender), lacks_report=True))]
            case Ping() | Push():
                return [*effects, Reply(Ack(self._local, self._updates_in_reply_to(request.sender)))]

    def _is_copy_of_local(self, sender: Member) -> bool:
        """Whether the sender runs on a copy of this node's disk. It started later and stops when it gets the answer."""
        local = self._local
        if (sender.node.id, sender.generation) != (local.node.id, local.generation):
            return False
        return sender.nonce != local.nonce

    def _handle_answer(self, send: Send, answer: Answer, now: float) -> list[Effect]:
        effects = self._merge_answer(send, answer, now)
        match send, answer:
            case VerifyClaim(address=address, claim=claim), _:
                is_answered = answer.sender.process_incarnation == claim.member.process_incarnation
                return [*effects, *self._end_verification(claim, address, now, is_answered=is_answered)]
            case SendPing(probe=number, message=Ping(target=target)), Ack(sender) if self._is_member(target, sender):
                return [*effects, *self._pass_probe(number)]
            case SendPing(probe=number), _:
                return [*effects, *self._send_ping_reqs(number, now)]
            case SendPingReq(probe=number), PingReqAck(reached=reached):
                return [*effects, *self._record_relay(number, now, reached=reached, lost=False)]
            case RelayPing(message=Ping(target=target)), _:
                return [*effects, Reply(PingReqAck(self._local, self._is_member(target, answer.sender)))]
            case SendUpdates(message=PushPull() as request), PushPullAck():
                return [*effects, *self._continue_push_pull(send.address, request, answer)]
        return effects

    def _handle_lost_answer(self, send: Send, now: float) -> list[Effect]:
        match send:
            case SendPing(probe=number):
                return self._send_ping_reqs(number, now)
            case SendPingReq(probe=number):
                return self._record_relay(number, now, reached=False, lost=True)
            case RelayPing():
                return [Reply(PingReqAck(self._local, False))]
            case VerifyClaim(address=address, claim=claim):
                return self._end_verification(claim, address, now, is_answered=False)
        return []

    def _is_member(self, node_id: str, sender: Member) -> bool:
        """Whether the sender is this member, and not another node at its old address or a copy of its disk."""
        known = self._table.member(node_id)
        if known is None or sender.node.id != node_id:
            return False
        return sender.process_incarnation == known.process_incarnation

    # Piggybacked updates

    def _updates_for(self, peer: str) -> tuple[MemberUpdate, ...]:
        return self._with_suspicion_of(peer, self._take_updates(PIGGYBACK_UPDATES_MAX - 1))  # room for the suspicion

    def _with_suspicion_of(self, peer: str, updates: tuple[MemberUpdate, ...]) -> tuple[MemberUpdate, ...]:
        """Puts a suspicion of the receiver first, so that it can refute at once (Lifeguard's buddy system)."""
        known = self._table.update(peer)
        if known is None or known.member.state is MemberState.ALIVE:
            return updates
        return _with_first(known, updates)

    def _updates_in_reply_to(self, sender: Member) -> tuple[MemberUpdate, ...]:
        """Puts the known record of the sender first if it differs: it is suspected, or runs on a copied disk."""
        updates = self._take_updates(PIGGYBACK_UPDATES_MAX - 1)
        known = self._table.update(sender.node.id)
        if known is None or known.member == sender:
            return updates
        return _with_first(known, updates)

    def _take_updates(self, count_max: int) -> tuple[MemberUpdate, ...]:
        transmissions_max = self._config.retransmit_factor * ceil(log10(self._size() + 1))
        return self._queue.take(count_max, transmissions_max) if self._queue else ()

    def _size(self) -> int:
        """n in the formulas: the local member and all that may be alive."""
        return 1 + self._table.reachable_count

    # Push and push-pull

    def _push_updates(self, now: float) -> list[Effect]:
        if not self._has_new_updates or now < self._push_at:
            return []
        peers = self._table.reachable()
        self._has_new_updates = False
        self._push_at = now + self._config.push_interval_s_min
        chosen = self._rng.sample(peers, min(self._config.push_fanout, len(peers)))
        updates = self._take_updates(UPDATES_MAX - 1)
        return [self._push(peer.node.http_address, self._with_suspicion_of(peer.node.id, updates)) for peer in chosen]

    def _push(self, address: str, updates: tuple[MemberUpdate, ...]) -> Effect:
        return SendUpdates(address, Push(self._local, updates), self._config.push_pull_timeout_s)

    def _push_pull_with_some(self, addresses: list[str], count: int) -> list[Effect]:
        chosen = self._rng.sample(addresses, min(count, len(addresses)))
        return [self._push_pull_page(address, after="") for address in chosen]

    def _push_pull_view(self) -> PushPullView:
        seen = {node_id: update for node_id, update in self._table.updates.items() if not update.member.is_unseen}
        return PushPullView(self._local, seen)

    def _push_pull_page(self, address: str, after: str) -> Effect:
        return SendUpdates(address, self._push_pull_view().page(after), self._config.push_pull_timeout_s)

    def _continue_push_pull(self, address: str, request: PushPull, answer: PushPullAck) -> list[Effect]:
        """Pushes the requested updates and sends the next page. Stops if the answer does not advance."""
        updates = {**self._table.updates, self._local.node.id: MemberUpdate(self._local)}
        requested = [updates[node_id] for node_id in answer.wanted if node_id in updates]
        pages = [tuple(requested[start : start + UPDATES_MAX]) for start in range(0, len(requested), UPDATES_MAX)]
        effects = [self._push(address, page) for page in pages]
        if answer.covered > request.after:
            effects.append(self._push_pull_page(address, after=answer.covered))
        return effects

    # Merging

    def _merge_request(self, request: Request, now: float) -> list[Effect]:
        """Merges the sender and its updates. Anyone can send a request, so the sender is only what it claims to be."""
        if self._runs_on_copied_disk(request.sender):
            return []
        effects = self._merge(MemberUpdate(request.sender), now)
        for update in () if isinstance(request, PushPull) else request.updates:
            effects += self._merge(update, now)
        return effects

    def _merge_answer(self, send: Send, answer: Answer, now: float) -> list[Effect]:
        """Merges the sender and its updates. A new process counts only when it has answered the report of its node."""
        if self._runs_on_copied_disk(answer.sender):
            return []
        if self._report_for(answer.sender):
            match send.message, answer:
                case Ping(target=target, report=report), Ack(sender) if report and target == sender.node.id:
                    if answer.lacks_report:
                        return self._refuse(sender, OLD_DISK)
                case _:
                    self._claims.put(MemberUpdate(answer.sender), send.address)
                    return []
        members = (answer.sender, *(update.member for update in answer.updates))
        conflicts: list[Effect] = [ReportConflict(each) for each in members if self._conflicts_with_local(each)]
        if conflicts:
            return conflicts
        effects = self._merge_contacted(answer.sender, send.address, now)
        for update in answer.updates:
            effects += self._merge(update, now)
        return effects

    def _report_for(self, claimed: Member) -> str:
        """The report that a process must have on its disk; empty if the process is already known."""
        known = self.member(claimed.node.id)
        is_known = known is not None and known.process_incarnation == claimed.process_incarnation
        return "" if is_known else self._disks.report_for(claimed)

    def _runs_on_copied_disk(self, sender: Member) -> bool:
        """Whether a later process of the sender's node is known. The contents of its messages are ignored."""
        known = self._table.member(sender.node.id)
        return known is not None and not may_replace(sender, known)

    def _merge_contacted(self, sender: Member, address: str, now: float) -> list[Effect]:
        """Merges the record of a member that has answered at its own address. It replaces all wrong ones."""
        known = self._table.member(sender.node.id)
        if (
            sender.node.http_address != address
            or sender.node.id == self._local.node.id
            or sender.node.id in self._removed
        ):
            return self._merge(MemberUpdate(sender), now)
        if known is None:
            return self._add(MemberUpdate(sender), now)
        is_corrected = sender.node != known.node or not has_plausible_incarnation(known, sender)
        if is_corrected or merge_members(known, sender) != known:
            return self._store(MemberUpdate(sender), now)
        return []

    def _merge(self, update: MemberUpdate, now: float) -> list[Effect]:
        member = as_reported(update.member)
        if member.node.id == self._local.node.id:
            return self._merge_local(member)
        if member.node.id in self._removed:
            return []
        update = MemberUpdate(member, update.reported_by)
        known = self._table.member(member.node.id)
        if known is None or (member.process_incarnation, member.node) != (known.process_incarnation, known.node):
            if known is None or may_replace(member, known):
                self._claims.put(update, member.node.http_address)
            return []
        if not has_plausible_incarnation(member, known):
            return self._refuse(member, IMPLAUSIBLE_INCARNATION)
        if merge_members(known, member) != known:
            if member.state is MemberState.LEFT and known.is_reachable:
                self._claims.put(update, known.node.http_address)
                return []
            return self._store(update, now)
        is_confirmed = member == known and known.state is MemberState.SUSPECT
        if is_confirmed and self._suspicions[member.node.id].confirm(update.reported_by):
            self._broadcast(update)
        return []

    def _verify_claims(self) -> list[Effect]:
        """Asks the members themselves, at the addresses that the claims name."""
        effects: list[Effect] = []
        for address, claim in self._claims.take():
            known = self._table.member(claim.member.node.id)
            if known and known.node == claim.member.node and merge_members(known, claim.member) == known:
                self._claims.finish(claim, address)  # another answer has settled it meanwhile
                continue
            question = Ping(self._local, claim.member.node.id, report=self._report_for(claim.member))
            effects.append(VerifyClaim(address, question, self._config.probe_timeout_s, claim))
        return effects

    def _end_verification(self, claim: MemberUpdate, address: str, now: float, *, is_answered: bool) -> list[Effect]:
        """Decides what follows if the claimed process does not answer. If it does, its answer has been merged."""
        self._claims.finish(claim, address)
        member = claim.member
        if is_answered or member.node.id in self._removed:
            return []
        if member.node.id == self._local.node.id:
            return self._store_local(replace(self._local, incarnation=self._local.incarnation + 1))
        known = self._table.member(member.node.id)
        if known is None:
            if member.node.id not in self._topology_nodes:
                return []
            return self._add(MemberUpdate(as_unseen(member), self._local.node.id), now)
        is_known = (member.process_incarnation, member.node) == (known.process_incarnation, known.node)
        if is_known and member.state is MemberState.LEFT and merge_members(known, member) != known:
            return self._store(claim, now)
        return []

    def _add(self, update: MemberUpdate, now: float) -> list[Effect]:
        if len(self._table) >= self._config.members_max:
            return self._refuse(update.member, f"this node already knows {self._config.members_max} members")
        self._rotation.insert(update.member.node.id)
        return self._store(update, now)

    def _refuse(self, member: Member, reason: str) -> list[Effect]:
        self._updates_refused += 1
        return [ReportRefusal(member, reason)]

    def _store(self, update: MemberUpdate, now: float) -> list[Effect]:
        before, after = self._table.member(update.member.node.id), update.member
        if after.state is MemberState.ALIVE and self._is_alone():
            self._join_pause_s = self._config.join_retry_min_s
            self._push_pull_at = min(self._push_pull_at, now + self._config.join_push_pull_delay_s)
        self._table.put(update)
        if after.is_reachable:
            self._ended_at.pop(after.node.id, None)
        else:
            self._ended_at.setdefault(after.node.id, now)
        self._suspicions.pop(after.node.id, None)
        if after.state is MemberState.SUSPECT:
            self._start_suspicion(update, now)
        self._broadcast(update)
        if not after.is_unseen and (before is None or before.process_incarnation != after.process_incarnation):
            return [PersistPeer(after), ReportChange(before, after)]
        return [ReportChange(before, after)]

    def _start_suspicion(self, update: MemberUpdate, now: float) -> None:
        self._suspicions[update.member.node.id] = Suspicion(
            update=update, now=now, members=self._size(), config=self._config
        )

    def _broadcast(self, update: MemberUpdate) -> None:
        if not update.member.is_unseen:  # the nodes that have seen the member report it
            self._queue.put(update)
            self._has_new_updates = True

    # The local member

    def _merge_local(self, reported: Member) -> list[Effect]:
        """Refutes a suspicion of the local member by raising its incarnation above the reported one."""
        if self._conflicts_with_local(reported):
            self._claims.put(MemberUpdate(reported), reported.node.http_address)
            return []
        if not has_plausible_incarnation(reported, self._local):
            return self._refuse(reported, IMPLAUSIBLE_INCARNATION)
        is_same_process = reported.process_incarnation == self._local.process_incarnation
        if not is_same_process or merge_members(self._local, reported) == self._local:
            return []
        self._raise_health_score(1)
        return self._store_local(replace(self._local, incarnation=reported.incarnation + 1))

    def _conflicts_with_local(self, reported: Member) -> bool:
        """Whether this is a later process of the local node, or one on a copy of its disk."""
        return reported.node.id == self._local.node.id and not may_replace(self._local, reported)

    def _update_local(self, after: Member) -> list[Effect]:
        return [] if after == self._local else self._store_local(replace(after, incarnation=after.incarnation + 1))

    def _store_local(self, after: Member) -> list[Effect]:
        before, self._local = self._local, after
        self._broadcast(MemberUpdate(after))
        return [ReportChange(before, after)]

    def _forget(self, node_id: str) -> list[Effect]:
        member = self._table.remove(node_id)
        self._ended_at.pop(node_id, None)
        self._suspicions.pop(node_id, None)
        self._queue.remove(node_id)
        return [ForgetPeer(node_id), ReportChange(member, None)] if member else []


def _with_first(first: MemberUpdate, others: tuple[MemberUpdate, ...]) -> tuple[MemberUpdate, ...]:
    return (first, *(update for update in others if update.member.node.id != first.member.node.id))
