"""Asks the seeds what a starting node would ask them, with its certificate, cluster name and secret.

It also has one of them call back, to find a firewall in the other direction. Every release does that when it gets a
ping from an unknown node, and forgets the node if the call gets no answer. So the check leaves nothing in the cluster.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, suppress

from ringhold.gossip.authentication import RequestSender
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.gossip.core.member import Member, MemberState
from ringhold.gossip.core.messages import Ping
from ringhold.gossip.core.wire import WireError, decode, encode, route_of
from ringhold.gossip.http import ClusterGuard, HttpGossipTransport
from ringhold.gossip.ports import GossipRequestFailed, IncompatiblePeer
from ringhold.ring.node import NodeDescriptor, first_process_name

from ...base.tls.node_tls import NodeTls
from ...cluster.membership.contact_failures import UNREACHABLE_ADVICE, unreachable_text
from ...cluster.membership.formation import FORMATION_ROUTE, FormationState
from ...config import NodeConfig
from ...control.rebalance.hostnames import SAME_HOSTNAME_ADVICE, same_hostname_text
from ...process.environment import node_settings
from ...server.listeners import AddressUnavailable, bind
from ...state.datadir.directory import Identity, random_node_id
from .findings import CONNECT_S_MAX, Finding, connection_problems

CALL_BACK_S_MAX = 3.0

SILENT_SEED_ADVICE = "Unless that node is yet to start, check the address and the firewall. A seed is an HTTP address."


async def ask_seeds(
    config: NodeConfig, seeds: Sequence[str], *, cluster_id: str, secrets: ClusterSecrets, tls: NodeTls | None
) -> list[Finding]:
    """Check the connections to and from these seeds. `cluster_id` is empty if the node belongs to no cluster."""
    transport = HttpGossipTransport(
        guard=ClusterGuard(config.cluster, cluster_id),
        sender=RequestSender(secrets),
        tls=tls.http_to_cluster() if tls else None,
    )
    stranger = Identity(random_node_id(), "doctor", config.cluster, config.engine, generation=1)
    own = node_settings(config, stranger).node
    timeout_s = CONNECT_S_MAX * config.timeout_factor
    try:
        answers = await asyncio.gather(*(request_state(transport, seed, timeout_s) for seed in seeds))
        findings = list(judge_answers(dict(zip(seeds, answers, strict=True))))
        states = {seed: each for seed, each in zip(seeds, answers, strict=True) if isinstance(each, FormationState)}
        findings += judge_standalone(states.values(), config.http_address)
        if states:
            findings += await check_call_back(transport, config, own, list(states))
    finally:
        await transport.close()
    findings += check_grpc_ports([state.node for state in states.values()])
    if not config.host:
        findings += check_hostname(own, [state.node for state in states.values()])
    return findings


def judge_standalone(states: Iterable[FormationState], own_address: str) -> Iterator[Finding]:
    """Only a warning, because the node may start first, and joins once the other one has seeds."""
    for name in sorted({first_process_name(each.node.name) for each in states if each.is_standalone}):
        advice = f"Start this node, and then restart {name} with --seeds {own_address} and without --bootstrap-expect."
        yield Finding("warning", "admission", f"{name} admits no other nodes, because it has no seeds", advice)


async def request_state(transport: HttpGossipTransport, seed: str, timeout_s: float) -> FormationState | Exception:
    try:
        return decode(await transport.request(seed, FORMATION_ROUTE, b"", timeout_s), FormationState)
    except (GossipRequestFailed, WireError) as error:
        return error


def judge_answers(answers: Mapping[str, FormationState | Exception]) -> Iterator[Finding]:
    """A wrong seed is only a warning if another one answers, because one is enough to join a cluster."""
    has_answer = any(isinstance(answer, FormationState) for answer in answers.values())
    for seed, answer in answers.items():
        if isinstance(answer, FormationState):
            yield Finding("ok", "seeds", f"{seed} answers as the node {answer.node.name}")
        elif isinstance(answer, IncompatiblePeer):
            advice = "Correct the seed, or make that setting the same on both nodes."
            yield Finding("warning" if has_answer else "failure", "seeds", str(answer), advice)
        else:
            yield Finding("warning", "seeds", str(answer), SILENT_SEED_ADVICE)


async def check_call_back(
    transport: HttpGossipTransport, config: NodeConfig, own: NodeDescriptor, seeds: Sequence[str]
) -> list[Finding]:
    """Listen at the node's HTTP address, and wait for a seed to connect. Finds nothing if the port is taken."""
    was_called = asyncio.Event()

    def hang_up(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()
        was_called.set()

    try:
        listeners = bind(config.http, "HTTP")
    except AddressUnavailable:  # by the running node, or else `check_ports` reports it
        return []
    ping = Ping(Member(own, generation=1, nonce=0, incarnation=1, state=MemberState.ALIVE, topology_epoch=0), own.id)
    timeout_s = CALL_BACK_S_MAX * config.timeout_factor
    async with AsyncExitStack() as servers:
        for listener in listeners:
            await servers.enter_async_context(await asyncio.start_server(hang_up, sock=listener))
        try:
            await transport.request(seeds[0], route_of(ping), encode(ping), timeout_s)
        except GossipRequestFailed as error:
            return [Finding("warning", "seeds", str(error), "Try again.")]
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await was_called.wait()
    if was_called.is_set():
        return [Finding("ok", "seeds", f"other nodes reach this one at {own.http_address}")]
    return [Finding("warning", "seeds", unreachable_text(own.http_address), f"{UNREACHABLE_ADVICE}.")]


def check_grpc_ports(nodes: Sequence[NodeDescriptor]) -> Iterator[Finding]:
    """A node joins over HTTP alone, but forwards requests and copies replicas over gRPC."""
    for problem in connection_problems([node.grpc_address for node in nodes]).values():
        advice = "That is the gRPC address of a seed. Open both ports of each node, or correct its --advertise-grpc."
        yield Finding("warning", "seeds", problem, advice)


def check_hostname(own: NodeDescriptor, others: Sequence[NodeDescriptor]) -> Iterator[Finding]:
    """That is only a note, because one machine may have several addresses."""
    namesakes = [node for node in others if node.host == own.host]
    if text := same_hostname_text([own, *namesakes]):
        yield Finding("ok", "host", text, f"{SAME_HOSTNAME_ADVICE}.")
