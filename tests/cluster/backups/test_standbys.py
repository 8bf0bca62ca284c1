"""Tickets, plans of promotions, slots, quotas, and what the readers of a standby see, with real nodes."""

import asyncio
import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from pathlib import Path
from threading import Event

import pytest
from support import standby_pair
from support.backups import TTL_S, assert_same_records
from support.nodes import metrics_of, wait_until
from support.releases import RELEASE_0_3
from support.standby_pair import KEY, Pair, apply_half, moment
from support.stopped_nodes import change

from ringhold import (
    Client,
    Conflict,
    ReadOnly,
    RevokeToken,
    RingholdError,
    Set,
)
from ringhold.api import backup
from ringhold.api.backup import creating
from ringhold.api.backup.contents import ArchivedIndex
from ringhold.api.backup.continuous import following, promotion_plans, standby_snapshots
from ringhold.api.backup.continuous.tickets import FreezeTicket
from ringhold.api.backup.restored_quotas import present_quotas
from ringhold.api.bulk import export_file
from ringhold.api.proto.ringhold.v1.backups_pb2 import BackupRecord
from ringhold.node.control.quorum_recovery.application import apply_plan
from ringhold.node.control.quorum_recovery.inspection import inspect_node, open_stopped_node
from ringhold.node.control.quorum_recovery.planning import plan_recovery
from ringhold.node.state.storage import keyspace

pytestmark = pytest.mark.long

pair, admins = standby_pair.pair, standby_pair.admins


def copy_of(pair):
    """As a bucket that is replicated to another region."""
    folder = shutil.copytree(pair.folder, pair.folder.with_name("replica"), dirs_exist_ok=True)
    return backup.BackupDestination(folder, KEY)


@pytest.mark.exhaustive
def test_descending_indexes_reach_a_standby_and_constrain_a_restore(pair):
    pair.source.batch([Set(f"seat/{row}/x", json.dumps({"row": row})) for row in range(3)])
    for name, fields in {"rows": ["-row"], "seats": ["row", "-place"]}.items():
        pair.source.create_index(name, prefix="seat/", fields=fields, unique=True)
    pair.copy()
    assert [each.decoded_index_value for each in pair.target.find("rows")] == [2, 1, 0]
    pair.source.rebuild_index("rows", fields=["row"], unique=False)
    pair.copy()
    assert [each.decoded_index_value for each in pair.target.find("rows")] == [0, 1, 2]

    options = backup.RestoreOptions(at="latest", prefix=b"seat/1/", to_prefix=b"seat/copy/")
    with pytest.raises(backup.RestoreRefused, match="seats"):
        backup.run_restore(pair.source, backup.plan_restore(pair.source, pair.destination, options))
    assert pair.source.count(prefix="seat/") == 3


def test_a_ticket_gets_all_writes_or_changes_nothing(pair, monkeypatch):
    """The files of a copy come late and out of order. A ticket ends with its freeze, also if no point shows that."""
    calls = pair.target.admin.backups
    monkeypatch.setattr(following, "now_ms", lambda: creating.now_ms() + 30_000)  # all points seem to be new
    pair.copy()
    stale = pair.freeze().ticket
    replica = copy_of(pair)
    backup.unfreeze_cluster(pair.source, pair.events)
    assert "has begun already" in pair.notes[-1]
    assert "Use no earlier ticket" in pair.notes[-1]
    pair.source.set("last", "write")
    with_write = pair.point()
    ticket, mode = pair.freeze().ticket, calls.mode()

    def refused(error, text, destination=replica, **options):
        with pytest.raises(error, match=text):
            backup.promote_standby(pair.target, destination, **{"ticket": ticket, "wait_s": 0} | options)
        assert calls.mode() == mode

    refused(backup.BackupNotFound, "lacks the ticket's restore point.*longer --wait")
    of_copied_disks = FreezeTicket.parse(stale)._replace(created_ms=FreezeTicket.parse(ticket).created_ms)
    refused(backup.BackupNotFound, "lacks the ticket's restore point", ticket=str(of_copied_disks))
    refused(backup.BackupNotFound, "none shows that the source is still frozen.*--wait above the lag", ticket=stale)
    refused(backup.InvalidBackupOptions, "omit --at and --as-is", None)
    refused(backup.RestoreRefused, "was unfrozen", pair.destination, ticket=stale)
    refused(backup.InvalidBackupOptions, "omit --at", at=moment(with_write))
    for wrong in ("", ticket[:-1], ticket.replace("-3-", "-1-", 1)):
        refused(backup.InvalidBackupOptions, "takes what", ticket=wrong)
    copy_of(pair)
    Path(str(replica), pair.changes_of(with_write).relative_to(pair.folder)).unlink()
    with monkeypatch.context() as patch:
        patch.setattr(promotion_plans, "now_ms", lambda: 0)
        refused(backup.BackupDamaged, "is missing")
        (warning,) = backup.plan_promotion(pair.target, pair.destination, ticket=ticket).warnings
        assert "clock of this machine is behind" in warning

    def progress(title, *_):
        if title.startswith("waiting"):
            pair.point()
            later = pair.point()
            copy_of(pair)
            Path(str(replica), later.name).write_bytes(b"half")

    events = backup.BackupEvents(note=pair.notes.append, progress=progress)
    assert backup.promote_standby(pair.target, replica, events, ticket=ticket).was_frozen
    assert not any("--ticket" in each or "this machine is" in each for each in pair.notes)
    pair.assert_equal()


@pytest.mark.exhaustive
def test_a_plan_names_missing_users_and_tokens_that_come_back(pair, admins):
    """Whether or not the standby has seen the revocation. --no-users counts only for its own run."""
    old, new = admins
    forth = Pair(pair.folder, pair.nodes, old, new)
    old.admin.create_user("importer")
    (token,) = [each.id for each in old.admin.list_access().tokens if each.user == "importer"]
    good = forth.point()
    forth.apply(with_users=False)
    without_ticket, without_users = backup.plan_promotion(new, forth.destination).warnings
    assert "--ticket" in without_ticket
    assert "--no-users" in without_users
    forth.apply()
    assert token in {each.id for each in new.admin.list_access().tokens}
    old.admin.change_access(RevokeToken(token))
    for advance in (forth.point, forth.apply):
        advance()
        mode = new.admin.backups.mode()
        plan = backup.plan_promotion(new, forth.destination, at=moment(good))
        assert (plan.point_ms, plan.was_frozen, plan.revived_tokens) == (good.created_ms, False, {token: "importer"})
        assert backup.plan_promotion(new, forth.destination).revived_tokens == {}
        assert new.admin.backups.mode() == mode
    with pytest.raises(backup.PromotionIncomplete, match=f"ringhold token revoke {token}"):
        backup.promote_standby(new, forth.destination, at=moment(good))


def test_readers_of_a_standby_see_neither_earlier_states_nor_false_expiries(pair):
    source, target = pair.source, pair.target
    pair.copy()
    with target.watch(prefix="job/", with_present=True) as watch:
        for value in ("1", None, "2", "3"):
            source.set("job/1", value) if value else source.delete("job/1")
            pair.point()
            pair.apply()
        seen = [next(watch).record.value]
        source.set("job/1", "4", ttl=TTL_S)
        pair.copy()
        while seen[-1] != b"4":
            seen.append(next(watch).record.value)
        assert seen == [b"3", b"4"]

        version = target.get("job/1").version
        nearly_over = BackupRecord(key=b"job/1", value=b"4", version=version, create_version=1, ttl_ms=1)
        target.admin.backups.restore([nearly_over], True, standby_step=target.admin.backups.mode().step)
        pair.point()
        pair.apply()
        assert target.get_many(["job/1", "empty"], atomic=True)[0].ttl_s == 0.001
        source.set("job/1", "5", ttl=TTL_S)
        pair.copy()
        assert next(watch).record.value == b"5"


@pytest.mark.exhaustive
def test_a_watch_reports_each_copy_once_among_many_present_ones(pair, monkeypatch):
    """A point arrives between two pages, after the watch has looked ahead."""
    monkeypatch.setattr("ringhold.api.client._blocking.watch.UNPLACED_COPIES_MAX", 1)
    keys = [b"job/%04d" % number for number in range(2500)]

    def write(value, some):
        pair.source.batch([Set(key, value) for key in some])
        pair.point()
        pair.apply()

    for first in range(0, len(keys), 500):
        write("0", keys[first : first + 500])
    with pair.target.watch(prefix="job/", with_present=True) as watch:
        write("1", keys[::100])
        seen = [next(watch).record for _ in range(1100)]
        write("2", keys[::100])
        seen += [next(watch).record for _ in keys[1100:]]
        write("3", keys[::100])
        while sum(each.value == b"3" for each in seen) < len(keys[::100]):
            seen.append(next(watch).record)
    assert {b"".join(each.value for each in seen if each.key == key) for key in keys[::100]} == {b"123", b"23"}


@pytest.mark.exhaustive
def test_exports_and_backups_of_a_standby_have_whole_transactions(pair, monkeypatch):
    """They refuse half of a point, and get their turn in a standby that is never idle."""
    source, target, stop = pair.source, pair.target, Event()
    other = backup.BackupDestination(pair.folder.with_name("other"))

    def write():
        count = source.increment("counter")
        source.transact().then(*[Set(f"part/{number}", f"round {count}") for number in range(16)]).commit()
        pair.point()

    def keep_writing():
        while not stop.is_set():
            write()

    def exported():
        export_file(target, file := BytesIO(), consistent=True, prefix="part/")
        return [json.loads(line)["value"] for line in file.getvalue().splitlines() if b"part/" in line]

    pair.restart_archiver(every_s=0.1)
    pair.copy()
    write()
    apply_half(pair, monkeypatch)
    with monkeypatch.context() as patch:
        patch.setattr(standby_snapshots, "WAIT_S_MAX", 0)
        with pytest.raises(Conflict, match="a partly applied restore point"):
            exported()
        with pytest.raises(backup.RestoreUnfinished, match="a partly applied restore point"):
            backup.create_backup(target, other)
        assert backup.create_backup(target, other, backup.BackupOptions(during_restore=True)).records
    with ThreadPoolExecutor(2) as threads:
        running = [
            threads.submit(keep_writing),
            threads.submit(backup.keep_standby, target, pair.destination, stop=stop),
        ]
        try:
            rounds = set()
            while len(rounds) < 4 and not any(each.done() for each in running):
                values = exported()
                assert values == values[:1] * 16
                rounds.add(values[0])
        finally:
            stop.set()
    assert [each.result() for each in running] == [None, None]


@pytest.mark.exhaustive
def test_a_standby_waits_for_a_slow_export_but_not_for_a_dead_one(pair, monkeypatch):
    calls = pair.target.admin.backups
    pair.copy()
    monkeypatch.setattr(standby_snapshots, "PAUSE_LEASE_MS", 1_000)
    monkeypatch.setattr(standby_snapshots, "RENEWAL_S", 0.05)

    def wait_for_end():
        wait_until(lambda: not calls.state().is_whole_point_awaited, "the pause has ended")

    standby_snapshots.begin_between_points(pair.target, pair.notes.append)  # as if it was killed then
    wait_for_end()
    with standby_snapshots.renewing_pause(pair.target):
        wait_until(lambda: calls.state().is_whole_point_awaited, "the pause is renewed")
    assert not calls.state().is_whole_point_awaited


def test_each_destination_has_a_slot_that_is_stopped_without_it(pair):
    source = pair.source
    other = Pair(pair.folder.with_name("other"), pair.nodes, source, pair.target)
    other.restart_archiver(slot="offsite")
    points = [pair.point()]
    source.set("large", "x" * 5000)
    points.append(other.point())
    first, second = source.admin.status().continuous_backup.slots
    assert (first.name, first.last_point_ms, first.bytes // 1000) == (str(pair.folder), points[0].created_ms, 5)
    assert (second.name, second.last_point_ms, second.bytes) == ("offsite", points[1].created_ms, 0)
    metric = metrics_of(pair.nodes[0]).partition("\nringhold_last_point_timestamp_seconds ")[2]
    assert float(metric.split()[0]) == first.last_point_ms / 1000
    shutil.rmtree(pair.folder)
    backup.stop_following(source, pair.destination)
    with pytest.raises(backup.BackupNotFound, match="--slot takes offsite"):
        backup.stop_following(source, slot="mistyped")
    backup.stop_following(source, slot="offsite")
    assert source.admin.status().continuous_backup is None
    for point in points:
        with pytest.raises(Conflict, match="no longer keeps"):
            source.admin.backups.read_journal(point.journal, 0, 0)


@pytest.mark.exhaustive
def test_a_shared_slot_gets_a_warning_and_a_stopped_one_no_freeze(pair):
    other = Pair(pair.folder.with_name("other"), pair.nodes, pair.source, pair.target)
    for each in (pair, pair, other):
        each.restart_archiver(slot="offsite")
        each.point()
        assert any("another --slot" in note for note in each.notes) == (each is other)
    with pytest.raises(backup.BackupNotFound, match="has no slot for"):
        backup.freeze_cluster(pair.source, pair.destination, wait_s=0)
    backup.stop_following(pair.source, slot="offsite", events=backup.BackupEvents(note=other.notes.append))
    assert "gets its slot back" in other.notes[-1]
    with pytest.raises(backup.BackupNotFound, match="has no slot for"):
        backup.freeze_cluster(pair.source, other.destination, wait_s=0)
    assert pair.source.set("still", "writable")


def test_quotas_move_forth_and_back(pair):
    """The standby's own stay. One that the new cluster has removed is gone in the old one too."""
    old, new = pair.source, pair.target
    for prefix in "abc":
        old.admin.set_quota(prefix, 100)
    new.admin.set_quota("c", 7)
    pair.copy()
    pair.freeze()
    old.admin.set_quota("a", 200)
    pair.switch()
    assert present_quotas(new) == {b"a": 200, b"b": 100, b"c": 7}
    assert any("keeps its own quotas" in each for each in pair.notes)
    new.admin.remove_quota("b")
    back = Pair(pair.folder.with_name("back"), pair.nodes, new, old)
    back.point()
    back.apply(overwrite=True)
    back.switch()
    assert present_quotas(old) == {b"a": 200, b"c": 7}


@pytest.mark.exhaustive
def test_a_restore_has_the_quotas_and_survives_indexes_that_had_failed(pair, monkeypatch):
    """A unique one, and one whose name an explicit entry has taken, which only a race brings about."""
    source = pair.source
    source.batch([Set(f"twin/{number}", '{"name": "a"}') for number in range(2)])
    with pytest.raises(RingholdError, match="by_name"):
        source.create_index("by_name", prefix="twin/", fields=["name"], unique=True)
    source.admin.set_quota("user/", 1)
    indexes_at = creating.indexes_at
    monkeypatch.setattr(creating, "indexes_at", lambda at: (*indexes_at(at), ArchivedIndex("tag", b"user/", ("id",))))
    backup.create_backup(source, pair.destination)
    assert backup.run_restore(pair.target, backup.plan_restore(pair.target, pair.destination), pair.events).is_complete
    assert sum("as in the original" in each for each in pair.notes) == 2
    assert_same_records(list(source.scan()), pair.target)
    assert present_quotas(pair.target) == {b"user/": 1}


@pytest.mark.exhaustive
def test_a_standby_stays_one_without_its_system_group_and_a_partition(pair):
    """It still knows its source, and that a lagging copy would undo records."""
    node = pair.nodes[1]
    pair.copy()
    lagging = copy_of(pair)
    pair.source.delete("empty")
    pair.copy()
    node.terminate()
    for group in (0, 1):
        change(node.data_dir, "rocksdb", keyspace.replica_key(group), b"damaged")
    with open_stopped_node(node.data_dir) as stopped:
        asyncio.run(apply_plan(stopped, plan_recovery([inspect_node(stopped)], "recovered", restart_empty=True)))
    node.start()
    node.wait_until_ready()
    with Client(node.grpc, timeout=60) as pair.target:
        assert all(
            isinstance(each, ReadOnly)
            for each in pair.target.batch([Set(str(key), "") for key in range(60)], raise_on_error=False)
        )
        assert "STANDBY_INCOMPLETE" in [each.reason for each in pair.target.admin.status().problems]
        with pytest.raises(Conflict, match="a partly applied restore point"):
            export_file(pair.target, BytesIO(), consistent=True)
        with pytest.raises(backup.RestoreRefused, match="later than the last restore point"):
            backup.keep_standby(pair.target, lagging)
        pair.copy()
        assert backup.promote_standby(pair.target, pair.destination).problems == ()
        assert pair.target.set("k", "v")


@pytest.mark.exhaustive
def test_going_back_keeps_the_quotas_that_version_0_3_has_not_moved(pair):
    old, new = pair.source, pair.target
    pair.destination = backup.BackupDestination(pair.folder)
    pair.restart_archiver()
    pair.copy()
    old.admin.set_quota("a", 1)
    pair.freeze()
    arguments = ("backup", "promote", str(pair.folder), "--endpoints", pair.nodes[1].grpc)
    assert RELEASE_0_3.python("-P", "-m", "ringhold", *arguments).returncode == 0
    back = Pair(pair.folder.with_name("back"), pair.nodes, new, old)
    back.point()
    back.apply(overwrite=True)
    back.switch()
    assert (present_quotas(old), present_quotas(new)) == ({b"a": 1}, {})
    assert any("keeps its own quotas" in each for each in back.notes)
