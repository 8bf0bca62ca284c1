"""A source and its standby on real nodes, whose points are stored and applied one by one."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime
from threading import Event

import pytest
from support.backups import assert_same_records, fill, index_contents
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import Client
from ringhold.api import backup
from ringhold.api.backup.continuous import following
from ringhold.api.backup.continuous.moments import time_text
from ringhold.api.backup.continuous.standby import RecordCopier

KEY = backup.BackupKey(bytes(32))


@contextmanager
def one_node(folder, partitions, engine):
    with running_nodes(node_processes(folder, 1, ["--partitions", str(partitions), "--engine", engine])) as (node,):
        yield node


class Pair:
    """A source and a target. Points are stored and applied only when a test says so."""

    def __init__(self, folder, nodes, source, target):
        self.folder = folder
        self.nodes = nodes
        self.source = source
        self.target = target
        self.destination = backup.BackupDestination(folder, KEY)
        self.notes = []
        self.events = backup.BackupEvents(note=self.notes.append)
        self.restart_archiver()

    def restart_archiver(self, **options):
        self.archiver = following.Archiver(
            client=self.source,
            destination=self.destination,
            options=backup.FollowOptions(**options),
            events=self.events,
        )

    def point(self):
        return self.archiver.store_point()

    def apply(self, **options):
        stop = Event()
        stop.set()
        backup.keep_standby(self.target, self.destination, backup.RestoreOptions(**options), self.events, stop)

    def copy(self):
        point = self.point()
        self.apply()
        self.assert_equal()
        return point

    def freeze(self):
        with ThreadPoolExecutor(1) as threads:
            freezing = threads.submit(backup.freeze_cluster, self.source, self.destination)
            wait_until(lambda: self.point() and freezing.done(), "the last point is stored")
        return freezing.result()

    def switch(self):
        """Freeze and promote, with a point whenever the promotion waits for one."""
        events = backup.BackupEvents(
            note=self.notes.append, progress=lambda title, *_: title.startswith("waiting") and self.point()
        )
        return backup.promote_standby(self.target, self.destination, events, ticket=self.freeze().ticket)

    def assert_equal(self):
        assert_same_records(list(self.source.scan()), self.target)
        wait_until(lambda: all(each.state == "READY" for each in self.target.list_indexes()), "the indexes are built")
        assert index_contents(self.target) == index_contents(self.source)

    def plan(self, point, **options):
        wanted = backup.RestoreOptions(at=moment(point), overwrite=True, **options)
        return backup.plan_restore(self.target, self.destination, wanted, self.events)

    def changes_of(self, point):
        series, name = point.name.split("/")
        return self.folder / series / f"{name[:6]}-000000.changes"


def moment(point):
    return datetime.fromisoformat(time_text(point.created_ms))


@pytest.fixture
def pair(tmp_path):
    (old,) = node_processes(tmp_path / "old", 1, ["--replication-factor", "1", "--partitions", "4"])
    (new,) = node_processes(
        tmp_path / "new", 1, ["--replication-factor", "1", "--partitions", "8", "--engine", "rocksdb"]
    )
    with running_nodes([old, new]), Client(old.grpc, timeout=60) as source, Client(new.grpc, timeout=60) as target:
        fill(source, 60)
        yield Pair(tmp_path / "backups", (old, new), source, target)


@pytest.fixture
def admins(pair):
    old_node, new_node = pair.nodes
    root = pair.source.admin.create_user("root", roles=["admin"])
    rescue = pair.target.admin.create_user("rescue", roles=["admin"])
    with Client(old_node.grpc, token=root, timeout=60) as old, Client(new_node.grpc, token=rescue, timeout=60) as new:
        yield old, new


def apply_half(pair, monkeypatch):
    copy = RecordCopier.copy

    def copy_half(self, changes, *steps):
        copy(self, list(changes)[::2], *steps)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(RecordCopier, "copy", copy_half)
        with pytest.raises(KeyboardInterrupt):
            pair.apply()
