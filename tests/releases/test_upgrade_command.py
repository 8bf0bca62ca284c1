"""`ringhold upgrade` on folders that format 1 has written, some of them damaged or incomplete."""

import io
import json
import shutil
import sqlite3
import sys
from contextlib import closing
from hashlib import sha256

import pytest
from releases.stopped_clusters import ENGINES, PARTITIONS, unpack_cluster
from releases.upgraded_folders import files_of, format_of, stored_records, topology_of, upgrade
from support.releases import RELEASE_0_1, RELEASE_0_1_FORMAT_1

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.node.state.datadir.directory import FORMAT, DataDirectory
from ringhold.node.state.datadir.disk_space import DiskSpace
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum, decode_message
from ringhold.node.state.storage.engine import EngineFull
from ringhold.node.state.storage.keyspace import Kind
from ringhold.node.upgrade import old_records, planning, writing
from ringhold.node.upgrade.directories import UpgradeDirectory, lock_for_exchange
from ringhold.node.upgrade.format_1 import MESSAGE_CLASSES, old_partition_of
from ringhold.node.upgrade.old_nodes import REPORTED_PREFIX
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.long

KEY = b"user/1"
GROUP = old_partition_of(KEY, PARTITIONS) + 1
ROW_KEY = keyspace.row_key(GROUP, KEY)


@pytest.fixture
def cluster(tmp_path):
    return unpack_cluster(tmp_path / "cluster", RELEASE_0_1_FORMAT_1, "sqlite")


def sql(directory, statement, *values):
    with closing(sqlite3.connect(directory / "engine" / "rows.sqlite", isolation_level=None)) as connection:
        return connection.execute(statement, values).fetchall()


def last_entry(directory, group):
    bounds = keyspace.kind_range(Kind.LOG, group)
    [(key, stored)] = sql(directory, "SELECT * FROM rows WHERE key >= ? AND key < ? ORDER BY key DESC LIMIT 1", *bounds)
    return keyspace.split_log_key(key)[1], decode_message(LogEntry, stored)


def append_entry(directory, group, commands, later_ms=0):
    """Append an entry that only this node has."""
    index, last = last_entry(directory, group)
    entry = LogEntry(term=last.term, log_time_ms=last.log_time_ms + later_ms, commands=commands)
    stored = add_checksum(entry.SerializeToString())
    sql(directory, "INSERT INTO rows VALUES (?, ?)", keyspace.log_key(group, index + 1), stored)


def set_command(request_id, value, anchor_ms=1):
    mutations = [{"set": {"key": KEY, "value": value}}]
    command = MESSAGE_CLASSES["Command"](request_id=request_id, anchor_ms=anchor_ms, mutations=mutations)
    return command.SerializeToString()


def summary_of(capsys, *arguments):
    assert upgrade("-o", "json", *arguments) == 0
    return json.loads(capsys.readouterr().out.splitlines()[-1])


def assert_refused(cluster, capsys, arguments, *words, code=1):
    """The command fails with one line that has the words, and changes nothing."""
    before = files_of(cluster.folder)
    capsys.readouterr()
    assert upgrade(*arguments) == code
    error = capsys.readouterr().err.splitlines()[-1]
    assert [word for word in words if word not in error] == [], error
    assert files_of(cluster.folder) == before


@pytest.mark.parametrize("engine", ENGINES)
def test_a_dry_run_counts_everything_and_changes_no_file(engine, tmp_path, capsys):
    """Although the engines were killed, and would recover their logs."""
    cluster = unpack_cluster(tmp_path, RELEASE_0_1_FORMAT_1, engine)
    before, records = files_of(tmp_path), cluster.notes["records"]
    summary = summary_of(capsys, "--dry-run", tmp_path)
    keys = [bytes.fromhex(key) for key in records]
    moved = [key for key in keys if partition_of(key, PARTITIONS) != old_partition_of(key, PARTITIONS)]
    assert moved
    assert (summary["action"], summary["changed"], summary["warnings"]) == ("upgrade", False, [])
    assert summary["content"] | {"unapplied_writes": 0} == {
        "partitions": PARTITIONS,
        "records": len(records),
        "index_entries": sum(len(values) for record in records.values() for values in record["indexes"].values()),
        "moved_records": len(moved),
        "unapplied_writes": 0,
    }
    assert files_of(tmp_path) == before


def test_the_upgrade_asks_for_the_name_of_the_cluster(cluster, capsys, monkeypatch):
    """Afterwards all folders have the highest level and one secret, and a second run has nothing to do."""
    for answer, words, code in (("", "add --yes", 2), ("yes\n", "not the name of the cluster", 1)):
        monkeypatch.setattr(sys, "stdin", io.StringIO(answer))
        assert_refused(cluster, capsys, [cluster.folder], "nothing was changed", words, code=code)
    monkeypatch.setattr(sys, "stdin", io.StringIO("ringhold\n"))
    assert upgrade(cluster.folder) == 0
    assert "Upgraded." in capsys.readouterr().out
    assert topology_of(cluster.directories[0], "sqlite").feature_level == FEATURE_LEVEL
    assert set(map(format_of, cluster.directories)) == {FORMAT}
    assert len({(directory / "cluster-secret").read_text() for directory in cluster.directories}) == 1
    before = files_of(cluster.folder)
    assert summary_of(capsys, cluster.folder)["action"] == "none"
    assert files_of(cluster.folder) == before


@pytest.mark.parametrize("engine", ENGINES)
def test_any_majority_has_all_acknowledged_writes(engine, tmp_path, capsys):
    """Those that only the missing leader had applied come from the logs. Those of the deposed leader never win."""
    unapplied_writes = 0
    for missing in ("node-1", "node-2", "node-3"):
        cluster = unpack_cluster(tmp_path / missing, RELEASE_0_1_FORMAT_1, engine)
        shutil.rmtree(cluster.folder / missing)
        summary = summary_of(capsys, "--yes", cluster.folder)
        assert [missing in warning for warning in summary["warnings"]] == [True]
        assert stored_records(cluster.directories, engine) == cluster.notes["records"]
        unapplied_writes += summary["content"]["unapplied_writes"]
    assert unapplied_writes


def test_a_minority_is_refused(cluster, capsys):
    """The message names the nodes that are missing."""
    words = ["could be lost", "node-1 (its directory is not given), node-3 (its", "ringhold recover"]
    assert_refused(cluster, capsys, ["--yes", cluster.folder / "node-2"], *words)


def flip_row(directory):
    sql(directory, "UPDATE rows SET value = CAST(value || x'00' AS BLOB) WHERE key = ?", ROW_KEY)


def lose_row(directory):
    sql(directory, "DELETE FROM rows WHERE key = ?", ROW_KEY)


def flip_key(directory):
    keys = (b"user/%c" % letter for letter in b"abcdefgh")
    other = next(key for key in keys if old_partition_of(key, PARTITIONS) + 1 != GROUP)
    sql(directory, "UPDATE rows SET key = ? WHERE key = ?", keyspace.row_key(GROUP, other), ROW_KEY)


@pytest.mark.parametrize("damage", [flip_row, lose_row, flip_key])
def test_one_replica_with_intact_rows_is_enough(damage, cluster, capsys):
    """That of node-1 lacks the last writes, and has others that were never committed. Without it there is none."""
    for directory in cluster.directories[1:]:
        damage(directory)
    summary = summary_of(capsys, "--yes", cluster.folder)
    assert ["that on node-1 is used" in warning for warning in summary["warnings"]] == [True, True]
    assert stored_records(cluster.directories, "sqlite") == cluster.notes["records"]
    assert upgrade("--yes", "--revert", cluster.folder) == 0
    damage(cluster.directories[0])
    assert_refused(cluster, capsys, ["--yes", cluster.folder], f"all records of partition {GROUP - 1}", "is damaged")


def delete_mark(directory):
    (directory / "mark").unlink()


def delete_engine(directory):
    shutil.rmtree(directory / "engine")


def delete_write_ahead_log(directory):
    (directory / "engine" / "rows.sqlite-wal").unlink()


def overwrite_engine(directory):
    delete_write_ahead_log(directory)
    (directory / "engine" / "rows.sqlite").write_bytes(b"no database" * 1000)


def note_damage(directory):
    (directory / "engine.damaged").write_text("a page is corrupt")


def damage_log(directory):
    index, _ = last_entry(directory, GROUP)
    sql(directory, "INSERT INTO rows VALUES (?, ?)", keyspace.log_key(GROUP, index + 1), b"damaged")


def make_gap_in_log(directory):
    index, entry = last_entry(directory, GROUP)
    stored = add_checksum(entry.SerializeToString())
    sql(directory, "INSERT INTO rows VALUES (?, ?)", keyspace.log_key(GROUP, index + 2), stored)


def make_outdated(directory):
    """node-1 knows a later position of the node than its folder has."""
    node_id = json.loads((directory / "identity.json").read_text())["identity"]["node_id"]
    reported = add_checksum(bytes(32) + b"\x7f" * 16)
    sql(
        directory.with_name("node-1"),
        "REPLACE INTO rows VALUES (?, ?)",
        REPORTED_PREFIX + node_id.encode(),
        reported,
    )


@pytest.mark.parametrize(
    "loss",
    [
        *(delete_mark, delete_engine, delete_write_ahead_log, overwrite_engine, note_damage),
        *(damage_log, make_gap_in_log, make_outdated),
    ],
)
def test_a_node_that_has_lost_writes_is_no_part_of_a_majority(loss, cluster, capsys):
    """It gets its data from the others, if these are a majority."""
    loss(cluster.folder / "node-2")
    assert_refused(cluster, capsys, ["--yes", *cluster.directories[:2]], "could be lost", "node-2 (", "node-3 (")
    summary = summary_of(capsys, "--yes", cluster.folder)
    assert ["node-2 is not used" in warning for warning in summary["warnings"]] == [True]
    assert stored_records(cluster.directories, "sqlite") == cluster.notes["records"]


def value_after_upgrade(cluster):
    assert upgrade("--yes", cluster.folder) == 0
    return stored_records(cluster.directories, "sqlite")[KEY.hex()]["value"]


def newest_directory(cluster, group):
    return max(cluster.directories[1:], key=lambda directory: last_entry(directory, group)[0])


def test_repeated_and_expired_commands_of_a_log_have_no_effect(cluster):
    """A command is repeated if its outcome is stored, or if an earlier unapplied entry has it."""
    directory = newest_directory(cluster, GROUP)
    [(stored, _), *_] = sql(directory, "SELECT * FROM rows WHERE key >= ?", keyspace.prefix(Kind.DEDUPE, GROUP))
    resolve = MESSAGE_CLASSES["Command"](request_id=b"resolved", anchor_ms=1, resolve=True).SerializeToString()
    append_entry(directory, GROUP, [set_command(b"a", b"first"), set_command(b"b", b"last"), resolve])
    repeated = [set_command(request_id, b"repeated") for request_id in (b"a", stored[13:], b"resolved")]
    append_entry(directory, GROUP, repeated)
    append_entry(directory, GROUP, [set_command(b"c", b"expired")], later_ms=old_records.WINDOW_MS + 1)
    assert value_after_upgrade(cluster) == sha256(b"last").hexdigest()


@pytest.mark.parametrize(("later_ms", "value"), [(0, b"filling"), (10**6, b"later")])
def test_a_command_needs_room_for_its_outcome(later_ms, value, cluster, monkeypatch):
    """A full table has room again when its outcomes have expired."""
    directory = newest_directory(cluster, GROUP)
    monkeypatch.setattr(old_records, "OUTCOMES_MAX", 1_000)
    append_entry(directory, GROUP, [set_command(b"%d" % number, b"filling") for number in range(1_000)])
    append_entry(directory, GROUP, [set_command(b"a", b"later", anchor_ms=10**7)], later_ms)
    assert value_after_upgrade(cluster) == sha256(value).hexdigest()


def test_a_change_of_the_topology_in_a_log_takes_effect(cluster):
    """Here it removes node-1, whose folder then gets a new node, and leaves one replica of each partition."""
    directory = newest_directory(cluster, 0)
    old = json.loads(sql(directory, "SELECT value FROM rows WHERE key = ?", keyspace.node_key("topology"))[0][0][9:])
    nodes = {node["name"]: node for node in old["nodes"]}
    change = {
        "version": 1,
        "epoch": old["epoch"],
        "replication_factor": 1,
        "nodes": [nodes["node-1"] | {"state": "REMOVED"}, nodes["node-3"] | {"state": "JOINING"}],
        "targets": [[number, [nodes[f"node-{2 + number % 2}"]["id"]]] for number in range(PARTITIONS)],
        "system_voters": [nodes["node-2"]["id"]],
        "moving": [[1, [nodes["node-2"]["id"], nodes["node-3"]["id"]]]],
    }
    append_entry(directory, 0, [json.dumps(change).encode()])
    assert upgrade("--yes", cluster.folder) == 0
    topology = topology_of(directory, "sqlite")
    assert (topology.replication_factor, topology.is_settled, len(topology.nodes)) == (1, True, 2)
    assert stored_records(cluster.directories[1:], "sqlite") == cluster.notes["records"]
    with closing(DataDirectory(cluster.directories[0])) as removed:
        assert removed.identity().left


def test_a_record_above_the_default_limits_is_kept(cluster, capsys):
    """A warning names the setting that it needs."""
    append_entry(newest_directory(cluster, GROUP), GROUP, [set_command(b"a", bytes(2_000_000))])
    [warning] = summary_of(capsys, "--dry-run", cluster.folder)["warnings"]
    assert "limits.value_bytes_max of at least 2000000" in warning
    assert value_after_upgrade(cluster) == sha256(bytes(2_000_000)).hexdigest()


def test_copies_that_have_diverged_are_refused(cluster, capsys):
    """node-1 has applied an entry that the newest log contradicts."""
    directory, key = cluster.directories[0], keyspace.state_key(GROUP)
    state = decode_message(GroupState, sql(directory, "SELECT value FROM rows WHERE key = ?", key)[0][0])
    state.applied_term = 0
    sql(directory, "REPLACE INTO rows VALUES (?, ?)", key, add_checksum(state.SerializeToString()))
    assert_refused(cluster, capsys, ["--yes", cluster.folder], "have committed different writes")


def test_directories_that_do_not_belong_together_are_refused(cluster, tmp_path, capsys):
    """Each message names the directory."""
    first, *others = cluster.directories
    foreign = unpack_cluster(tmp_path / "foreign", RELEASE_0_1_FORMAT_1, "rocksdb").directories[0]
    current = unpack_cluster(tmp_path / "current", RELEASE_0_1, "sqlite").directories[0]
    copy = shutil.copytree(first, tmp_path / "copy")
    damaged = shutil.copytree(first, tmp_path / "damaged")
    (damaged / "identity.json").write_text((first / "identity.json").read_text().replace("node-1", "node-9"))
    for path, words in {
        foreign: "give the directories of one cluster",
        current: "a later one",
        copy: "copies of one node",
        damaged: "its checksum is wrong",
        first / "engine": "is not a data directory",
        first / "mark": "Not a directory",
        tmp_path / "absent": "No such file",
    }.items():
        assert_refused(cluster, capsys, ["--yes", first, *others, path], str(path), words)
    assert_refused(cluster, capsys, ["--yes", cluster.folder, first], "given twice")
    assert_refused(cluster, capsys, ["--revert", "--delete-old", first], "only one of", code=2)
    assert_refused(cluster, capsys, ["--yes", "--delete-old", first], "is not upgraded")
    with closing(DataDirectory(first)):
        assert_refused(cluster, capsys, ["--yes", cluster.folder], "is in use by process", "stop all nodes")


def test_directories_of_two_upgrades_do_not_mix(cluster, tmp_path, capsys):
    """Their clusters have different ids. A directory that was left out can't be added later."""
    other = shutil.copytree(cluster.folder, tmp_path / "other")
    assert upgrade("--yes", other) == 0
    assert upgrade("--yes", *cluster.directories[:2]) == 0
    assert_refused(cluster, capsys, ["--yes", cluster.directories[0], other / "node-2"], "different upgrades")
    assert_refused(cluster, capsys, ["--yes", cluster.folder], "node-3 has format 1", "--revert")


def test_an_interrupted_upgrade_needs_all_its_directories(cluster, capsys):
    """Otherwise the others would be upgraded again, to another cluster."""
    folders = [UpgradeDirectory(directory) for directory in cluster.directories]
    lock_for_exchange(folders, [folder.identity for folder in folders], "new")
    assert_refused(cluster, capsys, ["--yes", *cluster.directories[:2]], "includes node-3")


def test_there_is_no_revert_after_the_old_data_is_deleted(cluster, capsys):
    """Other files in a directory are never touched."""
    own = cluster.directories[0] / "ringhold.toml"
    own.write_text("kept")
    for arguments in ([], ["--revert"], [], ["--delete-old"]):
        assert upgrade("--yes", *arguments, cluster.folder) == 0
    assert_refused(cluster, capsys, ["--yes", "--revert", cluster.folder], "no old data")
    assert own.read_text() == "kept"


def test_free_space_is_checked_first(cluster, capsys, monkeypatch):
    """The needs of directories on one device add up."""
    monkeypatch.setattr(planning, "read_disk_space", lambda _: DiskSpace(2 * planning.ENGINE_BYTES_MIN, 10**8))
    assert_refused(cluster, capsys, ["--yes", cluster.folder], "has 64 MiB free, but the upgrade needs")


def test_a_failed_write_leaves_nothing_behind(cluster, capsys, monkeypatch):
    """A device that has become full has its space again."""

    def fail(_):
        raise EngineFull("the device is full")

    monkeypatch.setattr(writing.EngineWriter, "write", fail)
    assert_refused(cluster, capsys, ["--yes", cluster.folder], "the device is full")


@pytest.mark.parametrize("kind", [Kind.ROW, Kind.INDEX, Kind.STATE])
def test_the_new_files_are_verified(kind, cluster, capsys, monkeypatch):
    """If the engine loses a row, the old files stay in their places."""
    write = writing.EngineWriter.write

    def lose_one(writer):
        writer.batch.changes.pop(max((key for key in writer.batch.changes if key[0] == kind), default=None), None)
        write(writer)

    monkeypatch.setattr(writing.EngineWriter, "write", lose_one)
    assert_refused(cluster, capsys, ["--yes", cluster.folder], "differ from what was written")
    assert set(map(format_of, cluster.directories)) == {1}
