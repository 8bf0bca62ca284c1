"""The drill's orders in each system's blocking client, for the benchmarks `maintenance` and `ycsb`.

The drivers import their client when they start, because it may be missing.
"""

import json
from collections.abc import Mapping
from typing import Any, TypeAlias

from ringhold import Client, Set
from ringhold.api._internal.wire.channels import open_channel
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ScrubRequest
from ringhold.api.proto.ringhold.v1.cluster_pb2_grpc import ClusterStub

from ..copies.records import PREFIX, key_of, order_of
from ..errors import BenchmarkFailed
from .drivers import MONGODB_OPTIONS, Access, raise_errors
from .postgresql_drivers import connection_options
from .program import LOAD_BATCH

Order: TypeAlias = dict[str, Any]


def index_name(*fields: str) -> str:
    return "_".join(("by", *fields))


def compact_json(order: Order) -> str:
    return json.dumps(order, separators=(",", ":"))


def load_orders(driver: Any, numbers: range) -> None:
    for first in range(0, len(numbers), LOAD_BATCH):
        batch = numbers[first : first + LOAD_BATCH]
        driver.load({key_of(number): order_of(number, 0) for number in batch})


class RingholdOrders:
    def __init__(self, access: Access) -> None:
        self._first_node = access.addresses[0]
        self._client = Client(access.addresses, **access.for_ringhold())
        self._orders = self._client.with_codec("json")
        self.close = self._client.close

    def load(self, orders: Mapping[bytes, bytes]) -> None:
        raise_errors(self._client.batch([Set(key, value) for key, value in orders.items()]))

    def read(self, key: bytes) -> Order:
        return self._orders.get(key).value

    def update(self, key: bytes, order: Order) -> None:
        self._orders.set(key, order)

    def create_index(self, *fields: str) -> None:
        self._client.create_index(index_name(*fields), prefix=PREFIX, fields=fields)

    def drop_index(self, *fields: str) -> None:
        if not self._client.drop_index(index_name(*fields)):
            raise BenchmarkFailed(f"Ringhold has no index on {fields}")

    def scrub(self, stored: int) -> None:
        with open_channel(self._first_node) as channel:
            reports = list(ClusterStub(channel).Scrub(ScrubRequest()))
        damage = [each for report in reports for each in report.damage]
        if damage or reports[-1].records < stored:
            raise BenchmarkFailed(f"the scrub read {reports[-1].records} of {stored} records, and found {damage}")


class EtcdOrders:
    def __init__(self, access: Access) -> None:
        from aetcd import rpc

        channel = open_channel(access.addresses[0])
        self._rpc, self._kv, self.close = rpc, rpc.KVStub(channel), channel.close

    def load(self, orders: Mapping[bytes, bytes]) -> None:
        request = self._rpc.TxnRequest()
        for key, value in orders.items():
            request.success.add(request_put=self._rpc.PutRequest(key=key, value=value))
        self._kv.Txn(request)

    def read(self, key: bytes) -> Order:
        return json.loads(self._kv.Range(self._rpc.RangeRequest(key=key)).kvs[0].value)

    def update(self, key: bytes, order: Order) -> None:
        self._kv.Put(self._rpc.PutRequest(key=key, value=compact_json(order).encode()))


class MongoDbOrders:
    def __init__(self, access: Access) -> None:
        from pymongo import MongoClient

        client = MongoClient(list(access.addresses), **MONGODB_OPTIONS)
        self._orders, self.close = client.bench.orders, client.close

    def load(self, orders: Mapping[bytes, bytes]) -> None:
        self._orders.insert_many([{"_id": key, **json.loads(value)} for key, value in orders.items()], ordered=False)

    def read(self, key: bytes) -> Order:
        order = self._orders.find_one({"_id": key})
        del order["_id"]
        return order

    def update(self, key: bytes, order: Order) -> None:
        if not self._orders.replace_one({"_id": key}, order).matched_count:
            raise BenchmarkFailed(f"MongoDB lacks {key!r}")

    def create_index(self, *fields: str) -> None:
        self._orders.create_index([*fields, "_id"], name=index_name(*fields))

    def drop_index(self, *fields: str) -> None:
        self._orders.drop_index(index_name(*fields))

    def scrub(self, stored: int) -> None:
        result = self._orders.database.command("validate", self._orders.name)
        if not result["valid"] or result["nrecords"] != stored:
            raise BenchmarkFailed(f"validate did not find {stored} intact documents: {result}")


class PostgreSqlOrders:
    def __init__(self, access: Access) -> None:
        from psycopg import connect

        connection = connect(**connection_options(access.addresses[0], access.token))
        self._cursor, self.close = connection.cursor(), connection.close

    def load(self, orders: Mapping[bytes, bytes]) -> None:
        with self._cursor.copy("COPY order_docs FROM STDIN") as copy:
            for key, value in orders.items():
                copy.write_row((key, value.decode()))

    def read(self, key: bytes) -> Order:
        return self._cursor.execute("SELECT doc FROM order_docs WHERE key = %s", [key]).fetchone()[0]

    def update(self, key: bytes, order: Order) -> None:
        self._cursor.execute("UPDATE order_docs SET doc = %s WHERE key = %s", [compact_json(order), key])
        if not self._cursor.rowcount:
            raise BenchmarkFailed(f"PostgreSQL lacks {key!r}")

    def create_index(self, *fields: str) -> None:
        """CONCURRENTLY, because the other systems also accept writes during a build."""
        columns = ", ".join("((doc->'total')::int)" if each == "total" else f"(doc->>'{each}')" for each in fields)
        self._cursor.execute(f"CREATE INDEX CONCURRENTLY {index_name(*fields)} ON order_docs ({columns}, key)")

    def drop_index(self, *fields: str) -> None:
        self._cursor.execute(f"DROP INDEX CONCURRENTLY {index_name(*fields)}")

    def scrub(self, stored: int) -> None:
        """`bt_index_check` raises an error if an index is damaged or lacks a row."""
        self._cursor.execute("CREATE EXTENSION IF NOT EXISTS amcheck")
        if damage := self._cursor.execute("SELECT msg FROM verify_heapam('order_docs')").fetchall():
            raise BenchmarkFailed(f"amcheck found damage among {stored} rows: {damage}")
        indexes = "pg_index WHERE indrelid = 'order_docs'::regclass"
        self._cursor.execute(f"SELECT bt_index_check(indexrelid, heapallindexed => true) FROM {indexes}")


ORDER_DRIVERS: Mapping[str, type] = {
    "ringhold": RingholdOrders,
    "etcd": EtcdOrders,
    "mongodb": MongoDbOrders,
    "postgresql": PostgreSqlOrders,
}
