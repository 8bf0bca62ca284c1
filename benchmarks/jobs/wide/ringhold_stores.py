"""The jobs in Ringhold: in a cluster of three nodes, and with `Client.local`."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from itertools import islice
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from ringhold import Client
from ringhold.api.backup import BackupDestination, create_backup, plan_restore, run_restore, verify_backup
from ringhold.api.bulk import FileLayout, export_file, import_file

from ...systems.servers import POLL_S, UNSCRUBBED, Cluster, samples_of
from .items import TIMEOUT_S, Index, Item, Items, by_key, chunks_of
from .rest import call

PREFIX = "item/"
EXPIRING_BATCH = 1_000


@dataclass
class Migrated:
    id: str
    serial: str
    city: str
    kind: int
    amount: int
    tags: list[str]
    remark: str


class RingholdRecords:
    """What both kinds of store do in the same way."""

    def _use(self, client: Client) -> None:
        self._client, self._items = client, client.namespace(PREFIX).with_codec("json")

    def load(self, items: Items) -> None:
        self._items.set_many(items)

    def scan(self) -> Items:
        return by_key(each.value for each in self._items.scan())

    def get(self, key: str) -> Item:
        return self._items.get(key).value

    def set(self, item: Item) -> None:
        self._items.set(item["id"], item)

    def delete_range(self) -> int:
        return self._client.delete_range(prefix=PREFIX)


class LocalStore(RingholdRecords):
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder = folder / "local"
        self.open()
        stack.callback(self.close)

    def open(self) -> None:
        self._use(Client.local(self._folder, timeout=TIMEOUT_S))

    def close(self) -> None:
        self._client.close()


class ClusterStore(RingholdRecords):
    def __init__(self, folder: Path, stack: ExitStack, engine: str) -> None:
        self._folder, self._engine = folder, engine
        self._is_removing_entries = False
        self._running = stack.enter_context(ExitStack())
        self.start_anew()

    def start_anew(self) -> None:
        self._running.close()
        enter = self._running.enter_context
        self._cluster = enter(Cluster(Path(mkdtemp(dir=self._folder)), self._engine, environment=UNSCRUBBED))
        self._running.callback(self._cluster.kill_all)
        self._cluster.wait_until_ready()
        self._use(enter(Client(self._cluster.addresses, timeout=TIMEOUT_S)))
        self._client.count()  # returns when every partition has a leader
        self._http = enter(closing(HTTPConnection(self._cluster.http[0], timeout=TIMEOUT_S)))

    def search(self, below: int) -> Items:
        return by_key(each.value for each in self._items.query({"amount": {"$lt": below}}, allow_scan=True))

    def sums_by_kind(self) -> dict[int, int]:
        sums = self._items.query(allow_scan=True).aggregate({"sum": {"$sum": "amount"}}, group_by="kind")
        return {each.key: each["sum"] for each in sums.groups}

    def rest_scan(self) -> Items:
        path = f"/v1/scan?prefix={PREFIX}&limit=1000"
        pages = [call(self._http, "GET", path)]
        while token := pages[-1]["next_page_token"]:
            pages.append(call(self._http, "GET", f"{path}&page_token={token}"))
        return by_key(json.loads(each["value"]) for page in pages for each in page["records"])

    def rest_get(self, key: str) -> Item:
        return call(self._http, "GET", f"/v1/kv/{PREFIX}{key}")

    def rest_set(self, item: Item) -> None:
        call(self._http, "PUT", f"/v1/kv/{PREFIX}{item['id']}", item)

    def locker(self) -> Callable[[], AbstractContextManager[object]]:
        return partial(self._client.lock, "lock")

    def export(self, file: Path) -> None:
        export_file(self._client, file, prefix=PREFIX)

    def exported_item(self, line: str) -> Item:
        return json.loads(json.loads(line)["value"])

    def import_(self, file: Path) -> None:
        import_file(self._client, file, FileLayout(keys=["id"], prefix=PREFIX.encode()))

    def backup(self, place: Path) -> None:
        create_backup(self._client, BackupDestination(str(place)))

    def records_in(self, place: Path) -> int:
        return verify_backup(BackupDestination(str(place)))[0].manifest.records

    def restore(self, place: Path) -> None:
        run_restore(self._client, plan_restore(self._client, BackupDestination(str(place))))

    def indexes(self) -> set[str]:
        return {each.name for each in self._client.list_indexes() if each.state != "DROPPING"}

    def create_index(self, index: Index) -> None:
        self._client.create_index(index.name, prefix=PREFIX, fields=index.fields, unique=index.is_unique)

    def rebuild_index(self, name: str) -> None:
        self._client.rebuild_index(name)
        self._is_removing_entries = True

    def drop_index(self, name: str) -> None:
        self._client.drop_index(name)
        self._is_removing_entries = True

    def settle(self) -> None:
        """The nodes remove the old entries of a rebuilt or dropped index after the call has returned."""
        while self._is_removing_entries:
            time.sleep(POLL_S)
            builds = samples_of(self._cluster.http, "ringhold_index_build_partitions")
            self._is_removing_entries = any(each.value for each in builds)

    def count_by(self, index: Index, value: Any) -> int:
        return self._items.query({index.fields[0]: value}).count()

    def add_to_amounts(self, city: str) -> int:
        return self._items.query({"city": city}).patch(add={"amount": 1})

    def delete_city(self, city: str) -> int:
        return self._items.query({"city": city}).delete()

    def rename_note(self) -> int:
        def rename(item: Item) -> None:
            if "note" in item:
                item["remark"] = item.pop("note")

        return self._client.collection(Migrated, prefix=PREFIX).migrate(rename).rewritten

    def load_expiring(self, items: Items, due_at: float) -> None:
        for chunk in chunks_of(items.items(), EXPIRING_BATCH):
            self._items.set_many(chunk, ttl=max(0.001, due_at - time.time()))

    def unremoved(self) -> int:
        return sum(each.keys for each in self._client.admin.status().nodes)

    def watch_position(self) -> bytes:
        with self._items.watch(prefix="") as watch:
            return watch.token

    def changes_since(self, position: bytes, count: int) -> Items:
        with self._items.watch(prefix="", token=position) as watch:
            return by_key(each.record.value for each in islice(watch, count))
