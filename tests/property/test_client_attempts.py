"""Properties of every call of the client, with any errors in any order."""

import random
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ringhold.api.client._core.calls import (
    TIMEOUTS,
    AttemptFailed,
    Call,
    Fail,
    Finish,
    ResponseReceived,
    SendRequest,
    Sleep,
    SleepEnded,
)
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.cluster_operations import DecommissionNode
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._core.wire import resolve_request
from ringhold.api.client.operations import Delete, Get, Increment, Set
from ringhold.api.errors import CLASS_BY_REASON, InDoubt, RingholdError, Unavailable, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.core.wire.status import to_operation_error
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.long

PARTITIONS = 4
MUTATIONS = (kv_pb2.SetRequest, kv_pb2.DeleteRequest, kv_pb2.IncrementRequest)
TOPOLOGY = cluster_pb2.TopologyResponse(
    cluster_id="c",
    feature_level=FEATURE_LEVEL,
    epoch=1,
    nodes=[cluster_pb2.Node(id=n, name=n, grpc_address=f"{n}:1", state=cluster_pb2.NODE_STATE_NORMAL) for n in "abc"],
    partitions=[
        cluster_pb2.Partition(leader=p % 3, leader_age_ms=0, log_time_ms=1_000 * (p % 2)) for p in range(PARTITIONS)
    ],
)


@st.composite
def failures(draw: st.DrawFn) -> RingholdError:
    reason = draw(st.sampled_from(sorted(CLASS_BY_REASON)))
    details = draw(
        st.sampled_from(
            [{}, {"log_time_ms": "400000"}, {"log_time_ms": "-"}, {"retry_after_ms": "50"}, {"retry_after_ms": "1e9"}]
        )
    )
    return error_for(reason, "drawn", details)


attempts = st.tuples(st.none() | failures(), st.floats(0, 1))
"""How an attempt ends (None: with success), after which part of the time that it may take."""


class Run:
    """Runs one call to its end. Records each request, how the attempt ended, and the last effect."""

    def __init__(self, call: Any, script: list[tuple[RingholdError | None, float]]) -> None:
        self.sent: list[tuple[SendRequest, RingholdError | None]] = []
        self.now = 100.0
        steps = iter(script)
        effect = call.start(self.now)
        while isinstance(effect, SendRequest | Sleep):
            if isinstance(effect, Sleep):
                self.now += effect.seconds
                effect = call.handle(SleepEnded(), self.now)
                continue
            error, part = next(steps, (error_for("NO_ANSWER", "the script has ended"), 1.0))
            self.now += effect.timeout_s * part
            # Requests are signed in place: note what was sent as it was then.
            copy = type(effect.request).FromString(effect.request.SerializeToString())
            self.sent.append((SendRequest(effect.address, copy, min(effect.timeout_s, effect.silence_s)), error))
            effect = call.handle(self.answer(effect.request, error), self.now)
        self.end = effect

    def answer(self, request: Any, error: RingholdError | None) -> ResponseReceived | AttemptFailed:
        return AttemptFailed(error) if error else ResponseReceived(success(request))

    def mutations(self) -> list[tuple[Any, RingholdError | None]]:
        return [(send.request, error) for send, error in self.sent if isinstance(send.request, MUTATIONS)]


class BatchRun(Run):
    """Errors affect some of the operations, or the whole call."""

    def answer(self, request: Any, error: RingholdError | None) -> ResponseReceived | AttemptFailed:
        if error is None or not isinstance(request, kv_pb2.BatchRequest) or error.reason.startswith("N"):
            return super().answer(request, error)
        results = list(success(request).results)
        results[::2] = [kv_pb2.OperationResult(error=to_operation_error(error))] * len(results[::2])
        return ResponseReceived(kv_pb2.BatchResponse(results=results))


def success(request: Any) -> Any:
    header = kv_pb2.Header(partition=0, log_time_ms=2_000)
    match request:
        case cluster_pb2.TopologyRequest():
            return TOPOLOGY
        case kv_pb2.GetRequest():
            return kv_pb2.GetResponse(header=header)
        case kv_pb2.SetRequest():
            return kv_pb2.SetResponse(version=1, header=header)
        case kv_pb2.DeleteRequest():
            return kv_pb2.DeleteResponse(existed=True, version=1, header=header)
        case kv_pb2.IncrementRequest():
            return kv_pb2.IncrementResponse(number=1, version=1, header=header)
        case kv_pb2.ResolveRequest():
            return kv_pb2.ResolveResponse(outcome=kv_pb2.REQUEST_OUTCOME_ABORTED, header=header)
        case cluster_pb2.StatusRequest():
            return cluster_pb2.StatusResponse()
        case cluster_pb2.ChangeRequest():
            return cluster_pb2.ChangeResponse()
    kinds = [operation.WhichOneof("kind") for operation in request.operations]
    asked = [getattr(op, str(kind)) for op, kind in zip(request.operations, kinds, strict=True)]
    return kv_pb2.BatchResponse(
        results=[kv_pb2.OperationResult(**{str(kind): success(one)}) for kind, one in zip(kinds, asked, strict=True)]
    )


def new_core(seed: int) -> ClientCore:
    return ClientCore(endpoints=["a:1", "b:1"], timeout=10.0, config=ClientConfig(), rng=random.Random(seed))


keys = st.sampled_from([b"k%d" % number for number in range(8)])
deadlines = st.floats(0, 20)
scripts = st.lists(attempts, max_size=30)


@given(key=keys, timeout_s=deadlines, script=scripts, seed=st.integers(0, 9))
def test_retries_have_one_request_id_and_one_anchor(key: bytes, timeout_s: float, script: list[Any], seed: int) -> None:
    """The anchor can change once, before the first attempt that may have reached a leader."""
    run = Run(new_core(seed).mutate(Set(key, "v"), timeout_s), script)
    sent = run.mutations()
    assert len({request.request_id for request, _ in sent}) <= 1
    assert len({request.anchor for request, _ in sent}) <= 2, "an expired anchor is replaced once"
    unanswered = [at for at, (_, error) in enumerate(sent) if isinstance(error, InDoubt)]
    if unanswered:
        after = {request.anchor for request, _ in sent[unanswered[0] :]}
        assert len(after) == 1
    assert all(request.anchor for request, _ in sent), (
        "without an anchor an attempt could neither be repeated nor resolved"
    )
    if isinstance(run.end, Fail) and isinstance(run.end.error, InDoubt):
        request = sent[-1][0]
        error = run.end.error
        assert (error.request_id, error.anchor, error.key) == (request.request_id, request.anchor, key)


@given(key=keys, timeout_s=deadlines, script=scripts, seed=st.integers(0, 9))
def test_an_unknown_outcome_is_never_reported_as_known(
    key: bytes, timeout_s: float, script: list[Any], seed: int
) -> None:
    """After such an attempt the call ends with a result, an outcome from the log, or InDoubt."""
    run = Run(new_core(seed).mutate(Increment(key, 1), timeout_s), script)
    may_be_applied = any(isinstance(error, InDoubt) for _, error in run.mutations())
    if isinstance(run.end, Fail):
        refusals = {"CONDITION_NOT_MET", "DUPLICATE_VALUE", "NOT_A_NUMBER", "NUMBER_OUT_OF_RANGE"}
        refusals |= {"RECORD_NOT_INDEXABLE", "RECORD_NOT_PATCHABLE", "PATCHES_TOO_LARGE"}  # decided by the leader
        refusals |= {"QUOTA_EXCEEDED", "READ_ONLY"}  # which are stored as the outcome
        logged = {"KEY_NOT_FOUND", "REQUEST_ID_REUSED", "REQUEST_ABORTED", *refusals}
        assert isinstance(run.end.error, InDoubt) == (may_be_applied and run.end.error.reason not in logged)
    if isinstance(run.end, Fail) and isinstance(run.end.error, Unavailable):
        assert not may_be_applied


@given(key=keys, timeout_s=deadlines, script=scripts, seed=st.integers(0, 9))
@example(key=b"k0", timeout_s=4.0, script=[(error_for("OVERLOADED", "drawn"), 0.0), (None, 0.0)], seed=0)
def test_a_call_ends_within_its_deadline(key: bytes, timeout_s: float, script: list[Any], seed: int) -> None:
    """The timeout of an attempt doubles only after attempts that ran out of time, or were rejected as OVERLOADED."""
    core = new_core(seed)
    calls: list[Call[Any]] = [core.get(key, timeout_s), core.mutate(Set(key, b""), timeout_s)]
    for call in (
        *calls,
        core.resolve(resolve_request(None, b"id", 1, key), timeout_s),
        core.bulk_read(cluster_pb2.StatusRequest(), timeout_s),
    ):
        run = Run(call, script)
        assert run.now <= 100.0 + timeout_s + 1e-6
        timeout_s_max = ClientConfig().bulk_attempt_timeout_s
        for send, error in run.sent:
            assert send.timeout_s <= timeout_s_max
            timeout_s_max *= 2 if error is not None and error.reason in {*TIMEOUTS, "OVERLOADED"} else 1


@given(key=keys, script=scripts, seed=st.integers(0, 9))
def test_reads_and_resolve_never_raise_in_doubt(key: bytes, script: list[Any], seed: int) -> None:
    """A read has no effect, and resolve is idempotent."""
    core = new_core(seed)
    for call in (core.get(key, 10.0), core.resolve(resolve_request(None, b"id", 1, key), 10.0)):
        run = Run(call, script)
        assert not (isinstance(run.end, Fail) and isinstance(run.end.error, InDoubt))


@given(timeout_s=deadlines, script=scripts, seed=st.integers(0, 9))
def test_an_unknown_outcome_of_a_change_is_never_reported_as_known(
    timeout_s: float, script: list[Any], seed: int
) -> None:
    """A dry run never has an unknown outcome."""
    for dry_run in (False, True):
        run = Run(new_core(seed).change([DecommissionNode("a")], dry_run, timeout_s), script)
        outcomes = [error for send, error in run.sent if isinstance(send.request, cluster_pb2.ChangeRequest)]
        may_be_applied = not dry_run and any(isinstance(error, InDoubt) for error in outcomes)
        assert run.now <= 100.0 + timeout_s + 1e-6
        if isinstance(run.end, Fail):
            assert isinstance(run.end.error, InDoubt) == may_be_applied


operations = st.lists(
    st.one_of(
        st.builds(Get, keys),
        st.builds(Set, keys, st.just(b"v")),
        st.builds(Set, keys, st.just(b"v"), request_id=st.just(b"own"), anchor=st.just(7_000)),
        st.builds(Delete, keys, if_present=st.booleans()),
        st.builds(Increment, keys, if_version=st.none() | st.integers(1, 3)),
    ),
    max_size=12,
)


@given(operations=operations, timeout_s=deadlines, script=scripts, seed=st.integers(0, 9))
def test_a_batch_retries_whole_commands_and_ends_within_its_deadline(
    operations: list[Any], timeout_s: float, script: list[Any], seed: int
) -> None:
    """Every operation has one result."""
    (call,) = new_core(seed).batch(operations, None, timeout_s).calls
    run = BatchRun(call, script)
    assert run.now <= 100.0 + timeout_s + 1e-6
    if isinstance(run.end, Finish):
        assert len(run.end.result) == len(operations)
    seen: dict[int, set[tuple[bytes, ...]]] = {}
    for send, _ in run.sent:
        for partition, command in commands_in(send.request).items():
            seen.setdefault(partition, set()).add(command)
    assert all(len(commands) == 1 for commands in seen.values())


def commands_in(request: Any) -> dict[int, tuple[bytes, ...]]:
    """Returns the mutations without an id of their own, by partition, as the group's log would compare them."""
    found: dict[int, tuple[bytes, ...]] = {}
    for operation in request.operations if isinstance(request, kv_pb2.BatchRequest) else ():
        asked: Any = getattr(operation, str(operation.WhichOneof("kind")))
        if isinstance(asked, MUTATIONS) and not asked.request_id:
            partition = partition_of(asked.key, PARTITIONS)
            found[partition] = (*found.get(partition, ()), type(asked).__name__.encode() + asked.key)
    return found


def test_each_reason_after_an_unknown_outcome() -> None:
    """Drawn scripts rarely have a given reason at this place."""
    check = test_an_unknown_outcome_is_never_reported_as_known.hypothesis.inner_test
    for reason in sorted(CLASS_BY_REASON):
        errors = None, error_for("NO_ANSWER", "drawn"), error_for(reason, "drawn")
        check(key=b"k2", timeout_s=1.0, script=[(error, 0.0) for error in errors], seed=0)
