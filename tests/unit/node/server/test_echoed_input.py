"""The size of a request does not decide how much a node logs, or how long its errors are."""

import logging

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import backups_pb2, indexes_pb2
from ringhold.core.wire.status import to_grpc_status, to_operation_error
from ringhold.node.logs import make_formatter
from ringhold.node.server.access.access_control import audited_text
from ringhold.node.server.rest.problems import problem_json


def test_the_audit_log_gets_the_beginning_of_each_field() -> None:
    """So a long field hides no other."""
    definition = {"name": "by_x", "prefix": b"a/" + b"\xff" * MIB, "fields": ["x"] * 10_000, "unique": True}
    request = indexes_pb2.CreateIndexRequest(definition=definition)
    text = audited_text(request)
    assert len(text) < 8 * KIB
    assert text.startswith('definition { name: "by_x" prefix: "a/')
    assert text.endswith(f'fields: "x" unique: true }} (cut from {request.ByteSize()} bytes)')
    assert len(audited_text(backups_pb2.PrepareRestoreRequest(revisions=range(100_000)))) < KIB


def test_the_largest_valid_definition_is_audited_whole() -> None:
    definition = {"name": "n" * 128, "prefix": b"p" * KIB, "fields": [name * 256 + ":datetime" for name in "abcd"]}
    assert audited_text(indexes_pb2.CreateIndexRequest(definition=definition)).endswith('d:datetime" }')


def test_no_interface_echoes_a_long_input() -> None:
    """The direct connection shortens as gRPC does."""
    error = InvalidRequest(Reason.ARGUMENT_INVALID, f"{'x' * MIB} is no field")
    for message in (problem_json(error).detail, to_operation_error(error).message, to_grpc_status(error).details):
        assert len(message) < 2 * KIB
        assert message.endswith("x is no field")


def test_the_log_of_the_node_cuts_long_fields() -> None:
    record = logging.LogRecord("library", logging.WARNING, __file__, 1, "x" * MIB, (), None)
    line = make_formatter("text").format(record)
    assert len(line) < 20 * KIB
    assert f"... ({MIB} characters)" in line
