"""The jobs in etcd, MongoDB, PostgreSQL and SQLite. The stores import their clients late, because these may be missing.

benchmarks/README.md says which features each system lacks.
"""

import hashlib
import json
import math
import os
import shutil
import sqlite3
import subprocess
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from datetime import UTC, datetime
from http.client import HTTPConnection
from itertools import chain, islice
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from ringhold.core.wire.channels import open_channel

from ...harness.errors import BenchmarkFailed
from ...systems.etcd import EtcdServers, field, varint
from ...systems.mongodb import MongoDbServers
from ...systems.postgresql import PostgreSqlServers
from ...systems.servers import NODES, free_ports
from ...versus.drivers import MONGODB_OPTIONS
from ...versus.postgresql_drivers import USER, connection_options
from .items import TIMEOUT_S, Index, Item, Items, by_key, chunks_of
from .rest import call

ETCD_RANGE = {"key": b"item/", "range_end": b"item0"}
ETCD_BATCH = 1_000
FILE_CHUNK_BYTES = 2**20


class EtcdStore:
    """Calls the leader through the stubs of aetcd, as in the other stages."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        from aetcd import rpc

        servers = stack.enter_context(EtcdServers(folder, options=[f"--max-txn-ops={ETCD_BATCH}"]))
        stack.callback(servers.kill_all)
        servers.wait_until_ready()
        self._channel = stack.enter_context(open_channel(servers.leader(), [("grpc.max_receive_message_length", -1)]))
        self._http = stack.enter_context(closing(HTTPConnection(servers.leader(), timeout=TIMEOUT_S)))
        self._rpc, self._kv, self._leases = rpc, rpc.KVStub(self._channel), rpc.LeaseStub(self._channel)

    def load(self, items: Items, lease: int = 0) -> None:
        rpc, sent = self._rpc, []
        for chunk in chunks_of(items.values(), ETCD_BATCH):
            puts = (rpc.PutRequest(key=etcd_key(it["id"]), value=json.dumps(it).encode(), lease=lease) for it in chunk)
            sent.append(self._kv.Txn.future(rpc.TxnRequest(success=[rpc.RequestOp(request_put=it) for it in puts])))
        for each in sent:
            each.result()

    def scan(self) -> Items:
        return by_key(json.loads(each.value) for each in self._kv.Range(self._rpc.RangeRequest(**ETCD_RANGE)).kvs)

    def delete_range(self) -> int:
        return self._kv.DeleteRange(self._rpc.DeleteRangeRequest(**ETCD_RANGE)).deleted

    def _rest(self, method: str, **members: bytes) -> Iterator[Item]:
        request = {name: b64encode(value).decode() for name, value in members.items()}
        response = call(self._http, "POST", f"/v3/kv/{method}", request)
        return (json.loads(b64decode(each["value"])) for each in response.get("kvs", ()))

    def rest_scan(self) -> Items:
        return by_key(self._rest("range", **ETCD_RANGE))

    def rest_get(self, key: str) -> Item:
        return next(self._rest("range", key=etcd_key(key)))

    def rest_set(self, item: Item) -> None:
        self._rest("put", key=etcd_key(item["id"]), value=json.dumps(item).encode())

    def _new_lease(self, ttl_s: float) -> int:
        return self._leases.LeaseGrant(self._rpc.LeaseGrantRequest(TTL=math.ceil(ttl_s))).ID

    def locker(self) -> Callable[[], AbstractContextManager[None]]:
        """aetcd has no stubs for etcd's lock service. LockRequest: name = 1, lease = 2. UnlockRequest: key = 1."""
        lease = self._new_lease(TIMEOUT_S)
        lock, unlock = (self._channel.unary_unary(f"/v3lockpb.Lock/{each}") for each in ("Lock", "Unlock"))

        @contextmanager
        def turn() -> Iterator[None]:
            lock(field(1, b"lock") + varint(2 << 3) + varint(lease))
            yield
            unlock(field(1, b"lock/%x" % lease))

        return turn

    def backup(self, place: Path) -> None:
        """What `etcdctl snapshot save` does."""
        with place.open("wb") as file:
            parts = self._rpc.MaintenanceStub(self._channel).Snapshot(self._rpc.SnapshotRequest())
            file.writelines(each.blob for each in parts)
            file.flush()
            os.fsync(file.fileno())

    def records_in(self, place: Path) -> int:
        """A snapshot is a copy of the store's file with its SHA-256 at the end, which is all that can be checked."""
        content, size = place.read_bytes(), hashlib.sha256().digest_size
        if hashlib.sha256(content[:-size]).digest() != content[-size:]:
            raise BenchmarkFailed("the snapshot of etcd has a wrong checksum")
        return self.unremoved()

    def load_expiring(self, items: Items, due_at: float) -> None:
        """All records share one lease. Its TTL is in whole seconds, so it is granted a whole number before `due_at`."""
        ttl_s, wait_s = divmod(due_at - time.time(), 1)
        time.sleep(wait_s)
        self.load(items, self._new_lease(ttl_s))

    def unremoved(self) -> int:
        return self._kv.Range(self._rpc.RangeRequest(**ETCD_RANGE, count_only=True)).count

    def watch_position(self) -> int:
        return self._kv.Range(self._rpc.RangeRequest(**ETCD_RANGE, count_only=True)).header.revision + 1

    def changes_since(self, position: int, count: int) -> Items:
        rpc, requests = self._rpc, SimpleQueue()
        requests.put(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(**ETCD_RANGE, start_revision=position)))
        responses = rpc.WatchStub(self._channel).Watch(iter(requests.get, None), timeout=TIMEOUT_S)
        try:
            events = islice(chain.from_iterable(each.events for each in responses), count)
            return by_key(json.loads(each.kv.value) for each in events)
        finally:
            requests.put(None)
            responses.cancel()


def etcd_key(key: str) -> bytes:
    return ETCD_RANGE["key"] + key.encode()


class MongoDbStore:
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        from pymongo import MongoClient

        servers = stack.enter_context(MongoDbServers(folder, free_ports(NODES)))
        servers.wait_until_ready()
        stack.callback(servers.kill_all)
        client = stack.enter_context(MongoClient(servers.addresses, **MONGODB_OPTIONS))
        self._admin, self._items = client.admin, client.bench.create_collection("items")
        self._admin.command("setParameter", 1, ttlMonitorSleepSecs=1)  # by default it looks once a minute

    def load(self, items: Items, **more: Any) -> None:
        self._items.insert_many([{"_id": key, **item, **more} for key, item in items.items()], ordered=False)

    def scan(self) -> Items:
        return by_key(self._items.find({}, {"_id": False}))

    def delete_range(self) -> int:
        return self._items.delete_many({}).deleted_count

    def search(self, below: int) -> Items:
        return by_key(self._items.find({"amount": {"$lt": below}}, {"_id": False}))

    def sums_by_kind(self) -> dict[int, int]:
        groups = self._items.aggregate([{"$group": {"_id": "$kind", "sum": {"$sum": "$amount"}}}])
        return {each["_id"]: each["sum"] for each in groups}

    def indexes(self) -> set[str]:
        return set(self._items.index_information()) - {"_id_"}

    def create_index(self, index: Index) -> None:
        self._items.create_index(list(index.fields), name=index.name, unique=index.is_unique)

    def drop_index(self, name: str) -> None:
        self._items.drop_index(name)

    def settle(self) -> None:
        """MongoDB leaves no work behind that a client could wait for."""

    def count_by(self, index: Index, value: Any) -> int:
        return self._items.count_documents({index.fields[0]: value}, hint=index.name)

    def add_to_amounts(self, city: str) -> int:
        return self._items.update_many({"city": city}, {"$inc": {"amount": 1}}).modified_count

    def delete_city(self, city: str) -> int:
        return self._items.delete_many({"city": city}).deleted_count

    def rename_note(self) -> int:
        return self._items.update_many({}, {"$rename": {"note": "remark"}}).modified_count

    def load_expiring(self, items: Items, due_at: float) -> None:
        self._items.create_index("due", expireAfterSeconds=0)
        self.load(items, due=datetime.fromtimestamp(due_at, UTC))

    def unremoved(self) -> int:
        return self._items.count_documents({})

    def watch_position(self) -> Any:
        with self._items.watch() as stream:
            return stream.resume_token

    def changes_since(self, position: Any, count: int) -> Items:
        with self._items.watch([{"$unset": "fullDocument._id"}], resume_after=position) as stream:
            return by_key(each["fullDocument"] for each in islice(stream, count))


class PostgreSqlStore:
    """Indexes are built `CONCURRENTLY`, because the other systems accept writes during a build too."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        from psycopg import connect

        self._servers = servers = stack.enter_context(PostgreSqlServers(folder, free_ports(NODES)))
        servers.wait_until_ready()
        connection = stack.enter_context(connect(**connection_options(servers.addresses[0], servers.password)))
        self._execute, self._copy = connection.execute, connection.cursor().copy
        self._execute("CREATE TABLE items (doc jsonb, key text GENERATED ALWAYS AS (doc->>'id') STORED PRIMARY KEY)")

    def _column(self, statement: str, *values: Any) -> list[Any]:
        return [first for (first,) in self._execute(statement, values).fetchall()]

    def _run(self, program: str, *arguments: str | Path) -> bytes:
        """Run one of the programs that are installed beside the server."""
        host, _, port = self._servers.addresses[0].rpartition(":")
        login = {"PGHOST": host, "PGPORT": port, "PGUSER": USER, "PGPASSWORD": self._servers.password}
        path = Path(shutil.which("postgres")).resolve().with_name(program)
        return subprocess.check_output([path, *arguments], env=os.environ | login)

    def load(self, items: Items) -> None:
        with self._copy("COPY items (doc) FROM STDIN") as copy:
            for each in items.values():
                copy.write_row([json.dumps(each)])

    def scan(self) -> Items:
        return by_key(self._column("SELECT doc FROM items"))

    def delete_range(self) -> int:
        return self._execute("DELETE FROM items").rowcount

    def search(self, below: int) -> Items:
        return by_key(self._column("SELECT doc FROM items WHERE (doc->'amount')::int < %s", below))

    def sums_by_kind(self) -> dict[int, int]:
        sums = self._execute("SELECT (doc->'kind')::int, sum((doc->'amount')::int) FROM items GROUP BY 1")
        return dict(sums.fetchall())

    def export(self, file: Path) -> None:
        with self._copy("COPY items (doc) TO STDOUT") as copy, file.open("wb") as lines:
            lines.writelines(copy)
            lines.flush()
            os.fsync(lines.fileno())

    def exported_item(self, line: str) -> Item:
        return json.loads(line)

    def import_(self, file: Path) -> None:
        with self._copy("COPY items (doc) FROM STDIN") as copy, file.open("rb") as lines:
            shutil.copyfileobj(lines, copy, FILE_CHUNK_BYTES)

    def backup(self, place: Path) -> None:
        self._run("pg_dump", "--format=custom", "--file", place, "postgres")

    def records_in(self, place: Path) -> int:
        return self._run("pg_restore", "--file=-", place).count(b"\n{")

    def start_anew(self) -> None:
        self._execute("DROP TABLE items")

    def restore(self, place: Path) -> None:
        self._run("pg_restore", "--single-transaction", "--dbname=postgres", place)

    def indexes(self) -> set[str]:
        valid = "SELECT indexrelid::regclass::text FROM pg_index WHERE indrelid = 'items'::regclass AND indisvalid"
        return set(self._column(f"{valid} AND NOT indisprimary"))

    def create_index(self, index: Index) -> None:
        kind, method = "UNIQUE" if index.is_unique else "", "gin" if index.is_multikey else "btree"
        columns = ", ".join(f"(doc->'{each}')" for each in index.fields)
        self._execute(f"CREATE {kind} INDEX CONCURRENTLY {index.name} ON items USING {method} ({columns})")

    def rebuild_index(self, name: str) -> None:
        self._execute(f"REINDEX INDEX CONCURRENTLY {name}")

    def drop_index(self, name: str) -> None:
        self._execute(f"DROP INDEX CONCURRENTLY {name}")

    def settle(self) -> None:
        """What autovacuum would do within a minute."""
        self._execute("VACUUM ANALYZE items")

    def count_by(self, index: Index, value: Any) -> int:
        condition = f"doc->'{index.fields[0]}' {'@>' if index.is_multikey else '='} %s"
        return self._column(f"SELECT count(*) FROM items WHERE {condition}", json.dumps(value))[0]

    def add_to_amounts(self, city: str) -> int:
        added = "jsonb_set(doc, '{amount}', to_jsonb((doc->'amount')::int + 1))"
        return self._execute(f"UPDATE items SET doc = {added} WHERE doc->'city' = %s", [json.dumps(city)]).rowcount

    def delete_city(self, city: str) -> int:
        return self._execute("DELETE FROM items WHERE doc->'city' = %s", [json.dumps(city)]).rowcount

    def rename_note(self) -> int:
        return self._execute(
            "UPDATE items SET doc = doc - 'note' || jsonb_build_object('remark', doc->'note')"
        ).rowcount


class SqliteStore:
    """The module `sqlite3` in this process. Like `Client.local`, it syncs each commit."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._file = folder / "items.db"
        self.open()
        stack.callback(self.close)

    def open(self) -> None:
        self._database = sqlite3.connect(self._file)
        self._database.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
            "CREATE TABLE IF NOT EXISTS items (key TEXT PRIMARY KEY, doc TEXT)"
        )

    def close(self) -> None:
        self._database.close()

    def load(self, items: Items) -> None:
        with self._database:
            rows = ((key, json.dumps(item)) for key, item in items.items())
            self._database.executemany("REPLACE INTO items VALUES (?, ?)", rows)

    def scan(self) -> Items:
        return by_key(json.loads(doc) for (doc,) in self._database.execute("SELECT doc FROM items"))

    def get(self, key: str) -> Item:
        return json.loads(self._database.execute("SELECT doc FROM items WHERE key = ?", [key]).fetchone()[0])

    def set(self, item: Item) -> None:
        self.load(by_key([item]))
