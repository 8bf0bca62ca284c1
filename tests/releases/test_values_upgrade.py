"""What 0.3.0 reads in another way waits for feature level 4, and its indexes keep their entries (P14, P15)."""

from decimal import Decimal
from uuid import UUID

import pytest
from releases import values_program
from support.nodes import node_processes, run_ringhold, running_nodes
from support.releases import RELEASE_0_3

from ringhold import Client, DuplicateValue, InvalidRequest, Patch, RaiseFeatureLevel, Unsupported

STORED = {"a.b": 1, "prices": [1.5], "total": "20.90", "laps": [5]}
ESCAPED = {"add": {r"a\.b": 1}}
EDITS = (ESCAPED, {"remove": {"prices": [Decimal("1.5")]}}, {"minimum": {"total": "100.00"}})
OLD, NEW = UUID(int=1), UUID(int=2)
LITERAL = {"$date": "2026-01-31"}
GREATER = {"day": "20260131", r"CORP\$svc": 1, r"a\:b": 1}
RELEASED = {"remove": {"ids": [OLD]}, "add_missing": {"ids": [NEW, LITERAL]}, "maximum": GREATER}
PATCHES = (
    lambda client, edits: client.patch("each", **edits),
    lambda client, edits: client.patch_matches({}, prefix="each", allow_scan=True, **edits),
    lambda client, edits: client.transact().then(Patch("each", **edits, if_present=True)).commit(),
    lambda client, edits: client.batch([Patch("each", **edits)]),
)
NOON = {"$date": "2026-01-31T12:00", "$zone": "Europe/Berlin"}
WITH_ZONES = (
    lambda client: client.create_index("time", fields=["at:datetime:zone=Europe/Berlin"]),
    lambda client: list(client.scan(filter={"at": NOON})),
    lambda client: list(client.query({"at": NOON}, allow_scan=True)),
    lambda client: client.aggregate({}, group_by="at:day:zone=Europe/Berlin", allow_scan=True),
    lambda client: client.patch("object", minimum={"at": NOON}),
)


def assert_released_edits_work(client):
    records = client.with_codec("json")
    for patch in PATCHES:
        records.set("each", {"ids": [OLD], "day": "20251231", r"a\:b": 0})
        patch(client, RELEASED)
        assert records.get("each").value == {"ids": [str(NEW), LITERAL], **GREATER}
    records.delete("each")


def assert_escaped_dots_are_refused(client):
    for patch in PATCHES:
        with pytest.raises(Unsupported, match="escaped dot"):
            patch(client, ESCAPED)


def assert_all_are_refused(client):
    with pytest.raises(Unsupported, match="feature level 4"):
        client.create_index("third", fields=["laps.0"], rules=3)
    for call in WITH_ZONES:
        with pytest.raises(Unsupported, match="feature level 4"):
            call(client)
    with pytest.raises(InvalidRequest, match="at feature level 4, rebuild it"):
        list(client.query({"laps.0": 5}))


@pytest.mark.exhaustive
@pytest.mark.filterwarnings("ignore:.*got no entries")
def test_new_meanings_wait_for_the_level(tmp_path):
    (node,) = nodes = node_processes(tmp_path, 1, ["--partitions", "2"])
    node.release = RELEASE_0_3
    with running_nodes(nodes), Client([node.grpc], timeout=60) as client:
        records = client.with_codec("json")
        records.set("list", STORED)
        records.set("object", {"laps": {"0": 7}})
        client.create_index("lap", fields=["laps.0"], unique=True)
        assert_escaped_dots_are_refused(client)
        assert_released_edits_work(client)
        for call in WITH_ZONES:
            with pytest.raises(InvalidRequest, match="the zone 'Europe/Berlin"):
                call(client)
        assert client.aggregate({}, group_by="at:day:zone=JST-9", allow_scan=True).total.count == 2

        assert node.terminate() == 0
        node.release = None
        node.start()
        node.wait_until_ready()
        assert_all_are_refused(client)
        assert_escaped_dots_are_refused(client)
        assert_released_edits_work(client)
        client.patch("list", remove={"prices": [2]}, minimum={"total": Decimal(100)})
        assert records.get("list").value == STORED
        assert client.rebuild_index("lap").rules == 2

        client.admin.change(RaiseFeatureLevel())
        for call in WITH_ZONES:
            call(client)
        assert_released_edits_work(client)
        with Client([node.grpc], timeout=60) as knowing_the_level:
            for edit in EDITS:
                knowing_the_level.patch("list", **edit)
        assert records.get("list").value == STORED | {"a.b": 2, "prices": []}
        assert client.create_index("lap", fields=["laps.0"], unique=True).rules == 2
        assert [match.key for match in client.find("lap")] == [b"object"]
        assert client.rebuild_index("lap").rules == 3

        where = str(tmp_path / "backups"), "--endpoints", node.grpc
        assert run_ringhold("backup", "create", *where).returncode == 0
        client.drop_index("lap")
        restored = run_ringhold("backup", "restore", *where, "--overwrite", "--yes")
        assert restored.returncode == 0, restored.stderr
        assert [each.key for each in client.query({"laps.0": {"$gt": 0}}, order_by="laps.0")] == [b"list", b"object"]
        with pytest.raises(DuplicateValue):
            records.set("again", {"laps": [5, 6]})


@pytest.mark.exhaustive
@pytest.mark.parametrize("release", [RELEASE_0_3, None])
def test_what_was_right_in_0_3_works_with_the_clients_and_nodes_of_both(tmp_path, release):
    (node,) = nodes = node_processes(tmp_path, 1, ["--partitions", "2"])
    node.release = release
    with running_nodes(nodes), Client([node.grpc], timeout=60) as client:
        ended = RELEASE_0_3.python("-P", values_program.__file__, node.grpc)
        assert ended.returncode == 0, ended.stderr
        if release is None:
            values_program.use_patches(client)
