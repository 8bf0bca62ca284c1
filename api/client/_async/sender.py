"""Sends the calls of one client, and holds the state that its views, collections and transactions share."""

import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, NoReturn, Protocol
from weakref import finalize

from ringhold.core.language.arguments import Duration

from ...connecting.connection_failures import with_endpoint_advice
from ...connecting.redirects import RedirectTarget
from ...errors import InvalidRequest, Reason, RingholdError, Unavailable
from ...proto.ringhold.v1.cluster_pb2 import TopologyRequest
from .._core.batch import BatchCall
from .._core.calls import AllEnded, Call, Fail, Finish, SendAll, SendRequest, SleepEnded
from .._core.check_history import CheckHistory
from .._core.checked_operations import CheckedOperations, is_short
from .._core.client_core import ClientCore, find_tracer
from .._core.config import ClientConfig
from .._core.index_names import RecentIndexes
from .._core.outside_calls import note_batch, note_batch_results
from .._core.retry_groups import OperationResult
from .._core.set_many import SetMany
from .._transport.probes import SocketProber
from .._transport.tls import ClientTls, Tls
from .._transport.tokens import TokenSupply
from ..operations import Operation
from . import timers
from .connections import LANES_WITH_WINDOW, AsyncConnections
from .flow import run_in_flow
from .run import Result

if TYPE_CHECKING:
    from ...connecting.directories import DirectoryLease
    from .turns import AsyncTurn, AsyncTurns


SUSPENDED = (
    "this object was created before the test, and would bypass the `ringhold_cluster` fixture: "
    "get it from the client again"
)


class AsyncSender:
    """The I/O shell of a client: `core` creates calls, and `run` carries them out over the `connections`."""

    def __init__(
        self,
        *,
        endpoints: Sequence[str] | str,
        tls: Tls | bool,
        token: str | Callable[[], str] | None,
        timeout: Duration,
        config: ClientConfig | None,
    ) -> None:
        self._token = token
        token, tokens = (None, TokenSupply(token)) if callable(token) else (token, None)
        loaded_tls = ClientTls.load(tls)
        self._prober = SocketProber(config=config, tls=loaded_tls)
        finalize(self, self._prober.close).atexit = False  # for a client that is dropped without `close`
        self.core = ClientCore(
            endpoints=endpoints,
            token=token,
            timeout=timeout,
            config=config,
            rng=random.SystemRandom(),
            prober=self._prober,
        )
        self.connections = AsyncConnections(
            config=self.core.config, routing=self.core.routing, tls=loaded_tls, tokens=tokens
        )
        self.lease: DirectoryLease | None = None
        self.on_call: Callable[[Sequence[str]], None] | None = None  # a hook for pytest
        self.check_history = CheckHistory()
        self.has_collections = False
        self._is_closed = False
        self._is_suspended = False
        self._target: RedirectTarget | None = None  # the test cluster, in a sender from `redirected`
        self._original: AsyncSender | None = None  # the sender that this one replaces meanwhile
        self._tracer = find_tracer()
        self._turn_queue: dict[AsyncTurn, None] = {}  # an ordered set; see turns.py

    def __reduce__(self) -> NoReturn:
        advice = "pass its endpoints or directory instead, and create a client in each process"
        raise TypeError(f"a Ringhold client has connections, so it can't be pickled or deep-copied: {advice}")

    @cached_property
    def recent_indexes(self) -> RecentIndexes:
        """The cached index listing. Collections share it, because an application may create one for each call."""
        return RecentIndexes()

    @property
    def transaction_turns(self) -> "AsyncTurns":
        """The turns of transactions, which the views of a client share."""
        from .turns import AsyncTurns

        # Not stored: a reference cycle would keep the connections of a dropped client until a garbage collection.
        return AsyncTurns(queue=self._turn_queue, core=self.core, run=self.run)

    def feature_level(self) -> int:
        """That of the cluster, or 0 while it is not known."""
        return self.core.routing.feature_level

    def use_directory(self, lease: "DirectoryLease") -> None:
        """Makes this the sender of a local directory. `close` releases the lease."""
        self.lease = lease
        self.core.routing.is_local = True

    async def close(self) -> None:
        self._is_closed = True
        self._prober.close()
        try:
            await self.connections.close()
            if self._original is not None:
                await self._original.close()
        finally:
            if self.lease is not None:
                await self.lease.in_thread(self.lease.release)

    def redirected(self, target: RedirectTarget | None) -> "AsyncSender":
        """Returns the sender for a test cluster, or for None the original, which refuses calls in the meantime."""
        if self._is_closed or target == self._target:
            return self
        original = self._original or self
        core = original.core
        original._is_suspended = target is not None and target.endpoints != tuple(core.endpoints)
        if target is None:
            return original
        timeout_s = core.call_timeout_s(None)
        sender = AsyncSender(
            endpoints=target.endpoints, tls=False, token=self._token, timeout=timeout_s, config=core.config
        )
        sender._target = target
        sender._original = original
        return sender

    def check_not_suspended(self) -> None:
        """Raises ValueError while a test has redirected the client to another sender."""
        if self._is_suspended:
            raise ValueError(SUSPENDED)

    def _check_call_under_pytest(self) -> None:
        self.check_not_suspended()
        if self.on_call is not None:
            self.on_call(self.core.endpoints)

    async def bulk_read(self, request: Any, timeout: Duration | None) -> Any:
        """Sends a request that any node can answer and that is safe to repeat, and returns the response."""
        return await self.run(self.core.bulk_read(request, timeout))

    async def batch(
        self, operations: Sequence[Operation], request_id: bytes | None, timeout: Duration | None
    ) -> list[OperationResult]:
        """Runs a batch, in chunks if it is long. It checks all operations before it sends the first."""
        if is_short(operations):
            whole = self.core.batch(operations, request_id, timeout)
            outside = note_batch(self.core.routing, operations)
            results = whole.results(await self._batch_outcomes(whole.calls))
        else:
            checked = CheckedOperations(operations, self.core.config.message_bytes_max)
            outside = note_batch(self.core.routing, operations)
            results = await self._long_batch(checked, request_id, timeout)
        if outside is not None:
            note_batch_results(outside, operations, results)
        return results

    async def _long_batch(
        self, checked: CheckedOperations, request_id: bytes | None, timeout: Duration | None
    ) -> list[OperationResult]:
        from .._core.long_batch import may_be_cut

        if not self.core.routing.cluster_id and may_be_cut(checked):  # the topology has the limits
            await self.bulk_read(TopologyRequest(), timeout)
        batch = self.core.long_batch(checked, request_id, timeout)
        for markers in batch.markers(self.core.routing):  # they use up the caller's request ID
            batch.check(markers, await self.connections.run_all(markers.calls, self.outcome_of))
        for chunk in batch.chunks():
            batch.record(chunk, await self._batch_outcomes(chunk.calls))
        return batch.results

    async def _batch_outcomes(self, calls: Sequence[BatchCall]) -> list[list[OperationResult] | RingholdError]:
        outcomes = await self.connections.run_all(calls, self.outcome_of)
        for call, results in zip(calls, outcomes, strict=True):
            if isinstance(results, list) and InvalidRequest in map(type, results):
                from .._core.long_batch import LeftOver

                left_over = LeftOver(call=call, results=results)
                for again in left_over.calls():
                    left_over.record(await self.outcome_of(again))
        return outcomes

    async def sort_if_long(self, call: SetMany, timeout: Duration | None) -> None:
        if call.is_long:
            if not self.core.routing.partition_count:
                await self.bulk_read(TopologyRequest(), timeout)
            call.sort(self.core.routing.partition_count)

    async def outcome_of(self, call: Call[Result]) -> Result | RingholdError:
        try:
            return await self.run(call)
        except RingholdError as error:
            return error

    async def run(self, call: Call[Result]) -> Result:
        """Drives a call's state machine: carries out each effect and hands it the event, until the call ends."""
        if self._tracer is not None and self._tracer.needs_span(call):
            with self._tracer.span_of(call) as traced:
                return await self.run(traced)
        if self._is_suspended or self.on_call is not None:
            self._check_call_under_pytest()
        connections = self.connections
        if getattr(call, "lane", "") in LANES_WITH_WINDOW:  # an admitted call has no lane any more
            return await run_in_flow(connections.traffic, call, self.run)
        if self.lease is not None and self.lease.needs_renewal():
            connections.check_usable()
            await self.lease.in_thread(self.lease.renew, self.core.routing.move_to)
        effect = connections.start(call)
        while True:
            if isinstance(effect, SendRequest):  # `match` takes three times as long
                event = await connections.send(effect)
            elif isinstance(effect, Finish):
                return effect.result
            elif isinstance(effect, Fail):
                effect.error.message = self.with_advice(effect.error)
                raise effect.error
            elif isinstance(effect, SendAll):
                event = AllEnded(await connections.send_all(effect.sends))
            else:
                await self._pause(effect.seconds)
                event = SleepEnded()
            effect = connections.handle(call, event)

    def with_advice(self, error: RingholdError) -> str:
        """The message of an error, with the advice that depends on how this client is used."""
        message = self.runnable(error.message)
        if error.reason == Reason.NO_ENDPOINT and self.lease is None and not self.core.routing.cluster_id:
            return with_endpoint_advice(message)
        if error.reason == Reason.RECORD_NOT_INDEXABLE and self.has_collections:
            from .._core.zone_advice import with_model_remedy  # loaded on demand, for a fast start

            return with_model_remedy(message)
        return message

    def runnable(self, message: str) -> str:
        """Adds `--local` to the commands that a node's message suggests, if the client uses a local directory."""
        return message if self.lease is None else self.lease.runnable(message)

    async def _pause(self, seconds: float) -> None:
        await timers.sleep(seconds)
        if self.lease is not None and self.lease.needs_renewal():
            with suppress(Unavailable):  # only the call knows whether its write may have been applied
                await self.lease.in_thread(self.lease.renew, self.core.routing.move_to)


class HasSender(Protocol):
    _sender: AsyncSender


def sender_of(client: HasSender) -> AsyncSender:
    """The sender of a client. It is not a public attribute, because applications must not depend on it."""
    return client._sender
