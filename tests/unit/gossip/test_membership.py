"""The membership state machine: what each event changes, and the effects that it returns."""

import random
from collections.abc import Iterable
from dataclasses import replace
from itertools import pairwise

import pytest
from support.gossip import member

from ringhold.gossip.config import GossipConfig
from ringhold.gossip.core.events import (
    AnswerLost,
    AnswerReceived,
    Effect,
    ForgetPeer,
    LeaveRequested,
    MemberRemoved,
    PersistPeer,
    RelayPing,
    Reply,
    ReportChange,
    ReportConflict,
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
from ringhold.gossip.core.member import INCARNATION_STEP_MAX, Member, MemberState, MemberUpdate
from ringhold.gossip.core.membership import Membership
from ringhold.gossip.core.messages import Ack, Digest, Ping, PingReq, PingReqAck, Push, PushPull, PushPullAck
from ringhold.gossip.core.push_pull import digest_of

ALIVE, SUSPECT, DEAD, LEFT = MemberState
LOCAL = member("a", generation=3, nonce=33)


def core(*others: Member, config: GossipConfig | None = None, seeds: Iterable[str] = ()) -> Membership:
    """Returns a started core that knows `others`."""
    made = Membership(
        local=LOCAL, seeds=seeds, remembered=(), config=config or GossipConfig(), rng=random.Random(1), now=0.0
    )
    made.handle(Started(), 0.0)
    meet(made, *others)
    return made


def meet(made: Membership, *others: Member, now: float = 0.0) -> list[Effect]:
    """Each of the members answers the core, and is then reported in the given state."""
    effects: list[Effect] = []
    for other in others:
        sent = SendUpdates(other.node.http_address, Push(LOCAL, ()), 2.0)
        answering = replace(other, state=LEFT if other.state is LEFT else ALIVE)
        updates = (_update(other),) if other != answering else ()
        effects += made.handle(AnswerReceived(sent, Ack(answering, updates)), now)
    return effects


def push(made: Membership, sender: Member, *updates: MemberUpdate, now: float = 0.0) -> list[Effect]:
    """Sends a Push with updates from `sender` to the core."""
    return made.handle(RequestReceived(Push(sender, updates)), now)


def answer(made: Membership, sender: Member, *updates: MemberUpdate, now: float = 0.0) -> list[Effect]:
    """The core gets an answer from `sender` with updates."""
    sent = SendUpdates(sender.node.http_address, Push(LOCAL, ()), 2.0)
    return made.handle(AnswerReceived(sent, Ack(sender, updates)), now)


def only[E](kind: type[E], effects: Iterable[object]) -> list[E]:
    return [effect for effect in effects if isinstance(effect, kind)]


def next_ping(made: Membership, now: float) -> SendPing:
    """Returns the ping of the next probe."""
    return only(SendPing, made.handle(TimePassed(0.0), now))[0]


def state(made: Membership, node_id: str) -> MemberState | None:
    found = made.member(node_id)
    return found.state if found else None


B, C, D = member("b"), member("c"), member("d")


def test_a_new_member_is_stored_reported_and_pushed() -> None:
    """All of this happens when it answers."""
    made = core(C)
    (question,) = only(VerifyClaim, push(made, B, now=1.0))
    assert (question.address, question.message) == (B.node.http_address, Ping(LOCAL, "b"))
    effects = made.handle(AnswerReceived(question, Ack(B)), 1.0)
    assert made.members() == (LOCAL, B, C)
    assert only(PersistPeer, effects) == [PersistPeer(B)]
    assert only(ReportChange, effects) == [ReportChange(None, B)]
    pushes = only(SendUpdates, effects)
    assert sorted(push.address for push in pushes) == [B.node.http_address, C.node.http_address]
    assert all(MemberUpdate(B) in push.message.updates for push in pushes if isinstance(push.message, Push))


def test_updates_shortly_after_a_push_are_pushed_together() -> None:
    """They wait for the minimum time between two pushes."""
    made = core(C)
    meet(made, B, now=1.0)
    assert only(SendUpdates, meet(made, D, now=1.01)) == []
    pushes = only(SendUpdates, made.handle(TimePassed(0.0), 1.2))
    assert len([push for push in pushes if isinstance(push.message, Push)]) == 3


def test_a_known_update_has_no_effect() -> None:
    """The request is only answered."""
    made = core(B, C)
    made.handle(TimePassed(0.0), 4.0)
    effects = push(made, B, MemberUpdate(C), now=5.0)
    assert [type(effect) for effect in effects] == [Reply]


def test_merging_states_of_one_incarnation() -> None:
    """The higher state wins. DEAD is merged as SUSPECT if another node reports it."""
    for known, reported, expected in [
        (ALIVE, SUSPECT, SUSPECT),
        (ALIVE, DEAD, SUSPECT),
        (SUSPECT, DEAD, SUSPECT),
        (SUSPECT, ALIVE, SUSPECT),
        (LEFT, DEAD, LEFT),
    ]:
        made = core(C, replace(B, state=known))
        push(made, C, _update(replace(B, state=reported)))
        assert state(made, "b") is expected


def test_a_higher_incarnation_overrides_every_state() -> None:
    """Only the member itself can raise it."""
    for old in [SUSPECT, DEAD, LEFT]:
        made = core(C, replace(B, state=old))
        push(made, replace(B, incarnation=2))
        assert state(made, "b") is ALIVE


def _update(about: Member) -> MemberUpdate:
    return MemberUpdate(about, "t" if about.state in {SUSPECT, DEAD} else "")


def test_a_suspect_is_declared_dead_after_the_timeout() -> None:
    """With three members the timeout is the minimum. A dead member stays in the list."""
    made = core(B, C)
    push(made, C, MemberUpdate(replace(B, state=SUSPECT), "c"), now=10.0)
    made.handle(TimePassed(0.0), 13.9)
    assert state(made, "b") is SUSPECT
    effects = made.handle(TimePassed(0.0), 14.0)
    assert ReportChange(replace(B, state=SUSPECT), replace(B, state=DEAD)) in effects
    made.handle(TimePassed(0.0), 1_000_000.0)
    assert state(made, "b") is DEAD


def test_confirmations_shorten_the_suspicion_timeout() -> None:
    """With five members it is 24 s with one reporter, and 4 s with three. Confirmations are broadcast."""
    made = core(B, C, D, member("e"))
    suspected = replace(B, state=SUSPECT)
    push(made, C, MemberUpdate(suspected, "c"), now=10.0)
    made.handle(TimePassed(0.0), 20.0)
    assert state(made, "b") is SUSPECT
    effects = push(made, D, MemberUpdate(suspected, "d"), now=20.0)
    assert any(MemberUpdate(suspected, "d") in push.updates for push in _pushes(effects))
    push(made, D, MemberUpdate(suspected, "e"), now=20.0)
    made.handle(TimePassed(0.0), 20.1)
    assert state(made, "b") is DEAD


def test_a_dead_update_names_this_node_as_the_reporter() -> None:
    """It does not name the node that started the suspicion."""
    made = core(B, C, D, member("e"))
    for reporter in ("c", "d", "e"):
        push(made, C, MemberUpdate(replace(B, state=SUSPECT), reporter), now=10.0)
    effects = made.handle(TimePassed(0.0), 14.1)
    assert any(MemberUpdate(replace(B, state=DEAD), "a") in push.updates for push in _pushes(effects))


def test_a_dead_update_is_a_confirmation() -> None:
    """So a node that has missed a reporter does not wait for the maximum timeout. Each reporter counts once."""
    made = core(B, C, D, member("e"))
    push(made, C, MemberUpdate(replace(B, state=SUSPECT), "c"), now=10.0)
    declared_dead = replace(B, state=DEAD)
    push(made, D, MemberUpdate(declared_dead, "d"), MemberUpdate(declared_dead, "d"), now=14.0)
    made.handle(TimePassed(0.0), 14.1)
    assert state(made, "b") is SUSPECT
    push(made, D, MemberUpdate(declared_dead, "e"), now=14.1)
    made.handle(TimePassed(0.0), 14.1)
    assert state(made, "b") is DEAD


def test_dead_updates_of_an_old_incarnation_are_ignored() -> None:
    """The member has refuted the suspicion, and stays alive."""
    made = core(B, C, D, member("e"))
    push(made, C, MemberUpdate(replace(B, state=SUSPECT), "c"), now=10.0)
    push(made, B, MemberUpdate(replace(B, incarnation=B.incarnation + 1)), now=11.0)
    effects = [push(made, C, MemberUpdate(replace(B, state=DEAD), reporter), now=12.0) for reporter in ("c", "d", "e")]
    assert not any(only(ReportChange, each) for each in effects)
    made.handle(TimePassed(0.0), 100.0)
    assert state(made, "b") is ALIVE


def _pushes(effects: list[Effect]) -> list[Push]:
    return only(Push, [send.message for send in only(SendUpdates, effects)])


def test_a_stall_of_the_local_node_extends_suspicion_timeouts() -> None:
    """It also raises the health score."""
    made = core(B, C)
    push(made, C, MemberUpdate(replace(B, state=SUSPECT), "c"), now=10.0)
    made.handle(TimePassed(60.0), 71.0)
    assert state(made, "b") is SUSPECT
    assert made.health_score == 1
    made.handle(TimePassed(0.0), 74.0)
    assert state(made, "b") is DEAD


def test_a_suspected_node_refutes() -> None:
    """It raises its incarnation above the reported one, and pushes the update at once."""
    made = core(B)
    effects = push(made, B, MemberUpdate(replace(LOCAL, incarnation=7, state=DEAD), "c"), now=1.0)
    assert made.local == replace(LOCAL, incarnation=8)
    assert MemberUpdate(made.local) in _pushes(effects)[0].updates
    assert made.health_score == 1


def test_a_suspicion_in_a_digest_is_refuted_in_the_answer() -> None:
    """The answer has the new incarnation."""
    made = core(B)
    digest = Digest("a", LOCAL.generation, LOCAL.nonce, 1, SUSPECT)
    effects = made.handle(RequestReceived(PushPull(B, "", "", (digest,))), 1.0)
    answer = only(Reply, effects)[0].message
    assert answer.sender == replace(LOCAL, incarnation=2)
    assert MemberUpdate(answer.sender) in answer.updates  # type: ignore[union-attr]


def test_a_suspicion_is_the_first_update_for_the_suspected_member() -> None:
    """This holds for pings to the member and for answers to it."""
    made = core(B, C)
    suspicion = MemberUpdate(replace(B, state=SUSPECT), "t")
    push(made, C, suspicion)
    effects = push(made, B)
    assert only(Reply, effects)[0].message.updates[0] == suspicion  # type: ignore[union-attr]
    pings = [next_ping(made, 2.0), next_ping(made, 4.0)]
    to_suspect = next(ping for ping in pings if ping.address == B.node.http_address)
    assert to_suspect.message.updates[0] == suspicion  # type: ignore[union-attr]


def test_a_conflict_is_reported_if_another_process_has_the_node_id() -> None:
    """It has a higher generation, or the same generation and another nonce: this node runs on a copy of its disk."""
    for generation, nonce in [(3, 1), (3, 99), (4, 33), (4, 1)]:
        made = core(B)
        other = replace(LOCAL, generation=generation, nonce=nonce)
        assert only(ReportConflict, answer(made, B, MemberUpdate(other))) == [ReportConflict(other)]
        assert made.local == LOCAL


def test_a_copy_that_contacts_the_running_node_stops() -> None:
    """The running node ignores the copy, and the answer makes the copy report the conflict."""
    for nonce in [1, 99]:
        made = core(B)
        copied = member("a", generation=3, nonce=nonce, http_address="copy:1")
        effects = push(made, copied, MemberUpdate(member("z")))
        assert [type(effect) for effect in effects] == [Reply]
        assert made.member("z") is None
        copy_core = Membership(
            local=copied,
            seeds=[LOCAL.node.http_address],
            remembered=(),
            config=GossipConfig(),
            rng=random.Random(1),
            now=0.0,
        )
        (asked,) = only(SendUpdates, copy_core.handle(Started(), 0.0))
        (reply,) = only(Reply, made.handle(RequestReceived(asked.message), 0.0))
        effects = copy_core.handle(AnswerReceived(asked, reply.message), 0.0)  # type: ignore[arg-type]
        assert only(ReportConflict, effects)[0] == ReportConflict(LOCAL)


def test_the_record_of_a_conflicting_process_is_requested() -> None:
    """A digest has no address. The conflict is reported when the record arrives."""
    for generation, nonce in [(3, 1), (3, 99), (4, 33)]:
        made = core(B)
        other = member("a", generation=generation, nonce=nonce, http_address="other:1")
        effects = made.handle(RequestReceived(PushPull(B, "", "", (digest_of(other),))), 0.0)
        assert only(ReportConflict, effects) == []
        assert only(Reply, effects)[0].message.wanted == (LOCAL.node.id,)  # type: ignore[union-attr]
        (question,) = only(VerifyClaim, push(made, B, MemberUpdate(other)))
        assert question.address == "other:1"
        assert only(ReportConflict, made.handle(AnswerReceived(question, Ack(other)), 0.1)) == [ReportConflict(other)]


def test_records_of_former_generations_are_no_conflict() -> None:
    """Other nodes remember them from before a restart."""
    made = core(B)
    former = replace(LOCAL, generation=2, nonce=1, incarnation=9, state=SUSPECT)
    assert only(ReportConflict, push(made, B, MemberUpdate(former, "c"))) == []
    assert made.local == LOCAL


def test_messages_of_a_copy_are_ignored() -> None:
    """The answer has the known record of the member, so that the copy stops."""
    for generation, nonce in [(5, 1), (5, 99_999), (4, 7)]:
        known = replace(B, generation=5, nonce=50)
        made = core(known)
        copied = member("b", generation=generation, nonce=nonce, http_address="copy:1")
        effects = push(made, copied, MemberUpdate(member("z")), now=5.0)
        assert [type(effect) for effect in effects] == [Reply]
        assert only(Reply, effects)[0].message.updates[0] == MemberUpdate(known)  # type: ignore[union-attr]
        assert made.members() == (LOCAL, known)


def test_a_higher_generation_replaces_the_address_at_once() -> None:
    """When it answers there. A member that was DEAD or LEFT can restart at another address."""
    made = core(C, replace(B, state=LEFT))
    moved = member("b", generation=2, nonce=1, http_address="moved:1")
    (question,) = only(VerifyClaim, push(made, moved))
    effects = made.handle(AnswerReceived(question, Ack(moved)), 0.1)
    assert made.member("b") == moved
    assert only(PersistPeer, effects) == [PersistPeer(moved)]


def test_remembered_members_are_suspect() -> None:
    """A record that the member sends replaces the remembered one, unless it comes from a copy of its disk."""
    made = Membership(
        local=LOCAL, seeds=(), remembered=[B, LOCAL], config=GossipConfig(), rng=random.Random(1), now=0.0
    )
    assert state(made, "b") is SUSPECT
    assert [send.address for send in only(Send, made.handle(Started(), 0.0))] == [B.node.http_address]
    push(made, replace(B, nonce=1))
    assert state(made, "b") is SUSPECT
    assert only(PersistPeer, push(made, B)) == []
    assert state(made, "b") is ALIVE


def test_a_successful_probe_lowers_the_health_score() -> None:
    """No ping-req is sent."""
    made = core(B)
    push(made, B, MemberUpdate(replace(LOCAL, state=SUSPECT), "c"))
    assert made.health_score == 1
    ping = next_ping(made, 2.0)
    assert ping.timeout_s == pytest.approx(1.0)
    assert only(SendPingReq, made.handle(AnswerReceived(ping, Ack(B)), 2.1)) == []
    assert made.health_score == 0
    assert state(made, "b") is ALIVE


def test_an_ack_from_another_process_fails_the_probe() -> None:
    """Another node may have the address of the target, or a copy of its disk."""
    for stranger in [D, replace(B, nonce=1), replace(B, generation=0)]:
        made = core(B)
        ping = next_ping(made, 2.0)
        made.handle(AnswerReceived(ping, Ack(stranger)), 2.1)
        assert state(made, "b") is SUSPECT


def test_after_a_failed_ping_three_members_get_a_ping_req() -> None:
    """The probe succeeds if one of them reaches the target."""
    made = core(B, C, D, member("e"), member("f"))
    ping = next_ping(made, 2.0)
    relays = only(SendPingReq, made.handle(AnswerLost(ping, "timeout"), 2.5))
    assert len(relays) == 3
    assert ping.address not in [relay.address for relay in relays]
    made.handle(AnswerLost(relays[0], "timeout"), 2.9)
    made.handle(AnswerReceived(relays[1], PingReqAck(C, reached=True)), 2.9)
    made.handle(AnswerReceived(relays[2], PingReqAck(D, reached=False)), 3.0)
    assert {m.state for m in made.members()} == {ALIVE}


def test_a_member_that_no_relay_reaches_is_suspected() -> None:
    """Only relays that did not answer raise the health score."""
    made = core(B, C, D)
    ping = next_ping(made, 2.0)
    relays = only(SendPingReq, made.handle(AnswerLost(ping, "timeout"), 2.5))
    made.handle(AnswerReceived(relays[0], PingReqAck(D, reached=False)), 2.9)
    effects = made.handle(AnswerLost(relays[1], "timeout"), 3.0)
    target = ping.message.target  # type: ignore[union-attr]
    assert state(made, target) is SUSPECT
    assert made.health_score == 1
    assert any(update.reported_by == "a" for push in _pushes(effects) for update in push.updates)


def test_the_health_score_extends_the_probe_interval() -> None:
    """Each point adds one interval, up to the maximum."""
    made = core(B)
    for _ in range(20):
        made.handle(TimePassed(1.0), 0.0)
    assert made.health_score == GossipConfig().health_score_max
    next_ping(made, 1.0)
    assert only(SendPing, made.handle(TimePassed(0.0), 9.9)) == []
    assert only(SendPing, made.handle(TimePassed(0.0), 10.0))


def test_a_relay_pings_the_target_at_the_known_address() -> None:
    """It answers when it has the result. A target that it does not know is not reached."""
    made = core(B, C)
    relay = only(RelayPing, made.handle(RequestReceived(PingReq(B, "c")), 1.0))[0]
    assert relay.address == C.node.http_address
    assert relay.timeout_s == pytest.approx(0.4)
    answered = made.handle(AnswerReceived(relay, Ack(C)), 1.1)
    assert only(Reply, answered) == [Reply(PingReqAck(LOCAL, reached=True))]
    lost = made.handle(AnswerLost(relay, "timeout"), 1.1)
    assert only(Reply, lost) == [Reply(PingReqAck(LOCAL, reached=False))]
    unknown = made.handle(RequestReceived(PingReq(B, "unknown")), 1.1)
    assert [effect.message.reached for effect in only(Reply, unknown)] == [False]  # type: ignore[union-attr]


def test_seeds_are_contacted_until_one_answers() -> None:
    """The pause doubles from 0.1 s to 5 s. The local address is ignored."""
    made = core(seeds=["s:1", LOCAL.node.http_address])
    tried = [now / 10 for now in range(300) if only(Send, made.handle(TimePassed(0.0), now / 10))]
    pauses = [later - earlier for earlier, later in pairwise(tried)]
    assert tried[0] == pytest.approx(0.1)
    assert pauses[:3] == pytest.approx([0.2, 0.4, 0.8], abs=0.11)
    assert pauses[-1] == pytest.approx(GossipConfig().join_retry_max_s, abs=0.11)
    meet(made, B, now=30.0)
    assert not [send for send in only(Send, made.handle(TimePassed(0.0), 36.0)) if send.address == "s:1"][1:]


def test_a_lost_member_or_seed_is_contacted_every_30_seconds() -> None:
    """So a healed network partition reconnects. Members that are LEFT are not contacted."""
    config = GossipConfig(push_pull_interval_s=1e9)
    gone = replace(C, state=LEFT)
    made = core(B, gone, replace(D, state=SUSPECT), config=config, seeds=["s:1", B.node.http_address])
    made.handle(TimePassed(0.0), 29.0)
    assert state(made, "d") is DEAD
    sent: list[str] = []
    for now in range(30, 400):
        effects = made.handle(TimePassed(0.0), float(now))
        sent += [send.address for send in only(SendUpdates, effects) if isinstance(send.message, PushPull)]
    assert sorted(set(sent)) == [D.node.http_address, "s:1"]
    assert len(sent) == 13


def test_a_removed_member_never_returns() -> None:
    """Later updates of it are ignored, even those that it sends itself."""
    made = core(B, C)
    effects = made.handle(MemberRemoved("b"), 1.0)
    assert effects[:2] == [ForgetPeer("b"), ReportChange(B, None)]
    push(made, C, MemberUpdate(B), now=2.0)
    push(made, replace(B, generation=9), now=2.0)
    assert made.member("b") is None
    assert made.handle(MemberRemoved("b"), 3.0) == []


def test_a_new_topology_epoch_is_broadcast_with_a_new_incarnation() -> None:
    """If nothing has changed, nothing is sent."""
    made = core(B)
    effects = made.handle(TopologyAdopted(7, frozenset("ab")), 1.0)
    assert made.local == replace(LOCAL, incarnation=2, topology_epoch=7)
    assert len(_pushes(effects)) == 1
    assert made.handle(TopologyAdopted(7, frozenset("ab")), 2.0) == []


def test_ended_members_outside_of_the_topology_are_forgotten() -> None:
    """They leave the list and the disk, and may return. Without a topology all are kept."""
    made = core(B, replace(C, state=LEFT), replace(D, state=SUSPECT))
    made.handle(TimePassed(0.0), 50.0)
    assert state(made, "d") is DEAD
    made.handle(TimePassed(0.0), 10_000.0)
    assert [m.node.id for m in made.members()] == ["a", "b", "c", "d"]
    effects = made.handle(TopologyAdopted(1, frozenset("abc")), 10_000.0)
    effects += made.handle(TimePassed(0.0), 10_000.0)
    assert [effect for effect in effects if isinstance(effect, ForgetPeer)] == [ForgetPeer("d")]
    assert [m.node.id for m in made.members()] == ["a", "b", "c"]
    meet(made, D, now=10_001.0)
    made.handle(TimePassed(0.0), 20_000.0)
    assert state(made, "d") is ALIVE


def test_leaving_is_pushed_at_once() -> None:
    """LEFT has a new incarnation, and a suspicion of the leaving node is refuted."""
    made = core(B)
    push(made, D, now=1.0)
    effects = made.handle(LeaveRequested(), 1.0)
    assert made.local == replace(LOCAL, incarnation=2, state=LEFT)
    assert _pushes(effects)
    push(made, B, MemberUpdate(replace(LOCAL, incarnation=5, state=SUSPECT), "b"))
    assert (made.local.state, made.local.incarnation) == (LEFT, 6)


def test_members_above_the_maximum_are_refused() -> None:
    """They are counted. Known members can still change."""
    made = core(B, config=GossipConfig(members_max=1))
    assert only(ReportRefusal, meet(made, C)) == [ReportRefusal(C, "this node already knows 1 members")]
    push(made, replace(B, incarnation=2))
    assert [m.node.id for m in made.members()] == ["a", "b"]
    assert made.updates_refused == 1
    assert made.member("b") == replace(B, incarnation=2)


def test_an_incarnation_that_leaves_no_room_to_refute_is_refused() -> None:
    """Only the node itself raises its incarnation, by one each time."""
    made = core(B)
    for known in (B, LOCAL):
        forged = replace(known, incarnation=known.incarnation + INCARNATION_STEP_MAX + 1, state=SUSPECT)
        effects = push(made, C, MemberUpdate(forged, "c"))
        assert [refusal.member for refusal in only(ReportRefusal, effects)] == [forged]
        assert made.member(known.node.id) == known
    assert made.updates_refused == 2
    plausible = replace(LOCAL, incarnation=LOCAL.incarnation + INCARNATION_STEP_MAX, state=SUSPECT)
    push(made, C, MemberUpdate(plausible, "c"))
    assert made.local == replace(LOCAL, incarnation=plausible.incarnation + 1)


def test_the_answer_of_a_member_replaces_a_forged_incarnation() -> None:
    """A node that has just restarted can't recognise the forged record. Only the member's own address counts."""
    made = Membership(local=LOCAL, seeds=(), remembered=[B], config=GossipConfig(), rng=random.Random(1), now=0.0)
    forged = replace(B, incarnation=2**62, state=SUSPECT)
    push(made, C, MemberUpdate(forged, "c"))
    assert made.member("b") == forged
    sent = SendUpdates(C.node.http_address, PushPull(LOCAL, "", "", ()), 2.0)
    made.handle(AnswerReceived(sent, PushPullAck(B, (), (), "")), 1.0)
    assert made.member("b") == forged
    sent = SendUpdates(B.node.http_address, PushPull(LOCAL, "", "", ()), 2.0)
    made.handle(AnswerReceived(sent, PushPullAck(B, (), (), "")), 1.0)
    assert made.member("b") == B


def test_a_push_pull_exchanges_only_the_members_that_differ() -> None:
    """Each side sends the records that are newer there."""
    newer_here = replace(C, incarnation=4)
    made = core(B, newer_here, D)
    digests = tuple(
        Digest(m.node.id, m.generation, m.nonce, m.incarnation, m.state)
        for m in (LOCAL, B, C, replace(D, incarnation=9), member("x"))
    )
    answer = only(Reply, made.handle(RequestReceived(PushPull(B, "", "", digests)), 1.0))[0].message
    assert answer == PushPullAck(LOCAL, (MemberUpdate(newer_here),), ("d", "x"), "")
    sent = SendUpdates(B.node.http_address, PushPull(LOCAL, "", "", ()), 2.0)
    effects = made.handle(AnswerReceived(sent, PushPullAck(B, (), ("c", "unknown"), "")), 1.2)
    assert [push.updates for push in _pushes(effects)] == [(MemberUpdate(newer_here),)]


def test_a_push_pull_that_does_not_advance_ends() -> None:
    """A faulty peer can't continue it forever."""
    made = core(B)
    sent = SendUpdates(B.node.http_address, PushPull(LOCAL, "m", "", ()), 2.0)
    assert only(Send, made.handle(AnswerReceived(sent, PushPullAck(B, (), (), "m")), 5.0)) == []
    onward = only(Send, made.handle(AnswerReceived(sent, PushPullAck(B, (), (), "n")), 5.0))
    assert [send.message.after for send in onward if isinstance(send.message, PushPull)] == ["n"]


def test_an_ack_has_the_record_of_the_local_member() -> None:
    """The sender learns which node answers."""
    made = core(B)
    reply = only(Reply, made.handle(RequestReceived(Ping(B, "a")), 1.0))[0].message
    assert isinstance(reply, Ack)
    assert reply.sender == LOCAL
