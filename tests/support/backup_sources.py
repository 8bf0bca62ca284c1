"""A source of backups and a destination, both in memory, so that a test can copy disks and set clocks at no cost.

The source has the journals of the product. tests/cluster/backups/test_histories.py has the same faults with real nodes.
"""

import threading
from dataclasses import dataclass, field
from itertools import count
from types import SimpleNamespace

from ringhold.api.backup import DestinationFailed
from ringhold.api.backup.stores import StoredFile
from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupState
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.core.wire.stored_rows import HEAD, PLAIN_KIND
from ringhold.node.state.statemachine.journals import Journals, is_kept, tag_of
from ringhold.ring.hashing import partition_of

PARTITIONS = 2


class Clock:
    """The true time, which passes whenever somebody looks."""

    def __init__(self):
        self.ms = 1_700_000_000_000

    def read(self):
        self.ms += 10
        return self.ms


@dataclass
class Disk:
    """All that one partition stores."""

    state: GroupState = field(default_factory=GroupState)
    rows: dict = field(default_factory=dict)
    instants: dict = field(default_factory=dict)
    intervals: dict = field(default_factory=dict)

    def apply(self, **command):
        self.state.applied_index += 1
        Journals(1, self.state).apply(BackupCommand(**command), None)


class MemorySource:
    """Stands in for a Client. `truth` has the values of each instant by its log time, which is the true time."""

    def __init__(self, clock, *, has_witnesses=True):
        self.admin = SimpleNamespace(backups=self, topology=lambda: SimpleNamespace(cluster_id="c", feature_level=3))
        self.disks = [Disk() for _ in range(PARTITIONS)]
        self.truth = {}
        self.has_witnesses = has_witnesses
        self._clock = clock
        self._numbers = count(1)

    def values(self):
        return {key: row[HEAD.size :] for disk in self.disks for key, row in disk.rows.items() if row}

    def write(self, key, *, deletes=False):
        disk = self.disks[partition_of(key, PARTITIONS)]
        disk.state.applied_index += 1
        disk.state.revision += 1
        row = b"" if deletes else HEAD.pack(PLAIN_KIND, disk.state.revision, 1, 0) + b"%d" % next(self._numbers)
        disk.rows[key] = row
        disk.state.keys = sum(map(bool, disk.rows.values()))
        for journal in filter(is_kept, disk.state.journals):
            disk.intervals.setdefault((journal.id, journal.current), {})[key] = row
            journal.current_bytes += 1

    def lose_journals(self):
        for disk in self.disks:
            del disk.state.journals[:]

    def begin(self, _lease_s, *, begins_journal=False, **_):
        begun = pb2.BeginInstantResponse(instant=next(self._numbers).to_bytes(8) * 4, quotas={})
        time_ms = self._note_truth()
        if begins_journal:  # as if the leases of the others were over
            self.lose_journals()
        for disk in self.disks:
            disk.apply(
                instant=begun.instant, marker={"begins_journal": begins_journal, "is_witnessed": self.has_witnesses}
            )
            disk.instants[begun.instant] = {key: row for key, row in disk.rows.items() if row}
            tag = tag_of(begun.instant) if self.has_witnesses else b""
            begun.partitions.add(
                marker=disk.state.applied_index, revision=disk.state.revision, log_time_ms=time_ms, tag=tag
            )
        return begun

    def read(self, instant, partition, *_):
        if instant not in self.disks[partition].instants:
            raise error_for(Reason.INSTANT_LOST, "the instant is lost")
        return page_of(self.disks[partition].instants[instant])

    def take_point(self, journal, kept_from, *_, **__):
        for partition, interval in enumerate(kept_from):
            self._check_kept(journal, partition, interval)
        point = pb2.BeginInstantResponse()
        time_ms = self._note_truth()
        for disk, interval in zip(self.disks, kept_from, strict=True):
            command = {"instant": journal, "marker": {"kept_from": interval, "log_time_ms": time_ms}}
            disk.apply(**command)
            point.partitions.add().ParseFromString(
                Journals(1, disk.state).describe_restore_point(BackupCommand(**command))
            )
        return point

    def read_journal(self, journal, partition, interval, _after):
        self._check_kept(journal, partition, interval + 1)
        return page_of(self.disks[partition].intervals[journal, interval])

    def end_journal(self, journal):
        for disk in self.disks:
            disk.apply(instant=journal, end_journal=True)

    def state(self):
        return SimpleNamespace(journals_by_slot={})

    def mode(self):
        return pb2.ClusterMode(kind=pb2.ClusterMode.KIND_NORMAL)

    def keep(self, instant, *_):
        for partition in range(PARTITIONS):
            self.read(instant, partition)

    def end(self, *_, **__):
        """It has neither leases nor a status."""

    record = record_point = end

    def _note_truth(self):
        self.truth[time_ms := self._clock.read()] = self.values()
        return time_ms

    def _check_kept(self, journal, partition, interval):
        kept = Journals(1, self.disks[partition].state).find(journal)
        if kept is None or not kept.first <= interval <= kept.current:
            raise error_for(Reason.JOURNAL_LOST, "the journal is lost")


def page_of(rows):
    return pb2.ReadInstantResponse(keys=sorted(rows), rows=[rows[key] for key in sorted(rows)])


class ClockedStore:
    """A BackupStore. `before_change` is called with the name whenever the creating thread writes or removes a file."""

    def __init__(self, clock):
        self.contents = {}
        self.requests = []
        self.is_full = False
        self.before_change = lambda _name: None
        self._clock = clock
        self._thread = threading.get_ident()

    def __str__(self):
        return "memory"

    def directories(self):
        return list({name.partition("/")[0] for name in self.names_after("", "")})

    def is_link(self, _folder):
        return False

    def files(self, folder, prefix=""):
        self.requests.append(folder)
        for name, (content, written_s) in self.contents.copy().items():
            if name.startswith(f"{folder}/{prefix}"):
                yield StoredFile(name.partition("/")[2], len(content), written_s)

    def names_after(self, prefix, name):
        self.requests.append(prefix)
        return (each for each in self.contents.copy() if each.startswith(prefix) and each > name)

    def now_s(self):
        return self._clock.ms / 1000

    def read(self, name, _bytes_max):
        self.requests.append(name)
        return self.contents.get(name, [None])[0]

    def write(self, name, content):
        self._announce(name)
        if self.is_full:
            raise DestinationFailed("it is full")
        self.contents[name] = content, self.now_s()

    def remove(self, folder, names):
        for name in names:
            self._announce(f"{folder}/{name}")
            self.contents.pop(f"{folder}/{name}", None)

    def _announce(self, name):
        if threading.get_ident() == self._thread:
            self.before_change(name)
