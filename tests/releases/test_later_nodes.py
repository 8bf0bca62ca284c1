"""This client with the nodes of a later release, for which real nodes stand whose messages are translated."""

import json
from dataclasses import dataclass, replace
from datetime import datetime
from typing import ClassVar

import pytest
from google.protobuf.message import Message
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes

from ringhold import Client, Grant, Index, InvalidRequest, Right, Role, Unsupported, __version__
from ringhold.api.backup import BackupDestination, create_backup
from ringhold.api.backup.chains import BackupChain
from ringhold.api.client._blocking.connections import BlockingConnections
from ringhold.api.client._core.calls import ResponseReceived
from ringhold.api.proto.ringhold.v1 import auth_pb2, backups_pb2, cluster_pb2, indexes_pb2
from ringhold.core.wire.access import operations_of
from ringhold.core.wire.access_requests import change_access_request

pytestmark = pytest.mark.long

LATER = 99
LATER_RIGHT = Right(f"unknown-{LATER}")
LATER_DEFINITIONS = {
    "rules": {"rules": LATER},
    "conversion": {"fields": ["name:soundex"]},
    "option": {"fields": ["name:collation=de"]},
    "operator": {"filter": '{"name":{"$near":1}}'},
}


@dataclass
class Person:
    __indexes__: ClassVar = (Index("by_age", "age"),)

    name: str
    age: int
    born: datetime


def parts_of(message):
    yield message
    for field, value in message.ListFields():
        if field.message_type is not None and not field.message_type.GetOptions().map_entry:
            for each in [value] if isinstance(value, Message) else value:
                yield from parts_of(each)


def renumber_rights(message, old, new):
    for part in parts_of(message):
        if isinstance(part, auth_pb2.Grant) and part.right == old:
            part.right = new


class LaterNodes:
    """They know the right `quota` by another number, and have the `definitions` for the indexes of these names."""

    def __init__(self, monkeypatch):
        self.definitions = dict(LATER_DEFINITIONS)
        self.has_later_states = False
        self.releases = set()
        send = BlockingConnections.send

        def translated(connections, effect):
            self.releases.add(dict(effect.metadata).get("ringhold-client-release"))
            renumber_rights(effect.request, LATER, auth_pb2.RIGHT_QUOTA)
            event = send(connections, effect)
            if isinstance(event, ResponseReceived) and isinstance(event.response, Message):
                self._translate(event.response)
            return event

        monkeypatch.setattr(BlockingConnections, "send", translated)

    def _translate(self, response):
        renumber_rights(response, auth_pb2.RIGHT_QUOTA, LATER)
        for part in list(parts_of(response)):
            match part:
                case backups_pb2.BeginInstantResponse():
                    access = auth_pb2.ChangeAccessRequest.FromString(part.access)
                    renumber_rights(access, auth_pb2.RIGHT_QUOTA, LATER)
                    part.access = access.SerializeToString()
                case indexes_pb2.IndexDefinition() | backups_pb2.BackupDefinition():
                    for name, value in self.definitions.get(part.name, {}).items():
                        part.ClearField(name)
                        part.MergeFrom(type(part)(**{name: value}))
                case indexes_pb2.DeclaredIndex() | cluster_pb2.Node() | cluster_pb2.StatusResponse():
                    for field in part.DESCRIPTOR.fields if self.has_later_states else ():
                        if field.enum_type is not None:
                            setattr(part, field.name, LATER)


@pytest.fixture
def later(monkeypatch):
    return LaterNodes(monkeypatch)


@pytest.fixture
def node(tmp_path):
    with running_nodes(node_processes(tmp_path / "cluster", 1, ["--partitions", "1"])) as (running,):
        yield running


def test_a_node_refuses_a_right_that_it_does_not_know():
    request = change_access_request((Role("later", (Grant(LATER_RIGHT, b"a/"),)),))
    with pytest.raises(InvalidRequest, match=f"this version does not know the permission {LATER}"):
        operations_of(request)


def test_the_number_of_a_known_right_gives_that_right():
    """So a release reads the backups that an earlier one has made of its nodes."""
    for right in Right:
        assert Right(f"unknown-{auth_pb2.Right.Value(f'RIGHT_{right.name}')}") is right
    for text in ("unknown-0", "unknown-012", "unknown-9999999999", "unknown-", "12"):
        with pytest.raises(ValueError, match="Right"):
            Right(text)


def test_a_later_right_is_carried_through(node, later, tmp_path, monkeypatch, capsysbinary):
    """It is listed, written back, backed up and restored with its prefix. Each request names the release."""
    grant = Grant(LATER_RIGHT, b"a/")
    with Client(node.grpc, timeout=60) as client:
        client.admin.change_access(Role("later", (grant,)))
        token = client.admin.create_user("root", roles=["admin"])
    (tmp_path / "token").write_text(token)
    monkeypatch.setenv("RINGHOLD_TOKEN_FILE", str(tmp_path / "token"))
    run = runner_for([node.grpc], monkeypatch, capsysbinary)
    with Client(node.grpc, token=lambda: token, timeout=60) as client:
        with Client(node.grpc, token=client.admin.create_user("ada", roles=["later"]), timeout=60) as limited:
            assert limited.whoami().grants == (grant,)
        (role,) = client.admin.list_access().roles
        client.admin.change_access(replace(role, name="copy", requests_per_s_max=5))
        assert [each.grants for each in client.admin.list_access().roles] == [(grant,), (grant,)]
        assert b"unknown-99:a/" in run("role", "list").out
        assert json.loads(run("role", "list", "-o", "json").out)["roles"][0]["grants"][0]["right"] == "unknown-99"
        assert run("backup", "create", str(tmp_path / "backups")).code == 0
        assert run("role", "delete", "copy").code == 0
        restored = run("backup", "restore", str(tmp_path / "backups"), "--with-users", "--yes")
        assert restored.code == 0, restored.err
        assert [each.grants for each in client.admin.list_access().roles] == [(grant,), (grant,)]
    assert later.releases == {__version__}


def test_later_indexes_and_states_are_carried_through(node, later, tmp_path, monkeypatch, capsysbinary):
    """Only what must understand a definition fails, and says to upgrade."""
    run = runner_for([node.grpc], monkeypatch, capsysbinary)
    with Client(node.grpc, timeout=60) as client:
        for name in LATER_DEFINITIONS:
            client.create_index(name, prefix="people/", fields=["name"])
        people = client.collection(Person, prefix="people/")
        people.set("ada", Person("Ada", 36, datetime.fromisoformat("1815-12-10T12:00Z")))
        (own,) = people.ensure_indexes()
        assert list(people.check()) == []
        born = {"$lt": datetime.fromisoformat("1900-01-01T00:00Z")}
        assert [each.key for each in people.query({"age": 36, "born": born})] == [b"ada"]
        assert b"name:soundex" in run("index", "list").out

        destination = BackupDestination(str(tmp_path / "backups"))
        create_backup(client, destination)
        archived = {each.name: each for each in BackupChain(destination, destination.finished()).inventory.indexes}
        assert (archived["rules"].rules, archived["option"].fields) == (LATER, ("name:collation=de",))
        assert run("backup", "verify", str(tmp_path / "backups")).code == 0
        refused = run("backup", "restore", str(tmp_path / "backups"), "--overwrite", "--yes")
        assert refused.code != 0
        assert "upgrade it" in refused.err

        later.definitions[own.name] = {"rules": LATER}
        assert people.ensure_indexes()[0].rules == LATER
        with pytest.raises(Unsupported, match="upgrade it"):
            list(people.check())
        later.definitions[own.name] = {"fields": ["age:roman"]}
        with pytest.raises(Unsupported, match="upgrade it"):
            people.ensure_indexes()

        later.has_later_states = True
        assert {each.state for each in client.list_indexes()} == {"UNKNOWN"}
        for command in ("index list", "status", "get people/ada"):
            assert run(*command.split()).code == 0
        assert "upgrade" in run("health").err
