"""`backup follow`, `restore --at`, standbys and moves, with real nodes and without faults. See test_point_proofs.py."""

import json
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from threading import Event

import pytest
from support import standby_pair
from support.backups import TTL_S, assert_same_records, entries_in_hex, fill, flip_bit
from support.command_line import runner_for
from support.nodes import metrics_of, wait_until
from support.releases import backup_command_of_0_2
from support.standby_pair import KEY, Pair, apply_half, moment, one_node
from support.transcripts import check_commands, check_transcript

from ringhold import AccessDenied, Client, DeleteUser, DuplicateValue, PartlyPatched, ReadOnly, RingholdError, Set, User
from ringhold.api import backup
from ringhold.api.backup import creating
from ringhold.api.backup.continuous import (
    following,
    promoting,
    promotion_plans,
    standby,
)
from ringhold.api.backup.continuous.modes import next_mode
from ringhold.api.backup.continuous.moments import LATEST_MS, time_text
from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.v1.backups_pb2 import BackupRecord, ClusterMode
from ringhold.core.wire.restore_positions import RestorePosition, position_key

pytestmark = pytest.mark.long

PAGES = Path(__file__).resolve().parents[3] / "docs" / "operate"
FIXTURE = Path(__file__).resolve().parents[2] / "releases" / "fixtures" / "points-format-1"

pair, admins = standby_pair.pair, standby_pair.admins


def change_in_every_way(client):
    client.touch("user/000001", 5 * TTL_S)
    client.touch("user/000004", None)
    client.set("user/000005", client.get("user/000005").value, indexes={"tag": "other"})
    client.patch("user/000008", {"age": 99})
    client.delete_range(start="user/000020", end="user/000025")
    client.increment("counter")
    client.transact().then(*[Set(f"part/{number}", "x") for number in range(8)]).commit()
    client.set("user/000030", "{}", ttl=0.01)
    wait_until(lambda: not client.exists("user/000030"), "the record has expired")


def set_names(client, names):
    client.transact().then(
        *[Set(f"name/{number}", json.dumps({"name": name})) for number, name in enumerate(names)]
    ).commit()


def test_each_point_is_restored(pair):
    """Also from a scheduled backup between two points, after a new archiver, and after a restore into the source."""
    source = pair.source
    states = [(pair.point(), list(source.scan()))]
    change_in_every_way(source)
    states.append((pair.point(), list(source.scan())))
    source.set("before", "the backup")
    scheduled = backup.create_backup(source, pair.destination)
    source.delete("before")
    pair.restart_archiver()
    states.append((pair.point(), list(source.scan())))
    undo = backup.RestoreOptions(at=moment(states[0][0]), prefix="user/", overwrite=True)
    backup.run_restore(source, backup.plan_restore(source, pair.destination, undo))
    states.append((pair.point(), list(source.scan())))
    for number, (point, records) in enumerate(states):
        counts = backup.run_restore(pair.target, pair.plan(point))
        assert counts.manifest.id == (point.base if number < 2 else scheduled.id)
        assert_same_records(records, pair.target, with_versions=number == 0)
    assert backup.verify_points(pair.destination).points == 2
    assert source.admin.status().continuous_backup.last_point_ms == states[-1][0].created_ms

    pruned = backup.prunable_backups(pair.destination)
    assert backup.prunable_series(pair.destination, pruned) == []
    assert backup.prunable_series(pair.destination, abandoned_after=timedelta()) == []
    series = backup.prunable_series(pair.destination, pruned, abandoned_after=timedelta())
    backup.remove_backups(pair.destination, pruned)
    backup.remove_series(pair.destination, series)
    assert [(each.points, each.problem) for each in backup.list_series(pair.destination)] == [(2, "")]
    assert pair.plan(states[2][0]).records == len(states[2][1])
    with pytest.raises(
        backup.BackupNotFound, match=f"no state as early.*earliest is {time_text(scheduled.created_ms)}"
    ):
        pair.plan(states[1][0])


def test_a_standby_follows_and_is_promoted(pair):
    """With swapped unique values and changed indexes. No other write gets in, and no late batch after the promotion."""
    source, target = pair.source, pair.target
    source.create_index("by_name", prefix="name/", fields=["name"], unique=True)
    set_names(source, "abcde")
    pair.copy()
    change_in_every_way(source)
    set_names(source, "bcaef")
    source.drop_index("by_age", wait=True)
    source.create_index("by_age", prefix="user/", fields=["id"])
    point = pair.copy()
    for write in (
        lambda: target.set("k", "v"),
        lambda: target.touch("empty", 1),
        lambda: target.patch("user/000001", {"age": 1}),
        lambda: target.delete_range(prefix="user/"),
        lambda: target.delete_matches("tag", "a"),
        lambda: set_names(target, "vwxyz"),
    ):
        with pytest.raises(ReadOnly):
            write()
    assert all(isinstance(each, ReadOnly) for each in target.batch([Set("k", "v")] * 200, raise_on_error=False))
    assert None not in target.get_many([f"part/{number}" for number in range(8)], atomic=True)
    status = target.admin.status()
    assert (status.health, status.continuous_backup.standby_point_ms) == ("HEALTHY", point.created_ms)
    assert "\nringhold_read_only_partitions 8" in metrics_of(pair.nodes[1])
    assert backup.create_backup(target, backup.BackupDestination(pair.folder / "other")).records == source.count()
    step = target.admin.backups.mode().step

    source.set("last", "")
    point = pair.point()
    promotion = backup.promote_standby(target, pair.destination)
    assert promotion == backup.Promotion(point_ms=point.created_ms, was_frozen=False, problems=())
    with pytest.raises(ReadOnly):
        target.admin.backups.restore([BackupRecord(key=b"last")], standby_step=step)
    with pytest.raises(backup.WrongMode, match="was promoted"):
        pair.apply(overwrite=True)
    pair.assert_equal()
    assert target.set("last", "") > max(source.set("last", "") for _ in range(3))
    with pytest.raises(DuplicateValue):
        target.set("name/9", '{"name": "a"}')


def test_bad_files_are_named_before_anything_changes(pair):
    """Damaged, missing and foreign ones. A standby gets past them with the next backup."""
    pair.copy()
    before = list(pair.target.scan())
    points = []
    for number in range(3):
        pair.source.delete(f"user/00000{number}")
        points.append(pair.point())
    changes = pair.changes_of(points[1])
    for path in (changes, pair.folder / points[1].name):
        content = path.read_bytes()
        for harm in (flip_bit, Path.unlink, lambda path: shutil.copy(pair.changes_of(points[0]), path)):
            harm(path)
            for attempt in (
                pair.apply,
                lambda: backup.promote_standby(pair.target, pair.destination),
                lambda: backup.verify_points(pair.destination),
                lambda: backup.plan_restore(pair.source, pair.destination, backup.RestoreOptions(at="latest")),
            ):
                with pytest.raises(backup.BackupDamaged, match=f"{path.name}|point 000002 of"):
                    attempt()
            path.write_bytes(content)
    (pair.folder / points[1].name).unlink()
    assert "point 000002" in backup.list_series(pair.destination)[0].problem
    with pytest.raises(backup.BackupDamaged, match=f"point 000002 .* --at {time_text(points[0].created_ms)}"):
        backup.plan_restore(pair.source, pair.destination, backup.RestoreOptions(at=moment(points[1])))
    assert_same_records(before, pair.target)
    backup.create_backup(pair.source, pair.destination)
    pair.copy()


@pytest.mark.exhaustive
def test_an_archiver_that_is_too_late_reports_the_gap(pair):
    """It makes an increment, with which the standby compares its records. A second archiver takes over."""
    first = pair.copy()
    replaced = pair.archiver
    pair.restart_archiver(lag_s_max=1)
    change_in_every_way(pair.source)
    pair.point()
    with pytest.raises(backup.FollowerSuperseded):
        replaced.store_point()
    pair.source.delete("empty")

    def is_lost():
        try:
            pair.source.admin.backups.read_journal(first.journal, 0, 0)
        except RingholdError as error:
            return error.reason == "JOURNAL_LOST"

    wait_until(is_lost, "the lease is over")
    pair.restart_archiver()
    point = pair.copy()
    assert pair.destination.backup(point.base).manifest().parent == first.base
    assert any("there is a gap" in each for each in pair.notes)


@pytest.mark.exhaustive
def test_a_point_that_takes_longer_than_the_lease_leaves_no_gap(pair, monkeypatch):
    """As the first one after a backup of hours. What is written meanwhile is in the next point."""
    first = pair.copy()
    change_in_every_way(pair.source)
    read = following.Archiver._read

    def log_time_ms():
        return pair.source.admin.topology().partitions[0].log_time_ms

    def read_slowly(*arguments):
        pair.source.set("meanwhile", "x")
        wait_until(lambda: log_time_ms() > late_ms, "a lease has passed, and a sweep after it")
        return read(*arguments)

    late_ms = log_time_ms() + 5_000
    pair.restart_archiver(lag_s_max=3)
    with monkeypatch.context() as patch:
        patch.setattr(following.Archiver, "_read", read_slowly)
        pair.point()
    assert pair.copy().journal == first.journal


@pytest.mark.exhaustive
def test_a_promotion_ends_at_a_whole_point(pair, monkeypatch):
    """After an interruption it needs the destination. It can go back to before a mistake."""
    good = pair.copy()
    before = list(pair.source.scan())
    change_in_every_way(pair.source)
    pair.point()
    apply_half(pair, monkeypatch)
    with pytest.raises(backup.RestoreRefused, match="a partly applied restore point"):
        backup.promote_standby(pair.target, None)
    assert backup.promote_standby(pair.target, pair.destination, at=moment(good)).point_ms == good.created_ms
    assert_same_records(before, pair.target)


def test_users_follow_the_source(pair, monkeypatch, capsysbinary):
    """A deleted user loses the standby too, whose own administrator stays."""
    old, new = pair.nodes

    def create_admin(node, name, *flags):
        run = runner_for([node.grpc], monkeypatch, capsysbinary)
        return run("user", "create", name, "--role", "admin", "-o", "plain", *flags).out.decode().strip()

    token = create_admin(old, "root")
    token_file = pair.folder.with_name("root.token")
    token_file.write_text(token)
    leaver = create_admin(old, "leaver", "--token-file", str(token_file))
    with Client(old.grpc, token=token, timeout=60) as pair.source:
        pair.restart_archiver()
        pair.point()
        with pytest.raises(backup.RestoreRefused, match="lock you out"):
            pair.apply()
        with (
            Client(new.grpc, token=create_admin(new, "rescue")) as pair.target,
            Client(new.grpc, token=leaver) as other,
        ):
            pair.apply()
            assert other.exists("empty")
            pair.source.admin.change_access(DeleteUser("leaver"))
            pair.point()
            assert backup.promote_standby(pair.target, pair.destination).problems == ()
            assert [each.name for each in pair.target.admin.list_access().users] == ["rescue", "root"]
            with pytest.raises(AccessDenied):
                other.exists("empty")


def test_mistakes_change_nothing(pair):
    """A standby in the wrong cluster, a time without a zone, and a freeze without an archiver."""
    source, destination = pair.source, pair.destination
    with pytest.raises(backup.BackupNotFound, match="not followed"):
        backup.freeze_cluster(source, destination)
    pair.point()
    with pytest.raises(backup.RestoreRefused, match="is the source"):
        backup.keep_standby(source, destination, backup.RestoreOptions(overwrite=True))
    with pytest.raises(backup.WrongMode, match="not a standby"):
        backup.promote_standby(source, destination)
    with pytest.raises(backup.InvalidBackupOptions, match="with a zone"):
        backup.plan_restore(source, destination, backup.RestoreOptions(at=datetime.now(UTC).replace(tzinfo=None)))
    with pytest.raises(backup.InvalidBackupOptions, match="in the future"):
        backup.plan_restore(source, destination, backup.RestoreOptions(at=datetime.now(UTC) + timedelta(hours=1)))
    pair.target.set("own", "")
    with pytest.raises(backup.RestoreRefused, match="not empty"):
        pair.apply()
    assert pair.target.delete("own")
    with pytest.raises(backup.BackupError, match=r"has not stored the last restore point.*unfreeze"):
        backup.freeze_cluster(source, destination, wait_s=0.1)
    assert [each.reason for each in source.admin.status().problems] == ["FROZEN"]
    backup.unfreeze_cluster(source)
    assert source.delete("empty")


def test_a_promotion_is_never_undone(pair):
    """Not even if the promoted cluster is frozen, and its former source has begun another journal."""
    pair.copy()
    backup.promote_standby(pair.target, pair.destination)
    backup.stop_following(pair.source, pair.destination)
    pair.point()
    calls = pair.target.admin.backups
    calls.change_mode(next_mode(calls.mode(), ClusterMode.KIND_FROZEN))
    with pytest.raises(backup.WrongMode, match="was promoted"):
        pair.apply(overwrite=True)


@pytest.mark.exhaustive
def test_a_promotion_hides_no_loss(pair, monkeypatch):
    """A later backup than the last point, a restore into the source, and an index that the standby has lost."""
    first = pair.copy()
    monkeypatch.setattr(promotion_plans, "LATE_POINT_MS_MAX", -first.every_ms)
    later = backup.create_backup(pair.source, pair.destination)
    for at in ("latest", moment(later)):
        with pytest.raises(backup.RestoreRefused, match=f"{later.id} is later"):
            backup.promote_standby(pair.target, pair.destination, at=at)
    backup.remove_backups(pair.destination, backup.prunable_backups(pair.destination))
    pair.restart_archiver()
    pair.source.set(position_key(b""), RestorePosition(later.id, []).encode())
    assert pair.point().journal == first.journal
    for call in (backup.plan_promotion, backup.promote_standby, backup.plan_promotion):
        with pytest.raises(backup.RestoreRefused, match="the source lacked records"):
            call(pair.target, pair.destination)
    during = pair.point()
    pair.source.delete(position_key(b""))
    assert pair.point().created_ms == backup.plan_promotion(pair.target, pair.destination).point_ms
    pair.copy()
    with pytest.raises(backup.RestoreRefused, match="the source lacked records"):
        backup.plan_promotion(pair.target, pair.destination, at=moment(during))
    pair.target.drop_index("by_age", wait=True)
    (problem,) = problems_of_promotion(pair.target, None)
    assert "indexes differ from the source" in problem


@pytest.mark.exhaustive
def test_a_standby_takes_all_that_its_source_has_taken(pair):
    """Past a damaged backup, beyond its own quota, and with more new unique values than one write can have."""
    for field in "ab":
        pair.source.create_index(f"by_{field}", prefix="many/", fields=[field], unique=True)
    pair.point()
    damaged = backup.create_backup(pair.source, pair.destination)
    flip_bit(next((pair.folder / damaged.id).glob("*.chunk")))
    pair.target.admin.set_quota("user/", 1)
    pair.copy()
    wait_until(lambda: pair.target.admin.quotas()[0].is_full, "the quota is used up")
    pair.source.set("user/new", "{}")
    pair.source.set("many/1", json.dumps({"a": list(range(600))}))
    pair.source.patch("many/1", {"b": list(range(600))})
    pair.copy()


@pytest.mark.exhaustive
def test_failing_archivers_use_up_nothing(pair, monkeypatch):
    """Neither the journals of the cluster with new keys, nor the intervals of one with a destination that fails."""
    for number in range(5):
        pair.destination = backup.BackupDestination(pair.folder, backup.BackupKey(bytes([number]) * 32))
        pair.restart_archiver()
        last = pair.point()

    def refuse(*_):
        raise backup.DestinationFailed("it is full")

    with monkeypatch.context() as patch:
        patch.setattr(pair.destination.store, "write", refuse)
        for _ in range(70):
            pair.source.increment("counter")
            pair.restart_archiver()
            with pytest.raises(backup.DestinationFailed):
                pair.point()
    pair.restart_archiver()
    assert pair.point().previous == last.name


def test_a_lock_outlasts_a_short_freeze(pair):
    calls = pair.source.admin.backups
    with pair.source.lock("job", ttl=9) as lock:
        calls.change_mode(next_mode(calls.mode(), ClusterMode.KIND_FROZEN))
        wait_until(lambda: isinstance(lock._renewal_error, ReadOnly), "a renewal is refused")
        backup.unfreeze_cluster(pair.source)
        wait_until(lambda: pair.source.get(lock.key).ttl_s > 7, "the lock is renewed")


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_whole", [True, False])
def test_an_earlier_destination_undoes_nothing(pair, monkeypatch, is_whole):
    """Only the exact time of its last point gives up the later writes."""
    early = pair.point()
    pair.source.set("later", "x")
    present = Pair(pair.folder.with_name("present"), pair.nodes, pair.source, pair.target)
    times = ["latest", moment(present.point()), moment(present.copy())]
    if not is_whole:
        backup.stop_following(pair.source, present.destination)
        present.point()
        apply_half(present, monkeypatch)
    with pytest.raises(backup.RestoreRefused, match="later than the last restore point") as refused:
        pair.apply(overwrite=True)
    assert f"`ringhold backup promote {pair.folder} --at {time_text(early.created_ms)}`" in str(refused.value)
    for at in times:
        with pytest.raises(
            backup.RestoreRefused, match=f"later than the last restore point.*{time_text(early.created_ms)}"
        ):
            backup.promote_standby(pair.target, pair.destination, at=at)
    assert pair.target.exists("later")
    backup.promote_standby(pair.target, pair.destination, at=moment(early))
    assert not pair.target.exists("later")


@pytest.mark.exhaustive
def test_an_earlier_backup_stands_in_for_one_with_a_damaged_inventory(pair):
    pair.point()
    flip_bit(pair.folder / backup.create_backup(pair.source, pair.destination).id / "inventory")
    pair.copy()
    assert any("looking for an earlier backup" in each for each in pair.notes)


@pytest.mark.exhaustive
def test_a_process_that_was_cut_off_drops_no_index_after_the_promotion(pair, monkeypatch):
    pair.copy()
    pair.source.drop_index("by_age", wait=True)
    pair.point()
    drop_index = Client.drop_index

    def be_cut_off(_client, name, **_):
        monkeypatch.setattr(Client, "drop_index", drop_index)
        backup.promote_standby(pair.target, pair.destination)
        pair.target.create_index(name, prefix="user/", fields=["id"], unique=True)
        raise error_for(Reason.NO_ENDPOINT, "cut off")

    monkeypatch.setattr(Client, "drop_index", be_cut_off)
    pair.apply()
    assert [(each.name, each.unique) for each in pair.target.list_indexes()] == [("by_age", True)]


@pytest.mark.exhaustive
def test_going_back_revives_no_user(pair, admins):
    """Also after a late --no-users and a second freeze. The caller can't be deleted, so its token is named."""
    old, new = admins
    (of_root,) = old.admin.list_access().tokens
    old.admin.create_user("leaver", roles=["admin"])
    forth = Pair(pair.folder, pair.nodes, old, new)
    forth.copy()
    forth.apply(with_users=False)
    forth.freeze()
    backup.promote_standby(new, forth.destination)
    forth.freeze()
    new.admin.change_access(DeleteUser("leaver"), DeleteUser("root"))
    back = Pair(pair.folder.with_name("back"), pair.nodes, new, old)
    back.point()
    back.apply(overwrite=True)
    (problem,) = problems_of_promotion(old, back.destination)
    assert problem == f"token {of_root.id} is valid here, but no longer in the source: revoke it"
    assert {each.name for each in old.admin.list_access().users} == {"rescue", "root"}


@pytest.mark.exhaustive
def test_going_back_after_an_unfreeze_names_the_users_that_stay(pair, admins):
    old, new = admins
    old.admin.create_user("leaver", roles=["admin"])
    forth = Pair(pair.folder, pair.nodes, old, new)
    forth.copy()
    forth.freeze()
    backup.promote_standby(new, forth.destination)
    assert [each for each in forth.notes if "warning" in each] == []
    backup.unfreeze_cluster(old)
    new.admin.change_access(DeleteUser("leaver"))
    back = Pair(pair.folder.with_name("back"), pair.nodes, new, old)
    back.point()
    back.apply(overwrite=True)
    backup.promote_standby(old, back.destination, back.events)
    assert sum(each.startswith("warning: this cluster keeps user leaver,") for each in back.notes) == 2


@pytest.mark.exhaustive
def test_problems_beyond_the_limit_are_counted(pair, admins):
    old, new = admins
    users = [f"user{number:02}" for number in range(standby.PROBLEMS_MAX + 3)]
    forth = Pair(pair.folder, pair.nodes, old, new)
    forth.copy()
    old.admin.change_access(*(User(name, ("admin",)) for name in users))
    new.admin.change_access(*(User(name, ()) for name in users))
    forth.point()
    *named, rest = problems_of_promotion(new, forth.destination)
    assert [each.split()[1] for each in named] == users[:-3]
    assert rest == "3 more users, tokens or indexes differ"


def test_a_freeze_ends_a_patch_by_filter(pair):
    """Its refusals are stored, so a token would only repeat them."""
    calls = pair.source.admin.backups
    calls.change_mode(next_mode(calls.mode(), ClusterMode.KIND_FROZEN))
    with pytest.raises(PartlyPatched, match=r"READ_ONLY.*can't be resumed") as raised:
        pair.source.patch_matches({}, prefix="user/", add={"age": 1}, allow_scan=True)
    assert raised.value.resume_token is None


@pytest.mark.exhaustive
def test_a_promotion_takes_a_point_that_the_standby_begins_just_before_it(pair, monkeypatch):
    pair.copy()
    take_over = promoting.take_over

    def be_late(*arguments, **options):
        change_in_every_way(pair.source)
        pair.point()
        apply_half(pair, monkeypatch)
        return take_over(*arguments, **options)

    monkeypatch.setattr(promoting, "take_over", be_late)
    backup.promote_standby(pair.target, pair.destination)
    pair.assert_equal()


@pytest.mark.exhaustive
def test_a_repeated_freeze_waits_for_changed_users_and_indexes(pair):
    root = pair.source.admin.create_user("root", roles=["admin"])
    with Client(pair.nodes[0].grpc, token=root, timeout=60) as pair.source:
        source = pair.source
        pair.restart_archiver()
        pair.point()
        pair.freeze()
        for change in (
            lambda: source.admin.create_user("leaver", roles=["admin"]),
            lambda: source.admin.change_access(DeleteUser("leaver")),
            lambda: source.create_index("by_id", prefix="user/", fields=["id"], filter={"age": 3}),
            lambda: source.drop_index("by_age", wait=True),
        ):
            change()
            with pytest.raises(backup.BackupError, match="has not stored the last restore point"):
                backup.freeze_cluster(source, pair.destination, wait_s=0)
            assert pair.point().created_ms == backup.freeze_cluster(source, pair.destination, wait_s=0)


@pytest.mark.exhaustive
def test_going_back_keeps_the_users_that_never_moved(pair, admins):
    old, new = admins
    old.admin.create_user("shop")
    forth = Pair(pair.folder, pair.nodes, old, new)
    forth.point()
    forth.apply(with_users=False)
    forth.freeze()
    backup.promote_standby(new, forth.destination)
    back = Pair(pair.folder.with_name("back"), pair.nodes, new, old)
    back.point()
    back.apply(overwrite=True)
    assert backup.promote_standby(old, back.destination).problems == ()
    assert {each.name for each in old.admin.list_access().users} == {"rescue", "root", "shop"}


@pytest.mark.exhaustive
def test_a_takeover_is_no_problem_of_an_index(pair, monkeypatch):
    pair.copy()
    pair.source.create_index("by_id", prefix="user/", fields=["id"])
    pair.point()

    def be_cut_off(*_, **__):
        monkeypatch.undo()
        backup.promote_standby(pair.target, pair.destination)
        raise error_for(Reason.NO_ENDPOINT, "cut off")

    monkeypatch.setattr(Client, "create_index", be_cut_off)
    pair.apply()
    assert [each for each in pair.notes if "by_id" in each] == []
    pair.assert_equal()


@pytest.mark.exhaustive
def test_a_time_between_two_points_goes_back_unless_it_is_in_a_gap(pair):
    pair.point()
    backup.stop_following(pair.source, pair.destination)
    pair.source.set("early", "x")
    present = Pair(pair.folder.with_name("present"), pair.nodes, pair.source, pair.target)
    between = moment(present.copy()) + timedelta(milliseconds=1)
    pair.source.set("late", "x")
    present.copy()
    pair.point()
    with pytest.raises(backup.RestoreRefused, match="later than the last restore point"):
        backup.promote_standby(pair.target, pair.destination, at=between)
    backup.promote_standby(pair.target, present.destination, at=between)
    assert (pair.target.exists("early"), pair.target.exists("late")) == (True, False)


def test_no_freeze_during_a_rebuild(pair, monkeypatch):
    """A real rebuild could end before the freeze."""
    pair.point()
    (index,) = pair.source.list_indexes()
    rebuilding = replace(index, successor=replace(index, state="BUILDING"))
    monkeypatch.setattr(Client, "list_indexes", lambda _: [rebuilding])
    with pytest.raises(backup.BackupError, match="'by_age' is being rebuilt"):
        backup.freeze_cluster(pair.source, pair.destination, wait_s=0)
    assert pair.source.delete("empty")


def test_a_repeated_freeze_does_not_wait_for_a_rare_point(pair, monkeypatch):
    monkeypatch.setattr(following, "FROZEN_EVERY_S_MAX", 0.2)
    pair.point()
    stop = Event()
    options = backup.FollowOptions(every_s=1800)
    with ThreadPoolExecutor(1) as threads:
        archiver = threads.submit(backup.follow_cluster, pair.source, pair.destination, options, None, stop)
        try:
            first_ms = backup.freeze_cluster(pair.source, pair.destination)
            pair.source.drop_index("by_age", wait=True)
            assert backup.freeze_cluster(pair.source, pair.destination) > first_ms
        finally:
            stop.set()
    archiver.result()


def take_over_after_a_move(pair, monkeypatch, key):
    """Returns the backup of the new cluster, and a point that the old archiver has begun just before its end."""
    pair.copy()
    pair.freeze()
    backup.promote_standby(pair.target, pair.destination)
    pair.target.set("after the move", "x")
    with_key = backup.BackupDestination(pair.folder, key)
    newest = backup.create_backup(pair.target, with_key, backup.BackupOptions(new_cluster=True))
    with monkeypatch.context() as patch:
        patch.setattr(following, "is_taken_over", lambda *_: False)
        return newest, pair.point()


@pytest.mark.exhaustive
@pytest.mark.parametrize("key", [KEY, backup.BackupKey(b"n" * 32)], ids=["same key", "new key"])
def test_no_point_of_the_old_cluster_hides_a_backup_of_the_new_one(pair, monkeypatch, key):
    newest, _ = take_over_after_a_move(pair, monkeypatch, key)
    destination = backup.BackupDestination(pair.folder, key)
    for at in ("latest", None):
        plan = backup.plan_restore(pair.target, destination, backup.RestoreOptions(at=at, overwrite=True), pair.events)
        assert backup.run_restore(pair.target, plan).manifest.id == newest.id
        assert pair.target.exists("after the move")
    assert backup.verify_points(destination).points == 0
    assert [each for each in pair.notes if "warning" in each] == []


@pytest.mark.exhaustive
def test_a_replaced_cluster_is_promoted_or_restored_only_knowingly(pair, monkeypatch):
    newest, late = take_over_after_a_move(pair, monkeypatch, KEY)
    with pytest.raises(backup.RestoreRefused, match=f"{newest.id} is later than the last restore point"):
        promotion_plans.last_point(pair.destination, LATEST_MS)
    assert promotion_plans.last_point(pair.destination, late.created_ms) == late
    frozen = promotion_plans.last_point(pair.destination, newest.created_ms - 1)
    pair.plan(frozen)
    assert pair.notes[-1].startswith("warning: the cluster was frozen at that restore point")
    flip_bit(pair.folder / newest.id / "manifest")
    with pytest.raises(backup.RestoreRefused, match="the newest backup is left out"):
        backup.plan_restore(pair.target, pair.destination, backup.RestoreOptions(at="latest", overwrite=True))


@pytest.mark.exhaustive
def test_the_archiver_of_a_replaced_cluster_stops(pair, monkeypatch):
    """While that is frozen, also one whose supervisor restarts it with --new-cluster."""
    take_over_after_a_move(pair, monkeypatch, KEY)
    with pytest.raises(backup.FollowerSuperseded, match="another cluster"):
        pair.point()
    for new_cluster in (False, True):
        pair.restart_archiver(new_cluster=new_cluster)
        with pytest.raises(backup.DestinationTaken):
            pair.point()
    assert [each.message.partition(":")[0] for each in pair.source.admin.status().problems] == [
        "this cluster is frozen"
    ]
    assert "frozen, so --new-cluster" in pair.notes[-1]
    backup.unfreeze_cluster(pair.source)
    assert pair.plan(pair.point()).records == pair.source.count()


def test_the_old_schedule_does_not_overtake_the_first_backup_of_the_new_cluster(pair, monkeypatch):
    backup.create_backup(pair.source, pair.destination)
    begin_backup = creating.begin_backup

    def run_old_schedule_meanwhile(*arguments):
        monkeypatch.undo()
        begun = begin_backup(*arguments)
        with pytest.raises(backup.DestinationTaken):
            backup.create_backup(pair.source, pair.destination)
        return begun

    monkeypatch.setattr(creating, "begin_backup", run_old_schedule_meanwhile)
    newest = backup.create_backup(pair.target, pair.destination, backup.BackupOptions(new_cluster=True))
    assert backup.list_backups(pair.destination)[-1].id == newest.id


@pytest.mark.exhaustive
def test_backups_of_version_0_2_do_not_displace_the_base_of_the_points(pair):
    """A schedule may have run the old command until the upgrade. A damaged backup is no base either."""
    pair.destination = backup.BackupDestination(pair.folder)
    pair.restart_archiver()
    base = pair.point().base
    damaged = backup.create_backup(pair.source, pair.destination)
    flip_bit(next((pair.folder / damaged.id).glob("*.chunk")))
    for _ in range(2):
        assert backup_command_of_0_2("create", str(pair.folder), "--endpoints", pair.nodes[0].grpc).returncode == 0
    backup.remove_backups(pair.destination, backup.prunable_backups(pair.destination))
    first, _ = backup.list_backups(pair.destination)
    assert first.id == base
    pair.source.set("later", "x")
    backup.run_restore(pair.target, pair.plan(pair.point()))
    assert_same_records(list(pair.source.scan()), pair.target)


def problems_of_promotion(client, destination):
    with pytest.raises(backup.PromotionIncomplete) as caught:
        backup.promote_standby(client, destination)
    return caught.value.promotion.problems


def stored_state(client):
    return [
        [each.key.hex(), each.value.hex(), each.version, each.ttl_s is not None, entries_in_hex(each)]
        for each in client.scan()
    ]


@pytest.mark.parametrize("number", range(3))
def test_the_first_format_of_points_is_restored(tmp_path, number):
    """Later releases must read these points (P14), so they are never written again."""
    at, records = json.loads((FIXTURE / "expected.json").read_text())[number]
    destination = backup.BackupDestination(FIXTURE / "backups", KEY)
    options = backup.RestoreOptions(at=datetime.fromisoformat(at), ttl="remaining")
    with one_node(tmp_path, 2, "sqlite") as node, Client(node.grpc, timeout=60) as client:
        assert backup.run_restore(client, backup.plan_restore(client, destination, options)).is_complete
        assert stored_state(client) == records
        assert [each.name for each in client.list_indexes()] == ["by_age"]


@pytest.mark.exhaustive
def test_the_page_on_following(tmp_path):
    with one_node(tmp_path / "old", 4, "sqlite") as node:
        check_transcript(PAGES / "backup.md", node, tmp_path, "Point-in-time recovery (PITR)")


@pytest.mark.exhaustive
@pytest.mark.parametrize("partitions", [2, pytest.param(32, marks=pytest.mark.exhaustive)])
def test_the_runbook_of_a_move(tmp_path, partitions):
    """From sqlite to four times as many partitions on rocksdb, and back. The page starts with 32."""
    with (
        one_node(tmp_path / "old", partitions, "sqlite") as old,
        one_node(tmp_path / "new", 4 * partitions, "rocksdb") as new,
    ):
        with Client(old.grpc, timeout=60) as client:
            fill(client, 300)
            before = list(client.scan(prefix="user/"))
            check_commands(
                (PAGES / "disaster-recovery.md").read_text(),
                tmp_path,
                {**os.environ, "OLD": old.grpc, "NEW": new.grpc},
            )
            after = list(client.scan(prefix="user/"))
        assert [(each.key, each.version) for each in after] == [(each.key, each.version) for each in before]


@pytest.mark.exhaustive
def test_the_application_of_the_manual_follows_a_move(pair):
    """Its writes go to the old cluster, wait from the freeze until the promotion, and then go to the new cluster."""
    page = (PAGES / "disaster-recovery.md").read_text()
    (code,) = re.findall(r"^```python\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    names = {}
    exec(code, names)
    clusters = names["Clusters"](pair.source, pair.target)
    clusters.write(lambda client: client.increment("orders"))
    pair.copy()
    pair.freeze()
    with pytest.raises(ReadOnly):
        clusters.write(lambda client: client.increment("orders"), timeout_s=0)
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(clusters.write, lambda client: client.increment("orders"))
        pair.switch()
        waiting.result()
    assert clusters.current is pair.target
    assert (pair.source.get("orders").value, pair.target.get("orders").value) == (b"1", b"2")
