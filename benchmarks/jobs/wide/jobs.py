"""The jobs of the wide stage. Each prepares the store, times one feature, and checks the result."""

import gc
import json
import time
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from ...harness.errors import BenchmarkFailed
from .items import AMOUNTS, BY_CITY, BY_KIND_AND_AMOUNT, BY_SERIAL, BY_TAG, Index, Items, by_key, item_of

READ_ROUNDS = 3
RECORDS_PER_READ = 20
RECORDS_PER_WRITE = 100
"""Jobs of single calls make one read, or one write, for this many records of the size."""
CONTENDERS = 4
EXPIRY_LEAD_S = 2.1
EXPIRY_LEAD_S_PER_RECORD = 0.000_15
"""The records expire this long after their load begins, so that the slowest system has loaded them by then. A lease of
etcd lasts at least 2 s."""
EXPIRY_POLL_S = 0.1
EXPIRY_S_MAX = 600.0


class Trial:
    """One store at one size. `held` are the records that it must have, and `seconds` the time of the last job."""

    def __init__(self, store: Any, size: int, folder: Path) -> None:
        self.store, self.size, self.folder = store, size, folder
        self.items = by_key(map(item_of, range(size)))
        self.held: Items = {}
        self.seconds = 0.0

    def timed(self, action: Callable[..., Any], *arguments: Any) -> Any:
        gc.disable()  # as `timeit` does: a collection would visit all the expected records too
        began = time.perf_counter()
        try:
            return action(*arguments)
        finally:
            self.seconds = time.perf_counter() - began
            gc.enable()

    def read(self, expected: object, action: Callable[..., Any], *arguments: Any) -> None:
        """A job that changes nothing runs several times, and its median counts."""
        rounds = []
        for _ in range(READ_ROUNDS):
            check("the result", self.timed(action, *arguments), expected)
            rounds.append(self.seconds)
        self.seconds = median(rounds)

    def filled(self) -> Items:
        """Load the records that the store lacks, and return all that it has."""
        if missing := {key: item for key, item in self.items.items() if key not in self.held}:
            self.store.load(missing)
            self.held = self.held | missing
        return self.held

    def empty(self) -> None:
        if self.held:
            self.store.delete_range()
            self.held = {}

    def must_hold(self, items: Items) -> None:
        check("the stored records", self.store.scan(), items)
        self.held = items

    def index(self, *wanted: Index) -> None:
        """Leave the store with exactly these indexes, and without work in the background."""
        names = self.store.indexes()
        for name in names - {each.name for each in wanted}:
            self.store.drop_index(name)
        for each in wanted:
            if each.name not in names:
                self.store.create_index(each)
        self.store.settle()

    def must_find_by(self, index: Index) -> None:
        field = index.fields[0]
        values = [item[field] if index.is_multikey else [item[field]] for item in self.held.values()]
        wanted = values[-1][0]
        check("the indexes", self.store.indexes(), {index.name})
        check("the matches of the index", self.store.count_by(index, wanted), sum(wanted in each for each in values))


def check(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise BenchmarkFailed(f"{what}: expected {expected!r:.200}, found {found!r:.200}")


def load(trial: Trial) -> None:
    trial.empty()
    trial.timed(trial.store.load, trial.items)
    trial.must_hold(trial.items)


def scan(trial: Trial, method: str = "scan") -> None:
    trial.read(trial.filled(), getattr(trial.store, method))


def search(trial: Trial) -> None:
    below = AMOUNTS // 100
    trial.read(by_key(each for each in trial.filled().values() if each["amount"] < below), trial.store.search, below)


def aggregate(trial: Trial) -> None:
    sums: Counter[int] = Counter()
    for each in trial.filled().values():
        sums[each["kind"]] += each["amount"]
    trial.read(dict(sums), trial.store.sums_by_kind)


def gets(trial: Trial, method: str = "get") -> None:
    wanted, get = dict(islice(trial.filled().items(), trial.size // RECORDS_PER_READ)), getattr(trial.store, method)
    trial.read(wanted, lambda: {key: get(key) for key in wanted})


def sets(trial: Trial, method: str = "set") -> None:
    some = islice(trial.filled().values(), trial.size // RECORDS_PER_WRITE)
    changed = [each | {"amount": 0} for each in some]
    trial.timed(lambda: [*map(getattr(trial.store, method), changed)])
    trial.must_hold(trial.held | by_key(changed))


def reopen(trial: Trial) -> None:
    key, item = next(iter(trial.filled().items()))
    trial.store.close()
    trial.timed(trial.store.open)
    check("the record", trial.store.get(key), item)


def export(trial: Trial) -> None:
    held, file = trial.filled(), trial.folder / "export.jsonl"
    trial.timed(trial.store.export, file)
    check("the exported records", by_key(map(trial.store.exported_item, file.read_text().splitlines())), held)


def import_(trial: Trial) -> None:
    file = trial.folder / "import.jsonl"
    file.write_text("".join(f"{json.dumps(each)}\n" for each in trial.items.values()))
    trial.empty()
    trial.timed(trial.store.import_, file)
    trial.must_hold(trial.items)


def backup(trial: Trial, name: str = "backup") -> None:
    held = trial.filled()
    trial.timed(trial.store.backup, trial.folder / name)
    check("the records of the backup", trial.store.records_in(trial.folder / name), len(held))


def restore(trial: Trial) -> None:
    backup(trial, "restored")
    trial.store.start_anew()
    trial.timed(trial.store.restore, trial.folder / "restored")
    trial.must_hold(trial.held)


def build(trial: Trial, index: Index) -> None:
    trial.filled()
    trial.timed(trial.store.create_index, index)
    trial.must_find_by(index)


def rebuild(trial: Trial) -> None:
    trial.timed(trial.store.rebuild_index, BY_CITY.name)
    trial.must_find_by(BY_CITY)


def drop(trial: Trial) -> None:
    trial.timed(trial.store.drop_index, BY_CITY.name)
    check("the indexes", trial.store.indexes(), set())


def update(trial: Trial) -> None:
    changed = by_key(each | {"amount": each["amount"] + 1} for each in trial.filled().values() if each["city"] == "c2")
    check("the count", trial.timed(trial.store.add_to_amounts, "c2"), len(changed))
    trial.must_hold(trial.held | changed)


def delete(trial: Trial) -> None:
    kept = by_key(each for each in trial.filled().values() if each["city"] != "c3")
    check("the count", trial.timed(trial.store.delete_city, "c3"), trial.size - len(kept))
    trial.must_hold(kept)


def delete_range(trial: Trial) -> None:
    trial.filled()
    check("the count", trial.timed(trial.store.delete_range), trial.size)
    trial.must_hold({})


def migrate(trial: Trial) -> None:
    held = trial.filled()
    check("the count", trial.timed(trial.store.rename_note), trial.size)
    renamed = ({"remark" if name == "note" else name: value for name, value in each.items()} for each in held.values())
    trial.must_hold(by_key(renamed))


def expire(trial: Trial) -> None:
    """From the moment at which all records expire, until they are removed and not merely hidden."""
    trial.empty()
    due_at = time.time() + EXPIRY_LEAD_S + EXPIRY_LEAD_S_PER_RECORD * trial.size
    trial.store.load_expiring(trial.items, due_at)
    time.sleep(max(0.0, due_at - time.time()))
    while trial.store.unremoved():
        if time.time() > due_at + EXPIRY_S_MAX:
            raise BenchmarkFailed(f"expired records are still stored after {EXPIRY_S_MAX:.0f} s")
        time.sleep(EXPIRY_POLL_S)
    trial.seconds = time.time() - due_at
    trial.must_hold({})


def watch(trial: Trial) -> None:
    """A watcher resumes from a position before the load, so the time does not include the writes."""
    trial.empty()
    position = trial.store.watch_position()
    trial.read(trial.filled(), trial.store.changes_since, position, trial.size)


def locks(trial: Trial, callers: int) -> None:
    """Each holder increments a counter in two steps, so two holders at once would lose an increment."""
    turns, counter = max(1, trial.size // RECORDS_PER_WRITE // callers), 0

    def take_turns(_: int) -> None:
        nonlocal counter
        new_turn = trial.store.locker()
        for _ in range(turns):
            with new_turn():
                seen = counter
                time.sleep(0)
                counter = seen + 1

    with ThreadPoolExecutor(callers) as threads:
        trial.timed(lambda: [*threads.map(take_turns, range(callers))])
    check("the counter", counter, turns * callers)


class Job(NamedTuple):
    """A store has the job if it has the method `needs`. It has only the `indexes` when the job begins."""

    title: str
    needs: str
    run: Callable[[Trial], None]
    indexes: tuple[Index, ...] = ()


CLUSTER_JOBS: Mapping[str, Job] = {
    "set_many": Job("Load with `set_many`", "load", load),
    "scan": Job("Scan all records", "scan", scan),
    "search": Job("Find 1 % without an index", "search", search),
    "aggregate": Job("Sums by group", "sums_by_kind", aggregate),
    "rest_scan": Job("REST: scan all records", "rest_scan", partial(scan, method="rest_scan")),
    "rest_get": Job("REST: get 5 %, one by one", "rest_get", partial(gets, method="rest_get")),
    "rest_set": Job("REST: set 1 %, one by one", "rest_set", partial(sets, method="rest_set")),
    "lock": Job("Lock and unlock, once per 100 records", "locker", partial(locks, callers=1)),
    "contended_lock": Job(f"Lock and unlock among {CONTENDERS} callers", "locker", partial(locks, callers=CONTENDERS)),
    "export": Job("Export", "export", export),
    "backup": Job("Backup", "backup", backup),
    "compound": Job("Build a compound index", "create_index", partial(build, index=BY_KIND_AND_AMOUNT)),
    "multikey": Job("Build a multikey index", "create_index", partial(build, index=BY_TAG)),
    "build": Job("Build an index", "create_index", partial(build, index=BY_CITY)),
    "rebuild": Job("Rebuild an index", "rebuild_index", rebuild, (BY_CITY,)),
    "update": Job("Update 10 % by a query", "add_to_amounts", update, (BY_CITY,)),
    "delete": Job("Delete 10 % by a query", "delete_city", delete, (BY_CITY,)),
    "drop": Job("Drop an index", "drop_index", drop, (BY_CITY,)),
    "migrate": Job("Migration that renames a field", "rename_note", migrate),
    "delete_range": Job("Delete all with `delete_range`", "delete_range", delete_range),
    "import": Job("Import", "import_", import_),
    "restore": Job("Restore", "restore", restore),
    "expire": Job("Remove records that expire together", "load_expiring", expire),
    "watch": Job("Watch: catch up on a load", "changes_since", watch),
    "unique": Job("Build a unique index", "create_index", partial(build, index=BY_SERIAL)),
}
"""The order needs few reloads. A watch and a unique index come last, because they make later writes dearer."""

LOCAL_JOBS: Mapping[str, Job] = {
    "local_set_many": Job("`Client.local`: load", "load", load),
    "local_scan": Job("`Client.local`: scan all records", "scan", scan),
    "local_get": Job("`Client.local`: get 5 %, one by one", "get", gets),
    "local_set": Job("`Client.local`: set 1 %, one by one", "set", sets),
    "local_open": Job("`Client.local`: open", "open", reopen),
}
JOBS = {**CLUSTER_JOBS, **LOCAL_JOBS}


def seconds_of(job: Job, trial: Trial) -> float:
    """Raises BenchmarkFailed if the result is wrong."""
    if job.indexes:
        trial.filled()
    if hasattr(trial.store, "indexes"):
        trial.index(*job.indexes)
    job.run(trial)
    return trial.seconds
