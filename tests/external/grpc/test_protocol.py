"""The gRPC server under two independent test suites: h2spec, and the interop cases of grpc-go."""

import asyncio
import re
import subprocess

import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from support.grpc_servers import make_http2_server

H2SPEC = "github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible"
INTEROP_CLIENT = "google.golang.org/grpc/interop/client@v1.86.0"

INTEROP_CASES = [
    "empty_unary",
    "large_unary",
    "client_streaming",
    "server_streaming",
    "ping_pong",
    "empty_stream",
    "custom_metadata",
    "timeout_on_sleeping_server",
    "cancel_after_begin",
    "cancel_after_first_response",
    "status_code_and_message",
    "special_status_message",
    "unimplemented_method",
    "unimplemented_service",
    "rpc_soak",
    "channel_soak",
]
"""The others need Google's credentials or load balancers."""

H2SPEC_FAILURES = {
    # RFC 9113, section 5.1, allows discarding frames on a closed stream, because they may have crossed its reset.
    "closed: Sends a DATA frame after sending RST_STREAM frame",
    "closed: Sends a HEADERS frame after sending RST_STREAM frame",
    "closed: Sends a DATA frame",
    "closed: Sends a HEADERS frame",
    # libnghttp2 can't tell such a stream from a closed one, and discards it too.
    "Sends stream identifier that is numerically smaller than previous",
    # RFC 9113 has deprecated priorities, and the server ignores them.
    "Sends HEADERS frame that depend on itself",
    "Sends PRIORITY frame that depend on itself",
    "Sends a PRIORITY frame with 0x0 stream identifier",
    # libnghttp2 closes the connection instead of the stream, as RFC 9113, section 5.4.1, allows.
    "Sends multiple WINDOW_UPDATE frames increasing the flow control window to above 2^31-1 on a stream",
    # The server answers a request with such headers, because proxies count a reset as a failure of the node.
    (
        "Sends a HEADERS frame that contains a pseudo-header field that appears in a header block after a regular "
        "header field"
    ),
    "Sends a HEADERS frame that contains a unknown pseudo-header field",
    'Sends a HEADERS frame that contains the TE header field with any value other than "trailers"',
    "Sends a HEADERS frame that contains the connection-specific header field",
    "Sends a HEADERS frame that contains the header field name in uppercase letters",
    "Sends a HEADERS frame that contains the pseudo-header field defined for response",
    'Sends a HEADERS frame that omits ":method" pseudo-header field',
    'Sends a HEADERS frame that omits ":path" pseudo-header field',
    'Sends a HEADERS frame that omits ":scheme" pseudo-header field',
    'Sends a HEADERS frame with duplicated ":method" pseudo-header field',
    'Sends a HEADERS frame with duplicated ":path" pseudo-header field',
    'Sends a HEADERS frame with duplicated ":scheme" pseudo-header field',
    'Sends a HEADERS frame with empty ":path" pseudo-header field',
    'Sends a HEADERS frame with the "content-length" header field which does not equal the DATA frame payload length',
    (
        'Sends a HEADERS frame with the "content-length" header field which does not equal the sum of the multiple '
        "DATA frames payload length"
    ),
}
"""h2spec tests RFC 7540, which RFC 9113 has replaced."""

# The server answers h2spec's requests at once, because they are not gRPC. If it does so before the second frame of
# these cases arrives, the stream is closed, and the frame is discarded as above.
H2SPEC_RACES = {
    "half closed (remote): Sends a DATA frame",
    "half closed (remote): Sends a HEADERS frame",
    'Sends a DATA frame on the stream that is not in "open" or "half-closed (local)" state',
    "Sends a second HEADERS frame without the END_STREAM flag",
    "Sends a HEADERS frame that contains a pseudo-header field as trailers",
}

MESSAGES = {
    "Payload": {"body": (2, "bytes")},
    "Status": {"code": (1, "int32"), "message": (2, "string")},
    "Parameters": {"size": (1, "int32")},
    "UnaryRequest": {"response_size": (2, "int32"), "response_status": (7, "Status")},
    "InputRequest": {"payload": (1, "Payload")},
    "InputResponse": {"aggregated_payload_size": (1, "int32")},
    "OutputRequest": {"response_parameters": (2, "Parameters"), "response_status": (7, "Status")},
    "Response": {"payload": (1, "Payload")},
}
"""The fields of grpc.testing's messages that the cases use."""


def message_types():
    file = descriptor_pb2.FileDescriptorProto(name="interop.proto", syntax="proto3")
    for name, fields in MESSAGES.items():
        message = file.message_type.add(name=name)
        for field, (number, kind) in fields.items():
            label = "LABEL_REPEATED" if kind == "Parameters" else "LABEL_OPTIONAL"
            typed = {"type_name": f".{kind}"} if kind in MESSAGES else {"type": f"TYPE_{kind.upper()}"}
            message.field.add(name=field, number=number, label=label, **typed)
    return message_factory.GetMessages([file], descriptor_pool.DescriptorPool())


TYPES = message_types()


async def echo_metadata(context):
    metadata = context.invocation_metadata()
    if initial := [each for each in metadata if each[0] == "x-grpc-test-echo-initial"]:
        await context.send_initial_metadata(initial)
    context.set_trailing_metadata([each for each in metadata if each[0] == "x-grpc-test-echo-trailing-bin"])


async def echo_status(request, context):
    if request.response_status.code:
        code = next(each for each in grpc.StatusCode if each.value[0] == request.response_status.code)
        await context.abort(code, request.response_status.message)


def response_of(size):
    return TYPES["Response"](payload={"body": bytes(size)}).SerializeToString()


async def empty_call(_request, _context):
    return b""


async def unary_call(encoded, context):
    request = TYPES["UnaryRequest"].FromString(encoded)
    await echo_metadata(context)
    await echo_status(request, context)
    return response_of(request.response_size)


async def streaming_input_call(requests, _context):
    sizes = [len(TYPES["InputRequest"].FromString(each).payload.body) async for each in requests]
    return TYPES["InputResponse"](aggregated_payload_size=sum(sizes)).SerializeToString()


async def streaming_output_call(encoded, context):
    request = TYPES["OutputRequest"].FromString(encoded)
    await echo_status(request, context)
    for parameters in request.response_parameters:
        await context.write(response_of(parameters.size))


async def full_duplex_call(requests, context):
    await echo_metadata(context)
    async for encoded in requests:
        await streaming_output_call(encoded, context)


@pytest.fixture
async def port():
    server = make_http2_server()
    methods = {
        "EmptyCall": grpc.unary_unary_rpc_method_handler(empty_call),
        "UnaryCall": grpc.unary_unary_rpc_method_handler(unary_call),
        "StreamingInputCall": grpc.stream_unary_rpc_method_handler(streaming_input_call),
        "StreamingOutputCall": grpc.unary_stream_rpc_method_handler(streaming_output_call),
        "FullDuplexCall": grpc.stream_stream_rpc_method_handler(full_duplex_call),
    }
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("grpc.testing.TestService", methods)])
    number = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    yield number
    await server.stop(0)


def build(folder, package):
    for command in (["mod", "init", "tool"], ["get", package], ["build", "-o", "tool", package.partition("@")[0]]):
        subprocess.run(["go", *command], cwd=folder, check=True)
    return folder / "tool"


@pytest.fixture(scope="module")
def interop_client(tmp_path_factory):
    return build(tmp_path_factory.mktemp("interop"), INTEROP_CLIENT)


async def run(*command):
    return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("case", INTEROP_CASES)
async def test_interop_case(interop_client, port, case):
    options = [
        "--server_host=127.0.0.1",
        f"--server_port={port}",
        "--soak_per_iteration_max_acceptable_latency_ms=9000",
    ]
    done = await run(interop_client, *options, "--soak_overall_timeout_seconds=90", f"--test_case={case}")
    assert done.returncode == 0, done.stderr


async def test_h2spec(port, tmp_path):
    """Exactly the explained cases fail."""
    done = await run(build(tmp_path, H2SPEC), "--host", "127.0.0.1", "--port", str(port), "--timeout", "3")
    assert "145 tests" in done.stdout
    failed = set(re.findall(r"× \d+: (.*)", done.stdout))  # noqa: RUF001 - its mark for a failure
    assert failed - H2SPEC_RACES == H2SPEC_FAILURES, done.stdout.partition("Failures:")[2]
