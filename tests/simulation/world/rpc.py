"""Request and response over the simulated network: gossip's HTTP requests, and the calls of clients.

The server's handler runs in the server's process, so a crash interrupts it at any point. The caller then sees what the
real transports would report: a refused connection, a lost connection, or no response until the timeout.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import count
from math import inf
from types import SimpleNamespace
from typing import Any

import msgspec
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message
from google.rpc.status_pb2 import Status
from xxhash import xxh3_64_hexdigest

from ringhold.api.client._async.watchdog import AsyncWatchdog
from ringhold.api.client._core.calls import AttemptFailed, ResponseReceived, SendRequest
from ringhold.api.client._core.config import ATTEMPT_TIMEOUT_S, ClientConfig
from ringhold.api.client._core.routing import ProbeReport
from ringhold.api.client._core.watch_stream import WatchMultiplexer
from ringhold.api.client._transport.channels import METHODS, PING_METHOD
from ringhold.api.client._transport.direct_socket import no_answer
from ringhold.api.errors import RingholdError, error_for
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import (
    backups_pb2,
    cluster_pb2,
    indexes_pb2,
    kv_pb2,
    queries_pb2,
    turns_pb2,
    usage_pb2,
)
from ringhold.core.wire.status import from_status, to_status
from ringhold.gossip.config import BODY_BYTES_MAX
from ringhold.gossip.core.wire import WireError
from ringhold.gossip.ports import GossipRequestFailed
from ringhold.node.node import RunningNode
from ringhold.node.requests.watch.streams import WatchStream
from ringhold.node.server import methods
from ringhold.node.server.access.access_control import AccessControl
from ringhold.node.server.access.authentication import Authentication
from ringhold.node.server.access.caller import Caller
from ringhold.node.server.access.trust import Trust
from ringhold.node.server.dispatcher import Dispatcher
from ringhold.node.server.distributed_storage_engine import SimpleService
from ringhold.ring.topology import NO_ACCESS_RULES

from .loop import Process
from .network import Channel, Network

CONNECTION_LOST_S_MAX = 0.05
"""The longest time until a caller notices that the server's process has exited."""

STREAM_IDLE_S_MAX = 5.0
ANSWER_MARGIN_S = 0.05
ANSWER_MARGIN_SHARE = 0.1


class ConnectionRefused(Exception):
    """No server listens at the address, or the server rejected the request before handling it."""


class ConnectionLost(Exception):
    """The connection closed before the response arrived."""


@dataclass(eq=False)
class Server:
    """A server at an address. `handle` takes a route and a request body and returns the response body."""

    process: Process
    machine: str
    handle: Callable[[str, bytes], Awaitable[bytes]]
    pending: "dict[asyncio.Future[bytes], None]" = field(default_factory=dict)
    """The callers' futures of requests that are being handled."""


class CallNetwork:
    """Carries requests of one kind (gossip's or clients') to the servers, and the responses back."""

    def __init__(self, network: Network, loop: asyncio.AbstractEventLoop, *, cancels: bool) -> None:
        """`cancels`: if a caller gives up, the server's handler is cancelled, as in gRPC but not in HTTP."""
        self.network = network
        self.servers: dict[str, Server] = {}
        self.on_unexpected_error: Callable[[str, BaseException], None] = lambda name, error: None
        self._loop = loop
        self._cancels = cancels

    async def call(
        self,
        source: str,
        address: str,
        route: str,
        body: bytes,
        timeout_s: float,
        *,
        loss: float,
        duplication: float = 0.0,
        delay_s: float | None = None,
    ) -> bytes:
        """The response body. `delay_s` replaces the random delay of the request.

        Raises ConnectionRefused, ConnectionLost, TimeoutError.
        """
        network = self.network
        answer: asyncio.Future[bytes] = self._loop.create_future()
        for _ in range(2 if network.chance(duplication) else 1):
            if not network.chance(loss):
                after_s = network.delay_s() if delay_s is None else delay_s
                network.after(after_s, self._arrive, source, address, route, body, answer)
            else:
                self._drop(answer)
        async with asyncio.timeout(timeout_s):
            return await answer

    def process_exited(self, process: Process, *, silently: bool) -> None:
        """Drop the servers of a process. Its callers see a lost connection or, if `silently`, a timeout."""
        for address, server in list(self.servers.items()):
            if server.process is process:
                del self.servers[address]
                for answer in list(server.pending):
                    if silently:
                        self._drop(answer)
                    else:
                        self._fail_later(answer, ConnectionLost)

    def _arrive(self, source: str, address: str, route: str, body: bytes, answer: "asyncio.Future[bytes]") -> None:
        if answer.done():
            return
        server = self.servers.get(address)
        if server is None or server.process.has_exited:
            self._fail_later(answer, ConnectionRefused)
        elif not self.network.is_blocked(source, server.machine, Channel.CALLS):
            self._serve(source, server, route, body, answer)
        else:
            self._drop(answer)

    def _drop(self, answer: "asyncio.Future[bytes]") -> None:
        """TCP loses a message only with its connection, on which the pings of a client then get no answer either."""
        if self._cancels:
            self.network.after(ATTEMPT_TIMEOUT_S, fail, answer, TimeoutError())

    def _serve(self, source: str, server: Server, route: str, body: bytes, answer: "asyncio.Future[bytes]") -> None:
        work = server.process.run(asyncio.ensure_future, server.handle(route, body))
        server.pending[answer] = None
        if self._cancels:
            answer.add_done_callback(lambda _: work.cancel())
        work.add_done_callback(lambda _: self._served(source, server, work, answer))

    def _served(
        self, source: str, server: Server, work: "asyncio.Future[bytes]", answer: "asyncio.Future[bytes]"
    ) -> None:
        server.pending.pop(answer, None)
        if work.cancelled() or server.process.has_exited:
            return
        error = work.exception()
        if error is None and self.network.is_blocked(server.machine, source, Channel.CALLS):
            self._drop(answer)
        elif error is None:
            self.network.after(self.network.delay_s(), deliver, answer, work.result())
        elif isinstance(error, WireError):
            self._fail_later(answer, ConnectionRefused)
        else:
            self.on_unexpected_error(server.machine, error)

    def _fail_later(self, answer: "asyncio.Future[bytes]", kind: type[Exception]) -> None:
        self.network.after(self.network.rng.uniform(0, CONNECTION_LOST_S_MAX), fail, answer, kind())


def deliver(answer: "asyncio.Future[bytes]", body: bytes) -> None:
    if not answer.done():
        answer.set_result(body)


def fail(answer: "asyncio.Future[bytes]", error: Exception) -> None:
    if not answer.done():
        answer.set_exception(error)


class SimulatedGossip:
    """One node's gossip transport. The contract is on `ringhold.gossip.ports.Exchange`."""

    def __init__(self, questions: CallNetwork, machine: str) -> None:
        self._questions = questions
        self._machine = machine

    async def request(
        self, address: str, route: str, body: bytes, timeout_s: float, *, answer_bytes_max: int = BODY_BYTES_MAX
    ) -> bytes:
        network = self._questions.network
        network.trace.record(self._machine, f"gossip {route} to {address}: {xxh3_64_hexdigest(body)}")
        conditions = network.conditions
        try:
            answer = await self._questions.call(
                self._machine,
                address,
                route,
                body,
                timeout_s,
                loss=conditions.gossip_loss,
                duplication=conditions.gossip_duplication,
            )
        except (ConnectionRefused, ConnectionLost, TimeoutError) as error:
            raise GossipRequestFailed(f"{address}: {type(error).__name__}") from error
        if len(answer) > answer_bytes_max:
            raise GossipRequestFailed(f"{address} sent more than {answer_bytes_max} bytes")
        return answer


UNWRAPS = {each.request_type: each.unwrap for each in methods.METHODS.values() if each.unwrap}


class OpenLane:
    """A lane of large lookups without a limit. Leaders may still stop a large read, which the gateway then repeats."""

    is_busy = True  # so that a query that was stopped takes a turn before it reads

    async def move(self) -> None:
        pass

    def step_aside(self) -> None:
        pass


class ClientService:
    """Handles client calls as node/server/dispatcher.py does (deadlines, errors), without limits and metrics."""

    def __init__(self, node: RunningNode, now: Callable[[], float]) -> None:
        self._node = node
        self._now = now
        self._loop = asyncio.get_running_loop()
        self._streams: dict[int, tuple[WatchStream, asyncio.TimerHandle]] = {}
        gateway, overview = node.gateway, node.administration.status
        plain = SimpleService(gateway)
        self._methods: dict[str, tuple[type[Message], Callable[[Any, float], Awaitable[Message]]]] = {
            "Get": (kv_pb2.GetRequest, gateway.get),
            "Set": (kv_pb2.SetRequest, gateway.mutate),
            "Delete": (kv_pb2.DeleteRequest, gateway.mutate),
            "GetByIndex": (kv_pb2.GetByIndexRequest, partial(gateway.get_by_index, large_lane=OpenLane())),
            "PlainGet": (engine_pb2.GetRequest, plain.get),
            "PlainSet": (engine_pb2.SetRequest, plain.set),
            "PlainDelete": (engine_pb2.DeleteRequest, plain.delete),
            "PlainGetByIndex": (engine_pb2.GetByIndexRequest, plain.get_by_index),
            "Increment": (kv_pb2.IncrementRequest, gateway.mutate),
            "Patch": (kv_pb2.PatchRequest, gateway.mutate),
            "Touch": (kv_pb2.TouchRequest, gateway.mutate),
            "Transact": (kv_pb2.TransactRequest, gateway.transact),
            "Scan": (kv_pb2.ScanRequest, partial(gateway.scan, large_lane=OpenLane())),
            "Query": (queries_pb2.QueryRequest, partial(gateway.query, large_lane=OpenLane())),
            "Aggregate": (queries_pb2.AggregateRequest, partial(gateway.aggregate, large_lane=OpenLane())),
            "DeleteRange": (kv_pb2.DeleteRangeRequest, gateway.delete_range),
            "DeleteByCriteria": (queries_pb2.DeleteByCriteriaRequest, gateway.delete_by_criteria),
            "PatchFirst": (queries_pb2.PatchFirstRequest, gateway.patch_first),
            "PatchMatches": (queries_pb2.PatchMatchesRequest, gateway.patch_matches),
            "DeleteMatches": (kv_pb2.DeleteMatchesRequest, gateway.delete_matches),
            "CreateIndex": (indexes_pb2.CreateIndexRequest, node.indexes.create),
            "ListDefinitions": (indexes_pb2.ListDefinitionsRequest, node.indexes.list_definitions),
            "DropIndex": (indexes_pb2.DropIndexRequest, node.indexes.drop),
            "RebuildIndex": (indexes_pb2.RebuildIndexRequest, node.indexes.rebuild),
            "CancelRebuild": (indexes_pb2.CancelRebuildRequest, node.indexes.cancel_rebuild),
            "BeginInstant": (backups_pb2.BeginInstantRequest, node.backups.begin),
            "ReadInstant": (backups_pb2.ReadInstantRequest, node.backups.read),
            "KeepInstant": (backups_pb2.KeepInstantRequest, node.backups.keep),
            "EndInstant": (backups_pb2.EndInstantRequest, node.backups.end),
            "RecordBackup": (backups_pb2.RecordBackupRequest, node.backups.record),
            "PrepareRestore": (backups_pb2.PrepareRestoreRequest, node.backups.prepare_restore),
            "RestoreRecords": (backups_pb2.RestoreRecordsRequest, node.backups.restore),
            "TakePoint": (backups_pb2.TakePointRequest, node.backups.take_point),
            "ReadJournal": (backups_pb2.ReadJournalRequest, node.backups.read_journal),
            "RecordPoint": (backups_pb2.RecordPointRequest, node.backups.record_point),
            "EndJournal": (backups_pb2.EndJournalRequest, node.backups.end_journal),
            "GetMode": (backups_pb2.GetModeRequest, node.backups.get_mode),
            "ChangeMode": (backups_pb2.ChangeModeRequest, node.backups.change_mode),
            "AdvanceStandby": (backups_pb2.AdvanceStandbyRequest, node.backups.advance_standby),
            "Batch": (kv_pb2.BatchRequest, gateway.batch),
            "TakeTurn": (turns_pb2.TakeTurnRequest, gateway.turns.take),
            "EndTurn": (turns_pb2.EndTurnRequest, gateway.turns.end),
            "CountUsage": (usage_pb2.CountUsageRequest, gateway.usage.count),
            "ChangeQuota": (usage_pb2.ChangeQuotaRequest, node.quotas.change),
            "ListQuotas": (usage_pb2.ListQuotasRequest, node.quotas.list_quotas),
            "BeginPurge": (cluster_pb2.BeginPurgeRequest, node.purges.begin),
            "ContinuePurge": (cluster_pb2.ContinuePurgeRequest, node.purges.advance),
            "Resolve": (kv_pb2.ResolveRequest, gateway.resolve),
            "Status": (cluster_pb2.StatusRequest, lambda _, deadline: overview.status(deadline)),
            "Topology": (
                cluster_pb2.TopologyRequest,
                lambda _, deadline: overview.topology(deadline, limits=gateway.limits),
            ),
        }

    async def handle(self, route: str, body: bytes) -> bytes:
        """0x00 and the response, or 0x01 and a google.rpc.Status. `route` is the method and the timeout in seconds."""
        method, _, timeout = route.partition(" ")
        if method == "Check":
            return b"\x00"
        if method.startswith("Stock"):
            return await self._dispatch(method.removeprefix("Stock"), float(timeout), *msgspec.msgpack.decode(body))
        allowed_s = float(timeout) - min(ANSWER_MARGIN_S, ANSWER_MARGIN_SHARE * float(timeout))
        try:
            # GeneratorExit closes the handlers of a process that has exited.
            with self._node.supervisor.report_unexpected(method, RingholdError, GeneratorExit):
                self._node.check_ready()
                if method == "Watch":
                    response: Message = await self._next_watch_response(*msgspec.msgpack.decode(body))
                else:
                    kind, answer = self._methods[method]
                    request = kind.FromString(body)
                    request = UNWRAPS[kind](request) if kind in UNWRAPS else request
                    response = await answer(request, self._now() + allowed_s)
        except RingholdError as error:
            return b"".join((b"\x01", to_status(error).SerializeToString()))
        return b"".join((b"\x00", response.SerializeToString()))

    async def _dispatch(self, name: str, timeout_s: float, headers: list[tuple[str, str]], request: bytes) -> bytes:
        """Serve a call of a `StockChannel`, whose headers only the real dispatcher reads."""
        method = methods.METHODS[f"{methods.SIMPLE}/{name}"]
        caller = Caller(headers, lambda: "ipv4:127.0.0.1:1", lambda: None, lambda: False, is_grpc=True)
        try:
            return b"\x00" + await self._dispatcher.call(method, request, caller, timeout_s)
        except RingholdError as error:
            return b"\x01" + to_status(error).SerializeToString()

    @cached_property
    def _dispatcher(self) -> Dispatcher:
        def ignore(*_: object, **__: object) -> None:
            pass

        node, clock = self._node, self._node.gateway.router.clock
        backends: Any = SimpleNamespace(gateway=node.gateway)
        simple = [each for name, each in methods.METHODS.items() if name.startswith(methods.SIMPLE)]
        access = AccessControl(
            rules=lambda: NO_ACCESS_RULES,
            are_rules_current=lambda: True,
            authentication=Authentication(cluster="c"),
            trust=Trust(level="everyone"),
            audit=ignore,
            clock=clock,
        )
        return Dispatcher(
            handlers={each: each.handler(backends) for each in simple},
            access=access,
            check_ready=node.check_ready,
            cluster_id=lambda: node.topology_store.cluster_id,
            limits=node.settings.limits,
            clock=clock,
            supervisor=node.supervisor,
            warn=ignore,
        )

    async def _next_watch_response(self, stream_id: int, is_new: bool, requests: list[bytes]) -> kv_pb2.WatchResponse:
        """See `ClientNetwork.stream`. A stream is closed if its next call does not arrive."""
        if is_new:
            stream = self._node.gateway.watches.open("")
        elif stream_id in self._streams:
            stream, closing = self._streams.pop(stream_id)
            closing.cancel()
        else:
            raise error_for("CONNECTION_LOST", "the stream has ended")
        try:
            for request in map(kv_pb2.WatchRequest.FromString, requests):
                if request.cancel:
                    stream.remove(request.watch_id)
                else:
                    stream.add(request)
            return await stream.next_response()
        finally:
            if not self._loop.is_closed():
                closing = self._loop.call_later(STREAM_IDLE_S_MAX, self._close_stream, stream_id)
                self._streams[stream_id] = stream, closing

    def _close_stream(self, stream_id: int) -> None:
        self._streams.pop(stream_id)[0].close()


class ClientNetwork:
    """Sends the calls of the workload's clients."""

    MACHINE = "clients"

    def __init__(self, questions: CallNetwork) -> None:
        self.wire = questions.network
        self._questions = questions
        self._probes: set[asyncio.Future[None]] = set()

    async def call(self, address: str, request: Any, timeout_s: float) -> Any:
        """The response to a request. Raises the same errors as core/wire/status.py makes of a gRPC error."""
        method = PING_METHOD if isinstance(request, Empty) else METHODS[type(request)]
        response = await self._exchange(address, method.path.rpartition("/")[2], request.SerializeToString(), timeout_s)
        return method.response.FromString(response)

    async def call_plain(self, address: str, request: Any, timeout_s: float, delay_s: float) -> Any:
        """As `call`, for api.DistributedStorageEngine. The request arrives after `delay_s`."""
        name = type(request).__name__.removesuffix("Request")
        response = await self._exchange(address, f"Plain{name}", request.SerializeToString(), timeout_s, delay_s)
        return getattr(engine_pb2, f"{name}Response").FromString(response)

    async def send(self, send: SendRequest, watchdog: AsyncWatchdog) -> ResponseReceived | AttemptFailed:
        """Makes an attempt under the client's real watchdog, whose host is this network."""

        def abandon() -> None:
            scope.reschedule(0)

        try:
            async with asyncio.timeout(None) as scope:
                if send.silence_s < inf:
                    watchdog.watch(send, abandon)
                return await self.send_probe(send)
        except TimeoutError:
            return no_answer()
        finally:
            watchdog.forget(abandon)

    async def send_probe(self, send: SendRequest) -> ResponseReceived | AttemptFailed:
        try:
            return ResponseReceived(await self.call(send.address, send.request, send.timeout_s))
        except RingholdError as error:
            return AttemptFailed(error)

    def run_later(self, seconds: float, step: Callable[[], None]) -> bool:
        asyncio.get_running_loop().call_later(seconds, step)
        return True

    def start_probe(self, probe: Callable[[], Awaitable[None]]) -> None:
        task = asyncio.ensure_future(probe())
        self._probes.add(task)
        task.add_done_callback(self._probes.discard)

    async def stream(self, address: str, stream_id: int, watches: WatchMultiplexer) -> None:
        """Carry a stream of watches, as one call for each response. It fails with the first call that fails."""
        unsent: list[kv_pb2.WatchRequest] = []
        watches.connect(unsent.append)
        for number in count():
            body = msgspec.msgpack.encode([stream_id, not number, [each.SerializeToString() for each in unsent]])
            unsent.clear()
            response = await self._exchange(address, "Watch", body, ClientConfig().watch_silence_s_max)
            if not watches.accept(kv_pb2.WatchResponse.FromString(response)):
                return

    async def _exchange(
        self, address: str, method: str, request: bytes, timeout_s: float, delay_s: float | None = None
    ) -> bytes:
        route = f"{method} {timeout_s!r}"
        loss = self._questions.network.conditions.call_loss
        try:
            body = await self._questions.call(
                self.MACHINE, address, route, request, timeout_s, loss=loss, delay_s=delay_s
            )
        except ConnectionRefused as error:
            raise error_for("NO_ENDPOINT", "there is no connection to the node") from error
        except ConnectionLost as error:
            raise error_for("CONNECTION_LOST", "the connection was lost before the answer came") from error
        except TimeoutError as error:
            raise error_for("NO_ANSWER", "no answer came in time") from error
        if body[:1] == b"\x00":
            return body[1:]
        refusal = from_status(Status.FromString(body[1:]))
        assert refusal is not None, "the node answered with an unknown status"
        raise refusal


class SimulatedProber:
    """The `Prober` of a client with the clock `now`. A ping stands for the new connection."""

    def __init__(self, network: ClientNetwork, now: Callable[[], float]) -> None:
        self._network = network
        self._now = now

    def start(self, address: str, report: ProbeReport) -> bool:
        async def probe() -> None:
            event = await self._network.send_probe(SendRequest(address, Empty(), ClientConfig().connect_timeout_s))
            report(address, isinstance(event, ResponseReceived), self._now())

        self._network.start_probe(probe)
        return True
