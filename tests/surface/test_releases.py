"""What the last release offered to programs is still there, apart from announced_breaks.txt. See facts.py."""

import json
from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes
from surface import commands, contracts, facts, outputs, python_api, tuples

import ringhold
from ringhold.api import errors
from ringhold.api.backup import RestoreCounts
from ringhold.api.proto.api import distributed_storage_engine_pb2
from ringhold.api.proto.ringhold.v1 import (
    aggregates_pb2,
    auth_pb2,
    backups_pb2,
    cluster_pb2,
    indexes_pb2,
    kv_pb2,
    queries_pb2,
    turns_pb2,
    usage_pb2,
)
from ringhold.api.views.errors import ExitCode

PACKAGE = Path(ringhold.__file__).parent
TEXT = facts.RECORDING.read_text()
RELEASE = facts.parse(TEXT)
STUBS = {
    module.__name__.rpartition(".")[2].removesuffix("_pb2"): module
    for module in (
        aggregates_pb2,
        auth_pb2,
        backups_pb2,
        cluster_pb2,
        indexes_pb2,
        kv_pb2,
        queries_pb2,
        turns_pb2,
        usage_pb2,
        distributed_storage_engine_pb2,
    )
}


def breaks(kinds, present):
    return facts.unannounced(facts.breaks(facts.of_kinds(RELEASE, *kinds), present))


def python_breaks():
    return breaks(python_api.KINDS, python_api.python_surface())


def command_breaks():
    return breaks(commands.KINDS, commands.command_surface())


def setting_breaks():
    return breaks(["setting"], commands.accepted_settings(facts.of_kinds(RELEASE, "setting")))


def openapi_breaks(document):
    return breaks(["route", "schema"], contracts.openapi_surface(document))


def wire_breaks(present_lines, folder):
    release = contracts.write_protos(TEXT, folder / "release")
    return contracts.wire_breaks(release, contracts.write_protos(present_lines, folder / "present"))


def openapi_document():
    return json.loads((PACKAGE / "api" / "openapi.json").read_text())


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """What commands print and a node serves today."""
    folder = tmp_path_factory.mktemp("surface")
    with running_nodes(node_processes(folder, 1, ["--partitions", "2"])) as (node,):
        surface = outputs.output_surface(node.grpc, folder) | outputs.http_surface(node.http)
        surface = outputs.with_problems(surface, node.grpc)
        node.terminate()
    return surface | outputs.stopped_surface(node.data_dir)


def test_python_names_and_arguments():
    """Modules, classes, attributes, parameters with positions and defaults, and the classes that catch each error."""
    assert python_breaks() == set()


def test_tuples():
    """A named tuple keeps exactly its items, because programs unpack it."""
    assert breaks(["tuple"], tuples.tuple_surface()) == set()


def test_commands_and_exit_codes():
    """Commands keep their arguments, options, defaults and variables, and demand no new ones."""
    assert command_breaks() == set()


def test_settings():
    """Each setting is read from the file and from a variable, and keeps its default."""
    assert setting_breaks() == set()


def test_openapi():
    """Routes keep their parameters and statuses, and schemas their properties."""
    assert openapi_breaks(openapi_document()) == set()


def test_the_wire(tmp_path):
    """Stubs that were compiled for the release can call today's nodes."""
    assert wire_breaks(contracts.proto_lines(PACKAGE), tmp_path) == []


def test_names_in_stubs(tmp_path):
    """Programs that name messages and fields still find them."""
    assert contracts.lost_stub_names(contracts.write_protos(TEXT, tmp_path), STUBS) == set()


@pytest.mark.long
def test_output_and_metrics(served):
    """Commands keep their exit codes, JSON keys and plain columns. Metrics keep their names, types and labels."""
    assert breaks(outputs.KINDS, served) == set()


def test_every_kind_of_subject_is_checked():
    """No line of the recording is ignored."""
    checked = {*python_api.KINDS, *commands.KINDS, *outputs.KINDS, "setting", "route", "schema", "tuple"}
    assert {subject.split()[0] for subject in RELEASE} == checked


def test_a_lost_python_name_is_found(monkeypatch):
    """A method, an attribute, a parameter, a default and the class of an error; and a new required parameter."""
    monkeypatch.setattr(ringhold.Admin, "status", lambda self, node, *, timeout=5: None)
    monkeypatch.delattr(ringhold.Client, "touch")
    monkeypatch.delattr(ringhold.InDoubt, "with_key")
    monkeypatch.setattr(errors, "code_of", lambda failure: failure.code)
    monkeypatch.delattr(errors, "in_doubt")
    monkeypatch.setitem(errors.CLASS_BY_REASON, "TIMED_OUT", errors.InDoubt)
    assert python_breaks() >= {
        "call Admin.status: timeout=None",
        "call Admin.status: !1",
        "class Client: touch",
        "call code_of: 1:error",
        "class InDoubt: with_key",
        "module ringhold.api.errors: in_doubt",
        "reason TIMED_OUT: Unavailable",
    }


def test_a_lost_name_of_a_library_is_found(monkeypatch):
    """A function for backups, an argument of the cluster for tests, and a class of an integration."""
    monkeypatch.delattr("ringhold.api.backup.create_backup")
    monkeypatch.setattr("ringhold.testing.LocalCluster.__init__", lambda self: None)
    monkeypatch.delattr("ringhold.integrations.langgraph.RingholdSaver")
    found = python_breaks()
    assert found >= {
        "module ringhold.api.backup: create_backup",
        "module ringhold.integrations.langgraph: RingholdSaver",
    }
    assert any(each.startswith("call LocalCluster: ") for each in found)


def test_a_longer_tuple_is_found(monkeypatch):
    monkeypatch.setattr(RestoreCounts, "_fields", (*RestoreCounts._fields, "vanished"))
    (found,) = breaks(["tuple"], tuples.tuple_surface())
    assert found.startswith("tuple RestoreCounts:")


def test_a_lost_command_setting_or_exit_code_is_found(monkeypatch):
    monkeypatch.setitem(RELEASE, "command ringhold node keep", set())
    monkeypatch.setitem(RELEASE, "setting expect", set())
    monkeypatch.setattr(ExitCode.NOT_FOUND, "_value_", 7)
    assert command_breaks() >= {"command ringhold node keep", "exit codes: NOT_FOUND=3"}
    assert setting_breaks() >= {"setting expect"}


def test_a_lost_route_or_property_is_found():
    """And a property that a request newly requires."""
    document = openapi_document()
    del document["paths"]["/v1/batch"]
    del document["components"]["schemas"]["Resolution"]["properties"]["outcome"]
    document["components"]["schemas"]["Transaction"]["required"] = ["then"]
    assert openapi_breaks(document) >= {
        "route POST /v1/batch",
        "schema Resolution: outcome=applied",
        "schema Transaction: !then",
    }


def test_a_break_of_the_wire_is_found(tmp_path):
    """A field with another number and a renamed RPC; and, in the stubs, a renamed field."""
    lines = (
        contracts.proto_lines(PACKAGE)
        .replace("bool dry_run = 2;", "bool dry_run = 9;")
        .replace("rpc Explain(", "rpc Why(")
    )
    found = "\n".join(wire_breaks(lines, tmp_path))
    assert 'field "2" with name "dry_run" on message "ChangeRequest" was deleted' in found
    assert 'RPC "Explain" on service "Cluster" was deleted' in found
    release = contracts.write_protos(TEXT.replace("leadership_blockers", "unwilling"), tmp_path / "other")
    assert contracts.lost_stub_names(release, STUBS) == {"NodeStatus.unwilling"}


@pytest.mark.long
def test_a_lost_key_column_or_metric_is_found(served):
    """Each of them is in the release's file, so its loss is reported."""
    present = {
        subject: set(words) for subject, words in served.items() if subject != "metric ringhold_replicas_leaderless"
    }
    present["json status"].remove(".nodes[].leadership_blockers")
    present["json get absent"] = {"exit=1"}
    present["plain ring"].remove("3")
    present["metric ringhold_peer_frames_sent"].remove("stream=requests")
    assert breaks(outputs.KINDS, present) == {
        "json status: .nodes[].leadership_blockers",
        "json get absent: exit=3",
        "plain ring: 3",
        "metric ringhold_replicas_leaderless",
        "metric ringhold_peer_frames_sent: stream=requests",
    }
