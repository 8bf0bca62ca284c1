"""The conversion of errors to gRPC statuses and back."""

import pickle
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status
from support.fake_server import FakeCluster, Fault, fake_cluster

from ringhold.api.errors import (
    CLASS_BY_REASON,
    CODE_BY_REASON,
    DOMAIN,
    Code,
    InDoubt,
    KeyNotFound,
    RingholdError,
    TimedOut,
    Unavailable,
    code_of,
    error_for,
)
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetRequest, GetResponse, OperationError, SetRequest, SetResponse
from ringhold.core.wire.status import (
    as_repeatable,
    from_operation_error,
    from_rpc_error,
    from_status,
    to_operation_error,
    to_status,
)

ERRORS_PAGE = Path(__file__).parents[4] / "docs/reference/errors.md"
DETAILS = {"limit": "4096", "name": "Köln"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(nodes=1) as cluster:
        yield cluster


class BrokenCall(grpc.RpcError):
    """A failed call as grpc reports it."""

    def __init__(
        self, code: grpc.StatusCode, details: str | None = "", metadata: tuple[tuple[str, bytes], ...] = ()
    ) -> None:
        super().__init__()
        self._code, self._details, self._metadata = code, details, metadata

    def code(self) -> grpc.StatusCode:
        return self._code

    def details(self) -> str | None:
        return self._details

    def trailing_metadata(self) -> Any:
        return self._metadata


def same(found: RingholdError | None, expected: RingholdError) -> bool:
    return (
        found is not None
        and type(found) is type(expected)
        and (found.reason, found.message, found.details) == (expected.reason, expected.message, expected.details)
    )


def test_every_reason_can_be_converted_to_a_status_and_back() -> None:
    """Class, reason, message and details are the same. The gRPC code is that of the table."""
    for reason in CLASS_BY_REASON:
        error = error_for(reason, f"why {reason}", DETAILS)
        status = to_status(error)
        assert status.code == code_of(error)
        assert same(from_status(status), error)


def test_every_reason_can_be_the_error_of_an_operation() -> None:
    """Class, reason, message and details are the same."""
    for reason in CLASS_BY_REASON:
        error = error_for(reason, f"why {reason}", DETAILS)
        assert same(from_operation_error(to_operation_error(error)), error)


@pytest.mark.long
def test_clients_raise_the_error_that_a_node_returns(cluster: FakeCluster) -> None:
    """For every reason."""
    for reason in CLASS_BY_REASON:
        error = error_for(reason, f"why {reason} in Köln", DETAILS)
        cluster.faults.append(Fault("Get", error=error))
        with grpc.insecure_channel(cluster.endpoints[0]) as channel:
            get = channel.unary_unary("/ringhold.v1.KV/Get", GetRequest.SerializeToString, GetResponse.FromString)
            with pytest.raises(grpc.RpcError) as caught:
                get(GetRequest(key=b"k"), timeout=5)
        assert same(from_rpc_error(caught.value), error)


async def test_errors_of_grpc_aio_are_converted(cluster: FakeCluster) -> None:
    """They have the same details."""
    error = error_for("NO_QUORUM", "one of three is alive", {"needed": "2", "alive": "1"})
    cluster.faults.append(Fault("Get", error=error))
    async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
        get = channel.unary_unary("/ringhold.v1.KV/Get", GetRequest.SerializeToString, GetResponse.FromString)
        with pytest.raises(grpc.RpcError) as caught:
            await get(GetRequest(key=b"k"), timeout=5)
    assert same(from_rpc_error(caught.value), error)


def test_a_status_has_exactly_one_detail() -> None:
    """It is an ErrorInfo with Ringhold's domain, which clients in any language can read."""
    status = to_status(error_for("KEY_TOO_LARGE", "too large", {"size": "5000"}))
    found = ErrorInfo()
    assert len(status.details) == 1
    assert status.details[0].Unpack(found)
    assert (found.domain, found.reason, dict(found.metadata)) == (DOMAIN, "KEY_TOO_LARGE", {"size": "5000"})


def test_every_reason_is_documented() -> None:
    """Its row in docs/reference/errors.md has the gRPC code and the exception."""
    rows = [line for line in ERRORS_PAGE.read_text().splitlines() if line.startswith("|")]
    for reason, kind in CLASS_BY_REASON.items():
        code = code_of(error_for(reason, "")).name
        row = next(row for row in rows if f"`{reason}`" in row)
        assert f"| {code} |" in row
        assert f"`{kind.__name__}`" in row


def test_only_known_reasons_have_a_code_of_their_own() -> None:
    """The others have the code of their class."""
    assert set(CODE_BY_REASON) <= set(CLASS_BY_REASON)


@pytest.mark.parametrize(
    ("code", "details", "reason"),
    [
        (grpc.StatusCode.UNAVAILABLE, "failed to connect to all addresses; last error: …", "NO_ENDPOINT"),
        (grpc.StatusCode.UNAVAILABLE, "errors resolving nohost:1: …", "NO_ENDPOINT"),
        (grpc.StatusCode.UNAVAILABLE, "DNS resolution failed for nohost:1", "NO_ENDPOINT"),
        (grpc.StatusCode.UNAVAILABLE, "Socket closed", "CONNECTION_LOST"),
        (grpc.StatusCode.UNAVAILABLE, "Received RST_STREAM with error code 7", "NO_ENDPOINT"),
        (grpc.StatusCode.UNAVAILABLE, "Received RST_STREAM with error code 2", "CONNECTION_LOST"),
        (grpc.StatusCode.UNAVAILABLE, None, "CONNECTION_LOST"),
        (grpc.StatusCode.CANCELLED, "Channel closed!", "CONNECTION_LOST"),
        (grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded", "NO_ANSWER"),
        (grpc.StatusCode.RESOURCE_EXHAUSTED, "Received message larger than max (5 vs. 4)", "MESSAGE_TOO_LARGE"),
        (grpc.StatusCode.RESOURCE_EXHAUSTED, "Bandwidth exhausted", "UNKNOWN"),
        (grpc.StatusCode.INVALID_ARGUMENT, "bad", "MESSAGE_MALFORMED"),
        (grpc.StatusCode.NOT_FOUND, "", "KEY_NOT_FOUND"),
        (grpc.StatusCode.UNIMPLEMENTED, "Method not found!", "UNIMPLEMENTED"),
        (grpc.StatusCode.UNAUTHENTICATED, "no token", "UNAUTHENTICATED"),
        (grpc.StatusCode.PERMISSION_DENIED, "not you", "PERMISSION_DENIED"),
        (grpc.StatusCode.INTERNAL, "RST_STREAM", "UNKNOWN"),
        (grpc.StatusCode.UNKNOWN, "Exception calling application", "UNKNOWN"),
        (grpc.StatusCode.ABORTED, "", "UNKNOWN"),
    ],
)
def test_errors_of_grpc_itself_have_a_reason(code: grpc.StatusCode, details: str | None, reason: str) -> None:
    """It depends on the code. If the call may have reached a node, the outcome is unknown."""
    error = from_rpc_error(BrokenCall(code, details))
    assert error.reason == reason
    assert type(error) is CLASS_BY_REASON[reason]


def test_damaged_details_are_ignored() -> None:
    """So are details that contradict the code. The reason depends on the code."""
    for rich in [
        b"\xff garbage",
        Status(code=5, message="another message").SerializeToString(),
        Status(code=14, message="m").SerializeToString(),
        b"",
    ]:
        broken = BrokenCall(grpc.StatusCode.UNAVAILABLE, "m", (("grpc-status-details-bin", rich),))
        assert from_rpc_error(broken).reason == "CONNECTION_LOST"


def test_details_of_another_domain_are_ignored() -> None:
    """They come from a proxy and not from a node."""
    status = Status(code=14, message="m")
    status.details.add().Pack(ErrorInfo(domain="example.com", reason="NO_QUORUM"))
    assert from_status(status) is None


def test_an_unknown_reason_is_handled_by_its_code() -> None:
    """An older client can handle the errors of a newer node."""
    status = to_status(error_for("NO_QUORUM", "m"))
    found = ErrorInfo(domain=DOMAIN, reason="REASON_OF_A_NEWER_NODE")
    status.details[0].Pack(found)
    error = from_status(status)
    assert isinstance(error, Unavailable)
    assert error.reason == "REASON_OF_A_NEWER_NODE"
    assert code_of(error) is Code.UNAVAILABLE
    unknown = OperationError(code=9999, reason="?", message="m")
    assert type(from_operation_error(unknown)) is RingholdError


def test_a_message_over_the_limit_is_an_invalid_request(cluster: FakeCluster) -> None:
    """gRPC itself refuses it."""
    with grpc.insecure_channel(cluster.endpoints[0]) as channel:
        call = channel.unary_unary("/ringhold.v1.KV/Set", SetRequest.SerializeToString, SetResponse.FromString)
        with pytest.raises(grpc.RpcError) as caught:
            call(SetRequest(key=b"k", value=b"v" * 5_000_000), timeout=5)
    assert from_rpc_error(caught.value).reason == "MESSAGE_TOO_LARGE"


def test_errors_can_be_pickled() -> None:
    """A worker process can return them to its parent."""
    error = error_for("KEY_NOT_FOUND", "no such key", DETAILS)
    assert same(pickle.loads(pickle.dumps(error)), error)


def test_errors_are_subclasses_of_built_in_exceptions() -> None:
    """`except KeyError`, `except ValueError` and `except TimeoutError` catch them."""
    assert issubclass(KeyNotFound, KeyError)
    assert issubclass(InDoubt, TimeoutError)
    assert issubclass(TimedOut, TimeoutError)
    assert issubclass(TimedOut, Unavailable)
    assert str(error_for("KEY_NOT_FOUND", "no such key")) == "no such key"


@pytest.mark.parametrize(
    ("details", "has_id", "code"),
    [
        ({}, True, Code.DEADLINE_EXCEEDED),
        ({"cut_off": "true"}, False, Code.DEADLINE_EXCEEDED),
        ({"cut_off": "true"}, True, Code.UNAVAILABLE),
    ],
)
def test_in_doubt_is_retryable_only_with_an_id_and_from_a_node_that_is_cut_off(details, has_id, code) -> None:
    """With either code, a client learns from the reason that the outcome is unknown."""
    error = InDoubt("IN_DOUBT", "m", details).with_key(b"k")
    status = to_status(as_repeatable(error) if has_id else error)
    assert status.code == code
    assert isinstance(from_status(status), InDoubt)


def test_in_doubt_has_request_id_and_anchor() -> None:
    """They come from its details."""
    error = InDoubt("IN_DOUBT", "m", {"request_id": "0aff", "anchor": "12"})
    assert (error.request_id, error.anchor) == (b"\x0a\xff", 12)
    assert (InDoubt("IN_DOUBT", "m").request_id, InDoubt("IN_DOUBT", "m").anchor) == (b"", 0)


@pytest.mark.parametrize("malformed", ["zz", "-5", "9" * 5_000, str(2**64)])
def test_malformed_details_count_as_unknown(malformed: str) -> None:
    """They do not replace the error by another one."""
    in_doubt = InDoubt("IN_DOUBT", "m", {"request_id": f"{malformed}x", "anchor": malformed})
    assert (in_doubt.request_id, in_doubt.anchor) == (b"", 0)
    missing = KeyNotFound("KEY_NOT_FOUND", "m", {"key": f"{malformed}x", "stale": "true", "behind_ms": malformed})
    assert (missing.key, missing.behind_ms) == (b"", None)


LARGE_ERRORS = {
    "key": error_for("IN_DOUBT", "unknown", {"request_id": "ab" * 64, "anchor": "7", "key": "ff" * 4096}),
    "missing": error_for("INCOMPLETE", "ü" * 9000, {"missing": ",".join(map(str, range(4096)))}),
    "name,value": error_for("DUPLICATE_INDEX_ENTRY", "\n%" * 5000, {"name": "𝄞" * 1000, "value": "x" * 9000}),
}


@pytest.mark.parametrize("truncated", LARGE_ERRORS)
def test_a_large_error_reaches_a_client_with_default_limits(cluster: FakeCluster, truncated: str) -> None:
    """It keeps its reason and its short details. A list keeps whole items, and no other value is cut."""
    error = LARGE_ERRORS[truncated]
    cluster.faults.append(Fault("Get", error=error))
    with (
        grpc.insecure_channel(cluster.endpoints[0], [("grpc.absolute_max_metadata_size", 7_200)]) as channel,
        pytest.raises(grpc.RpcError) as caught,
    ):
        channel.unary_unary("/ringhold.v1.KV/Get")(GetRequest(key=b"k").SerializeToString(), timeout=60)
    found = from_rpc_error(caught.value)
    assert (found.reason, found.details.pop("truncated")) == (error.reason, truncated)
    assert found.message[:7] == error.message[:7]
    missing = found.details.pop("missing", "0").split(",")
    assert missing == [str(number) for number in range(len(missing))]
    assert len(missing) > 700 or truncated != "missing"
    assert found.details == {name: value for name, value in error.details.items() if name not in truncated.split(",")}
