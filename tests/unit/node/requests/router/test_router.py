"""The router: which operations it retries, and which errors it returns (P3)."""

import asyncio
from functools import partial
from typing import NoReturn

import pytest
from support.rows import set_of
from support.small_cluster import NOT_SENT, REPLY_LOST, REQUEST_LOST, SmallCluster, small_cluster
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import DataLoss, Incomplete, InDoubt, InvalidRequest, Overloaded, RingholdError, Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Failure, ReadRequest, RelayRequest, Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import RequestLost, RequestNotSent
from ringhold.node.cluster.replication.pending import AnchorOutOfRange, DiskFullForNow, NotLeader, RecordLost
from ringhold.node.requests.router.failures import from_failure, to_failure
from ringhold.node.requests.router.forwarding import applied_in
from ringhold.node.requests.router.retries import RetryConfig
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.node.state.statemachine.encoding import Verdict, decode_outcome, decode_row
from ringhold.node.state.statemachine.operations import Command, parse_command
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import SYSTEM_GROUP, group_of_partition


def group_of(cluster: SmallCluster, key: bytes) -> int:
    return group_of_partition(partition_of(key, cluster.topology.partitions))


def command(key: bytes, *, anchor_ms: int = 0, request_id: bytes = b"id") -> Command:
    return Command(request_id, anchor_ms, set_of(key, b"v"), 1)


def anchors_of(cluster: SmallCluster, node_id: str) -> list[int]:
    """The anchors of all commands sent to a node."""
    asked = cluster.requests_to(node_id, "propose")
    return [parse_command(encoded).anchor_ms for request in asked for encoded in request.commands]


def first_times(count: int, trouble: str, kind: str) -> "Trouble":
    return Trouble(count, trouble, kind)


class Trouble:
    """A fault for the first `count` requests of one kind."""

    def __init__(self, count: int, trouble: str, kind: str) -> None:
        self.left = count
        self._trouble = trouble
        self._kind = kind

    def __call__(self, source: str, target: str, request: Request) -> str | None:
        if request.WhichOneof("body") != self._kind or not self.left:
            return None
        self.left -= 1
        return self._trouble


@virtual_time
async def test_wrong_leader_costs_one_redirect() -> None:
    """A follower names the leader, and later requests go there directly."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (leader, wrong, _) = cluster.key_elsewhere("a")
        group, node = group_of(cluster, key), cluster.nodes["a"]
        node.leader_cache.follow_redirect(group, wrong, 0)
        answer = await node.router.read(group, [key], cluster.deadline)
        assert answer.rows == [None]
        assert [target for _, target, _ in cluster.requests] == [wrong, leader]
        await node.router.read(group, [key], cluster.deadline)
        assert [target for _, target, _ in cluster.requests] == [wrong, leader, leader]


@pytest.mark.long
@pytest.mark.parametrize("trouble", [NOT_SENT, REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_read_goes_to_another_replica_if_the_leader_fails(trouble: str) -> None:
    """Another replica is elected meanwhile. The others name it, and later requests go there directly."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (leader, *others) = cluster.key_elsewhere("a")
        group, router = group_of(cluster, key), cluster.nodes["a"].router
        await router.propose(group, command(key), cluster.deadline)
        began = cluster.clock.now()
        cluster.hang(leader, trouble)
        (row,) = (await router.read(group, [key], cluster.deadline)).rows
        assert row is not None
        assert cluster.clock.now() - began < 3.5
        cluster.requests.clear()
        await router.read(group, [key], cluster.deadline)
        (target,) = [target for _, target, _ in cluster.requests]
        assert target in others
        assert cluster.nodes[target].groups.has_read_lease(group)


@virtual_time
async def test_command_keeps_its_id_and_anchor_after_a_failover() -> None:
    """It is therefore applied only once."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (leader, wrong, _) = cluster.key_elsewhere("a")
        group, node = group_of(cluster, key), cluster.nodes["a"]
        node.leader_cache.follow_redirect(group, wrong, 0)
        await node.router.propose(group, command(key), cluster.deadline)
        assert [target for _, target, _ in cluster.requests] == [wrong, leader]
        assert len({tuple(request.propose.commands) for _, _, request in cluster.requests}) == 1


@pytest.mark.long
@pytest.mark.parametrize("trouble", [NOT_SENT, REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_command_is_applied_once_if_its_leader_fails(trouble: str) -> None:
    """P3: the next leader finds the request_id in its deduplication table."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (leader, *_) = cluster.key_elsewhere("a")
        group, router = group_of(cluster, key), cluster.nodes["a"].router
        proposed = asyncio.ensure_future(router.propose(group, command(key), cluster.deadline))
        await run_ready_tasks()
        cluster.hang(leader, trouble)
        assert decode_outcome((await proposed).outcome).results[0].version == 1
        (row,) = (await router.read(group, [key], cluster.deadline)).rows
        assert row is not None
        assert decode_row(row).version == 1


@virtual_time
async def test_command_leaves_a_draining_leader() -> None:
    """It appends nothing, and another replica may be the leader already."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("b")
        await cluster.nodes["b"].replication.admission.drain()
        with pytest.raises(Unavailable):
            await cluster.nodes["a"].router.propose(group_of(cluster, key), command(key), cluster.clock.now() + 2)
        assert {target for _, target, _ in cluster.requests} == {"b", "c"}


@pytest.mark.long
@pytest.mark.parametrize(("cut_off", "alive"), [({"b"}, "2"), ({"b", "c"}, "1")])
@virtual_time
async def test_no_quorum_error_counts_replicas(cut_off: set[str], alive: str) -> None:
    """`needed` is a majority. `alive` counts this node and the nodes that have a session."""
    async with small_cluster(replication_factor=3) as cluster:
        cluster.cut_off = cut_off
        key = cluster.key_at("b")
        router, group = cluster.nodes["a"].router, group_of(cluster, key)
        for asked in (router.read(group, [key], 2.0), router.propose(group, command(key), 4.0)):
            with pytest.raises(Unavailable) as caught:
                await asked
            assert caught.value.details == {"partition": str(group - 1), "needed": "2", "alive": alive}


@virtual_time
async def test_no_quorum_error_of_the_system_group() -> None:
    """It names no partition and counts the voters of the system group."""
    async with small_cluster() as cluster:
        cluster.request_faults = lambda *_: NOT_SENT
        (voter,) = cluster.topology.system_voters[:1]
        asker = next(node_id for node_id in cluster.nodes if node_id != voter)
        with pytest.raises(Unavailable, match="system group") as caught:
            await cluster.nodes[asker].router.read(SYSTEM_GROUP, [b"k"], 1.0)
        assert "partition" not in caught.value.details


@pytest.mark.parametrize("trouble", [REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_retries_keep_the_request_id_and_anchor(trouble: str) -> None:
    """The command is therefore applied only once."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        cluster.request_faults = first_times(3, trouble, "propose")
        applied = await cluster.nodes["a"].router.propose(group_of(cluster, key), command(key), cluster.deadline)
        assert decode_outcome(applied.outcome).results[0].version == 1
        proposals = cluster.requests_to("b", "propose")
        assert len(proposals) == 4
        assert len({tuple(proposal.commands) for proposal in proposals}) == 1
        answer = await cluster.nodes["a"].router.read(group_of(cluster, key), [key], cluster.deadline)
        row = answer.rows[0]
        assert row is not None
        assert decode_row(row).version == 1


@pytest.mark.parametrize("trouble", [REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_in_doubt_at_the_deadline(trouble: str) -> None:
    """The error has the request_id and an anchor that is not 0."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        cluster.request_faults = first_times(1, trouble, "propose")
        deadline = cluster.clock.now() + 1.05
        cluster.request_faults.left = 100
        with pytest.raises(InDoubt) as caught:
            await cluster.nodes["a"].router.propose(group_of(cluster, key), command(key), deadline)
        assert caught.value.request_id == b"id"
        assert caught.value.anchor > 0
        assert cluster.clock.now() <= deadline + 0.01


@virtual_time
async def test_outcome_stays_unknown_if_later_attempts_fail() -> None:
    """One attempt that may have been applied is sufficient, whatever happens to the others."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")

        def weather(source: str, target: str, request: Request) -> str:
            return REQUEST_LOST if len(cluster.requests) == 1 else NOT_SENT

        cluster.request_faults = weather
        with pytest.raises(InDoubt):
            await cluster.nodes["a"].router.propose(group_of(cluster, key), command(key), cluster.clock.now() + 3)


@virtual_time
async def test_unavailable_at_the_deadline_if_nothing_was_sent() -> None:
    """Nothing was applied. The error says so and names the partition."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        cluster.request_faults = lambda *_: NOT_SENT
        router, group = cluster.nodes["a"].router, group_of(cluster, key)
        for asked in (router.propose(group, command(key), 2.0), router.read(group, [key], 4.0)):
            with pytest.raises(Unavailable) as caught:
                await asked
            assert caught.value.details["partition"] == str(group - 1)
        assert len(cluster.requests) > 10


@pytest.mark.long
@virtual_time
async def test_a_request_takes_one_more_hop_if_a_link_is_down() -> None:
    """The node that has named the leader passes it on. Without a connection it says so, and passes nothing on."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("b")
        router, group = cluster.nodes["a"].router, group_of(cluster, key)
        cluster.network.cut("a", "b")
        await pass_time(1.5)
        for number in range(3):
            await router.propose(group, command(key, request_id=b"%d" % number), cluster.deadline)
        assert (await router.read(group, [key], cluster.deadline)).rows != [None]
        assert cluster.nodes["b"].groups.is_leader(group)
        assert len(cluster.requests_to("c", "relay")) == len(
            cluster.requests_to("b", "propose") + cluster.requests_to("b", "read")
        )
        read = Request(read=ReadRequest(group=group, keys=[key]))
        relay = Request(relay=RelayRequest(node_id="b", request=read))
        for refused in (RelayRequest(node_id="b", request=relay), RelayRequest(node_id="unknown", request=read)):
            replies: list[Reply] = []
            cluster.nodes["c"].service.serve(Request(relay=refused, timeout_ms=1_000), replies.append)
            await eventually(partial(len, replies))
            assert [reply.failure.reason for reply in replies] == ["NOT_SENT"]


@pytest.mark.long
@virtual_time
async def test_an_isolated_gateway_says_so_at_once() -> None:
    """No attempt can succeed, so the client need not wait for it. Stale reads work. It serves as soon as it can."""
    async with small_cluster(replication_factor=3) as cluster:
        node, key = cluster.nodes["a"], cluster.key_at("b")
        group = group_of(cluster, key)
        await node.router.propose(group, command(key), cluster.deadline)
        cluster.request_faults = lambda source, target, request: REQUEST_LOST if "a" in {source, target} else None
        for peer in "bc":
            cluster.network.lose_beats("a", peer)
            cluster.network.lose_beats(peer, "a")
        await eventually(lambda: node.replication.liveness.is_isolated, 1.6)
        began = cluster.clock.now()
        for asked in (
            node.router.propose(group, command(key, request_id=b"2"), cluster.deadline),
            node.router.read(group, [key], cluster.deadline),
        ):
            with pytest.raises(Unavailable) as caught:
                await asked
            assert caught.value.reason == "NO_PEERS"
        with pytest.raises(Incomplete):
            await node.gateway.get_by_index(kv_pb2.GetByIndexRequest(index="i", equals=b"v"), cluster.deadline)
        assert (await node.router.read_stale(group, [key], cluster.deadline)).rows != [None]
        assert cluster.clock.now() - began < 0.2
        cluster.network.heal()
        cluster.request_faults = lambda *_: None
        await eventually(lambda: not node.replication.liveness.is_isolated, 0.5)
        await node.router.propose(group, command(key, request_id=b"2"), cluster.deadline)


@virtual_time
async def test_a_short_interruption_is_no_isolation() -> None:
    """Heartbeats may be late, for example after a pause of the process. Requests then wait as usual."""
    async with small_cluster(replication_factor=3) as cluster:
        for peer in "bc":
            cluster.network.lose_beats(peer, "a")
        await pass_time(1.1)
        assert not cluster.nodes["a"].router.is_reachable("b")
        cluster.network.heal()
        for _ in range(10):
            assert not cluster.nodes["a"].replication.liveness.is_isolated
            await pass_time(0.05)


@virtual_time
async def test_read_never_fails_with_in_doubt() -> None:
    """A lost read is retried, and fails with Unavailable at the deadline."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        cluster.request_faults = first_times(1, REPLY_LOST, "read")
        router, group = cluster.nodes["a"].router, group_of(cluster, key)
        assert (await router.read(group, [key], cluster.deadline)).rows == [None]
        cluster.request_faults = lambda *_: REPLY_LOST
        with pytest.raises(Unavailable):
            await router.read(group, [key], cluster.clock.now() + 1.5)


@pytest.mark.long
@virtual_time
async def test_gateway_replaces_its_own_anchor_if_it_is_rejected() -> None:
    """It learns the log time from the error."""
    async with small_cluster() as cluster:
        await cluster.skip_time(1_000)
        key = cluster.key_at("b")
        asked = command(key)
        applied = await cluster.nodes["a"].router.propose(group_of(cluster, key), asked, cluster.deadline)
        assert applied.log_time_ms > 900_000
        assert asked.anchor_ms > 900_000
        assert len(cluster.requests_to("b", "propose")) == 2


@pytest.mark.long
@virtual_time
async def test_gateway_chooses_a_recent_anchor() -> None:
    """This holds even if it has not contacted the group for long, because old anchors can't be resolved."""
    async with small_cluster() as cluster:
        key, router = cluster.key_at("b"), cluster.nodes["a"].router
        await router.propose(group_of(cluster, key), command(key), cluster.deadline)
        await cluster.skip_time(1_000)
        asked = command(key, request_id=b"later")
        applied = await router.propose(group_of(cluster, key), asked, cluster.deadline)
        assert applied.log_time_ms - DEDUPE_WINDOW_MS < asked.anchor_ms <= applied.log_time_ms
        assert len(cluster.requests_to("b", "propose")) == 2


@virtual_time
async def test_gateway_never_chooses_the_anchor_zero() -> None:
    """0 means that there is no anchor. A retry would get another one and could be applied twice."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        await cluster.nodes["a"].router.propose(group_of(cluster, key), command(key), cluster.deadline)
        assert min(anchors_of(cluster, "b")) > 0


@pytest.mark.long
@virtual_time
async def test_anchor_of_the_client_is_never_replaced() -> None:
    """If it is rejected, the request has expired."""
    async with small_cluster() as cluster:
        await cluster.skip_time(1_000)
        for key in (cluster.key_at("a"), cluster.key_at("b")):
            with pytest.raises(InvalidRequest) as caught:
                await cluster.nodes["a"].router.propose(
                    group_of(cluster, key), command(key, anchor_ms=5), cluster.deadline
                )
            assert caught.value.reason == "REQUEST_EXPIRED"
            assert int(caught.value.details["log_time_ms"]) > 900_000


@pytest.mark.long
@pytest.mark.parametrize("anchor_ms", [0, 2_000])
@virtual_time
async def test_in_doubt_if_the_anchor_is_rejected_after_a_lost_attempt(anchor_ms: int) -> None:
    """With another anchor the leader would not recognise the first attempt."""
    async with small_cluster(attempts=RetryConfig(attempt_s_max=400.0)) as cluster:
        await pass_time(2)
        key = cluster.key_at("b")
        cluster.request_faults = first_times(1, REPLY_LOST, "propose")
        router, deadline = cluster.nodes["a"].router, cluster.clock.now() + 1_000
        asked = command(key, anchor_ms=anchor_ms)
        with pytest.raises(InDoubt):
            await asyncio.gather(router.propose(group_of(cluster, key), asked, deadline), cluster.skip_time(399))
        assert len(anchors_of(cluster, "b")) > 1
        assert len(set(anchors_of(cluster, "b"))) == 1


@virtual_time
async def test_overload_after_a_lost_attempt_is_in_doubt() -> None:
    """If the first attempt is rejected, nothing was applied, and Overloaded is raised immediately."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        router, group = cluster.nodes["a"].router, group_of(cluster, key)
        leader = cluster.nodes["b"].replication.proposals
        propose = leader.propose

        def refuse(*_arguments: object, **_named: object) -> NoReturn:
            raise Overloaded("OVERLOADED", "full", {"retry_after_ms": "50"})

        leader.propose = refuse  # type: ignore[method-assign]
        with pytest.raises(Overloaded):
            await router.propose(group, command(key), cluster.deadline)
        cluster.request_faults = first_times(1, REQUEST_LOST, "propose")
        with pytest.raises(InDoubt):
            await router.propose(group, command(key), cluster.clock.now() + 2)
        asked = asyncio.ensure_future(router.propose(group, command(key), cluster.deadline))
        cluster.request_faults = first_times(1, REQUEST_LOST, "propose")
        await pass_time(1.5)
        leader.propose = propose  # type: ignore[method-assign]
        assert decode_outcome((await asked).outcome).verdict == Verdict.APPLIED


@virtual_time
async def test_slow_local_commit_is_in_doubt() -> None:
    """The command is already in the log, so it may still be committed."""
    async with small_cluster() as cluster:
        key = cluster.key_at("a")
        node, group = cluster.nodes["a"], group_of(cluster, key)
        node.gate.close()
        with pytest.raises(InDoubt):
            await node.router.propose(group, command(key), cluster.clock.now() + 2)
        assert node.replication.admission.pending_commands > 0
        node.gate.open()
        await eventually(lambda: node.groups.has_read_lease(group) and not node.replication.admission.pending_commands)
        assert node.replication.admission.pending_commands == 0
        answer = await node.router.read(group, [key], cluster.deadline)
        row = answer.rows[0]
        assert row is not None
        assert decode_row(row).version == 1


@virtual_time
async def test_command_is_retried_after_a_draining_leader() -> None:
    """The next leader can accept it."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        await cluster.nodes["b"].replication.admission.drain()
        with pytest.raises(Unavailable):
            await cluster.nodes["a"].router.propose(group_of(cluster, key), command(key), cluster.clock.now() + 2)
        assert len(cluster.requests_to("b", "propose")) > 3


@pytest.mark.parametrize("garbage", [b"\xff\xff", b"", Command(b"1", 1, bytes(9)).encode()])
@virtual_time
async def test_invalid_command_is_never_appended(garbage: bytes) -> None:
    """P9: it would stop the replica at every start."""
    async with small_cluster() as cluster:
        group = group_of(cluster, cluster.key_at("b"))
        request = Request()
        request.propose.groups.append(group)
        request.propose.commands.append(garbage)
        reply = await cluster.nodes["a"].router.request("b", group, request, 1.0)
        with pytest.raises(RingholdError, match="can't run"):
            applied_in(reply, 0, group)
        assert cluster.nodes["b"].replication.admission.pending_commands == 0


@virtual_time
async def test_each_command_of_a_request_has_its_own_result() -> None:
    """The reply contains an outcome or a failure at the position of each command."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        group, elsewhere = group_of(cluster, key), group_of(cluster, cluster.key_at("c"))
        good = command(key, anchor_ms=1).encode()
        request = Request()
        request.propose.groups.extend([SYSTEM_GROUP, group, elsewhere, group])
        request.propose.commands.extend([good, good, good, b""])
        reply = await cluster.nodes["a"].router.request("b", group, request, 1.0)
        assert decode_outcome(applied_in(reply, 1, group).outcome).results[0].version == 1
        assert sorted(reply.propose.failures) == [0, 2, 3]
        with pytest.raises(NotLeader):
            applied_in(reply, 2, elsewhere)


@virtual_time
async def test_request_with_a_missing_group_is_rejected() -> None:
    """P9: the commands can't be assigned to groups."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        request = Request()
        request.propose.commands.append(command(key, anchor_ms=1).encode())
        with pytest.raises(RingholdError, match="needs a group"):
            await cluster.nodes["a"].router.request("b", group_of(cluster, key), request, 1.0)
        assert cluster.nodes["b"].replication.admission.pending_commands == 0


@virtual_time
async def test_propose_many_returns_results_in_order() -> None:
    """Failed commands are retried concurrently. A rejected command does not affect the others."""
    async with small_cluster() as cluster:
        keys = [cluster.key_at(node_id) for node_id in "bcab"]
        cluster.request_faults = first_times(1, NOT_SENT, "propose")
        commands = [(group_of(cluster, key), command(key, request_id=b"%d" % at)) for at, key in enumerate(keys)]
        commands[2][1].anchor_ms = 1 << 60
        *applied, last = await cluster.nodes["a"].router.propose_many(commands, cluster.deadline)
        assert isinstance(applied.pop(), InvalidRequest)
        assert [isinstance(each, RingholdError) for each in (*applied, last)] == [False] * 3


@virtual_time
async def test_cancelled_propose_many_retries_nothing() -> None:
    """The first attempts may still be applied."""
    async with small_cluster() as cluster:
        keys = [cluster.key_at(node_id) for node_id in "abc"]
        commands = [(group_of(cluster, key), command(key)) for key in keys]
        cluster.request_faults = lambda *_: REQUEST_LOST
        proposing = asyncio.ensure_future(cluster.nodes["a"].router.propose_many(commands, cluster.deadline))
        await eventually(lambda: len(cluster.requests) == 2)
        proposing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await proposing
        await pass_time(5)
        assert len(cluster.requests) == 2


def test_errors_of_other_nodes_are_decoded() -> None:
    """The decoded error has the same type and fields."""
    for error in (
        NotLeader(7, "b", 3),
        NotLeader(7, None, 0),
        AnchorOutOfRange(12_345),
        RequestLost("gone"),
        RequestNotSent("no connection"),
        Overloaded("OVERLOADED", "full", {"retry_after_ms": "50"}),
        Unavailable("DRAINING", "stopping"),
        Overloaded("DISK_FULL", "full"),
        DiskFullForNow("DISK_FULL", "full", {"moving": "true"}),
        DataLoss("NO_HEALTHY_REPLICA", "lost"),
        RecordLost("NO_HEALTHY_REPLICA", "damaged", {"records": "some"}),
    ):
        again = from_failure(Failure.FromString(to_failure(error).SerializeToString()), 7)
        assert type(again) is type(error)
        assert str(again) == str(error)
        assert vars(again) == vars(error)


def test_unexpected_exception_is_not_encoded() -> None:
    """It must stop the node on which it happened."""
    with pytest.raises(ZeroDivisionError):
        to_failure(ZeroDivisionError())
