"""A revocation holds on whole simulated nodes, also on one that has missed it."""

import asyncio
from dataclasses import replace
from hashlib import sha256
from itertools import product

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.network import Channel
from support.virtual_time import pass_time

from ringhold.api.errors import AccessDenied, ChangeRefused, RateLimited
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeRequest
from ringhold.core.wire.access import message_of
from ringhold.node.cluster.membership.topology_contact import LEASE_S
from ringhold.node.control.admin.access_commands import SIGN_OUT_INTERVAL_S, SIGN_OUTS_AT_ONCE_MAX
from ringhold.ring.access import DeleteAllUsers, DeleteUser, EndSession, Grant, RevokeToken, Right, Role, Token, User
from ringhold.ring.topology import SYSTEM_GROUP

pytestmark = pytest.mark.long

TOKEN = Token(sha256(b"old").digest(), "old")
ROOT_TOKEN = Token(sha256(b"root").digest(), "root")
USERS = (User("root", ("admin",)), User("old", ("admin",)), TOKEN, ROOT_TOKEN)
OLD = Author(user="old", token_id=TOKEN.id)


async def change_access(cluster: FaultFreeCluster, through: str, *operations, author=None, force=False):
    request = ChangeAccessRequest(operations=map(message_of, operations), force=force)
    deadline = cluster.machine(through).clock.now() + 10
    return await cluster.run_on(
        through, lambda node: node.administration.access_commands.change_access(request, deadline, author)
    )


@pytest.mark.parametrize(
    ("revocation", "author"),
    [(DeleteUser("old"), OLD), (RevokeToken(TOKEN.id), OLD), (User("old"), OLD), (User("shop"), Author())],
)
def test_the_leader_checks_the_author_of_a_change(revocation, author) -> None:
    """Whichever node has admitted it, and also if that node knew no users yet."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await change_access(cluster, "n1", *USERS, author=Author())
        await change_access(cluster, "n2", revocation, author=OLD)
        before = cluster.topology
        for machine in cluster.machines:
            with pytest.raises(AccessDenied):
                await change_access(cluster, machine.name, User("back", ("admin",)), author=author)
            for operation in ({"cordon": "n1"}, {"raise_feature_level": True}):
                change = machine.node.rebalancing.admin_commands.execute(
                    ChangeRequest(operations=[operation]), machine.clock.now() + 10, author
                )
                with pytest.raises(AccessDenied):
                    await cluster.run_on(machine.name, lambda _, change=change: change)
        assert cluster.topology == before

    run_without_faults(scenario)


def test_a_change_that_takes_the_right_of_its_author_can_be_repeated() -> None:
    """A gateway repeats it if the reply is lost, and must not report a refusal of what was done."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        for operations, author in ((USERS, Author()), ((DeleteAllUsers(),), OLD)):
            first, again = [await change_access(cluster, "n1", *operations, author=author) for _ in range(2)]
            assert first.epoch == again.epoch

    run_without_faults(scenario)


def test_the_leader_refuses_each_change_that_locks_the_administrators_out() -> None:
    """It lets through one that hands over to another token, one by certificate, and one that is forced."""
    deputies = Role("deputies", (Grant(Right.ADMIN),))
    expired = replace(ROOT_TOKEN, expires_at_ms=1)
    users = (deputies, User("root", ("admin",)), User("old", ("deputies",)), User("shop"), expired)
    lockouts = (Role("deputies"), User("old"), DeleteUser("old"), RevokeToken(TOKEN.id))

    async def scenario(cluster: FaultFreeCluster) -> None:
        with pytest.raises(ChangeRefused, match="no administrator would have a valid token"):
            await change_access(cluster, "n1", *users, author=Author())
        for machine, lockout in product(
            cluster.machines, (*lockouts, replace(TOKEN, user="shop"), replace(TOKEN, expires_at_ms=1))
        ):
            await change_access(cluster, "n1", *users, TOKEN)
            with pytest.raises(ChangeRefused, match="no administrator would have a valid token"):
                await change_access(cluster, machine.name, lockout, author=OLD)
            await change_access(cluster, machine.name, lockout, author=OLD, force=True)
        for more, author in (([ROOT_TOKEN], OLD), ([], Author(user="root"))):
            await change_access(cluster, "n1", *users, TOKEN)
            await change_access(cluster, "n2", RevokeToken(TOKEN.id), *more, author=author)

    run_without_faults(scenario)


def test_of_two_administrators_who_resign_at_once_one_stays() -> None:
    """Each change alone is harmless, and each reaches another node."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await change_access(cluster, "n1", *USERS)
        outcomes = await asyncio.gather(
            *(
                change_access(cluster, through, RevokeToken(it.id), author=Author(user=it.user, token_id=it.id))
                for through, it in (("n2", TOKEN), ("n3", ROOT_TOKEN))
            ),
            return_exceptions=True,
        )
        assert sum(isinstance(each, ChangeRefused) for each in outcomes) == len(cluster.topology.access.tokens) == 1

    run_without_faults(scenario)


def test_a_user_without_rights_ends_only_its_own_sessions_and_not_too_many() -> None:
    """Each node knows of it when the call returns, whichever node was called."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await change_access(cluster, "n1", *USERS, User("old"))
        ended = [EndSession(TOKEN.id, bytes([number]) * 16) for number in range(100)]
        for machine, operation in zip(cluster.machines, ended, strict=False):
            await change_access(cluster, machine.name, operation, author=OLD)
            assert all(operation.session_id in each.node.access_rules.ended_sessions[0][1] for each in cluster.machines)
        for operations, author in (([ended[9]], Author(user="root")), ([ended[9], User("old", ("admin",))], OLD)):
            with pytest.raises(AccessDenied):
                await change_access(cluster, "n1", *operations, author=author)
        with pytest.raises(RateLimited):  # noqa: PT012 - time passes meanwhile, so it is open which one is refused
            for operation in ended[: 2 * SIGN_OUTS_AT_ONCE_MAX]:
                await change_access(cluster, "n1", operation, author=OLD)
        await pass_time(SIGN_OUT_INTERVAL_S)
        await change_access(cluster, "n1", ended[-1], author=OLD)

    run_without_faults(scenario)


@pytest.mark.ci_variants("cut off")
@pytest.mark.parametrize("channels", [tuple(Channel), (Channel.CALLS, Channel.RAFT)], ids=["cut off", "without HTTP"])
def test_a_node_that_misses_a_revocation_is_named_and_loses_its_lease(channels) -> None:
    """It gets the lease back with the rules. The others keep theirs."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await change_access(cluster, "n1", *USERS)
        late = next(each for each in cluster.machines if not each.node.groups.is_leader(SYSTEM_GROUP))
        others, network = [each for each in cluster.machines if each is not late], cluster.simulator.network
        for other in others:
            network.block(late.name, other.name, *channels)
            network.block(other.name, late.name, *channels)
        await pass_time(10)
        changed = await change_access(cluster, others[0].name, DeleteUser("old"))
        await pass_time(LEASE_S)
        assert all(each.node.topology_contact.are_rules_current() for each in others)
        assert list(changed.unconfirmed_nodes) == [late.name]
        assert not late.node.topology_contact.are_rules_current()
        network.heal_all()
        await cluster.wait_until(late.node.topology_contact.are_rules_current)
        assert late.node.access_rules == cluster.topology.access

    run_without_faults(scenario)


def test_nodes_that_miss_the_first_user_serve_nobody() -> None:
    """One has only heartbeats and requests with the others. One reaches only that one, which would relay for it."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        for _ in range(2):
            await cluster.join()
        await cluster.wait_until_settled()
        voters, network = cluster.topology.system_voters, cluster.simulator.network
        others = [each for each in cluster.machines if each.node_id in voters]
        near, far = late = [each for each in cluster.machines if each not in others]
        for other, (machine, channels) in product(others, [(near, (Channel.CALLS, Channel.RAFT)), (far, ())]):
            network.block(machine.name, other.name, *channels)
            network.block(other.name, machine.name, *channels)
        await pass_time(10)
        assert all(each.node.topology_contact.are_rules_current() for each in cluster.machines)
        changed = await change_access(cluster, others[0].name, *USERS)
        assert list(changed.unconfirmed_nodes) == sorted(each.name for each in late)
        assert not any(each.node.access_rules.users or each.node.topology_contact.are_rules_current() for each in late)
        network.heal_all()
        await cluster.wait_until(lambda: all(each.node.topology_contact.are_rules_current() for each in late))
        assert all(each.node.access_rules.users for each in late)

    run_without_faults(scenario)
