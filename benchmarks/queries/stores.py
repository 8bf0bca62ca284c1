"""Runs a query in Ringhold, MongoDB or PostgreSQL. The other clients are imported late, because they may be missing.

A store starts its servers and loads its tables. Its `run` returns a query's result in the form that the model gives.
"""

import json
import tempfile
import time
import warnings
from collections.abc import Collection, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from operator import itemgetter
from pathlib import Path
from typing import Any, Protocol

from ringhold import Client, Index, RingholdWarning
from ringhold.api.proto.ringhold.v1 import queries_pb2, queries_pb2_grpc
from ringhold.core.wire.channels import open_channel

from ..harness.errors import BenchmarkFailed
from ..systems.mongodb import MongoDbServers
from ..systems.postgresql import PostgreSqlServers
from ..systems.servers import NODES, UNSCRUBBED, Cluster, free_ports
from ..systems.settling import Gateway
from ..versus.drivers import MONGODB_OPTIONS
from ..versus.postgresql_drivers import connection_options
from .model import Case, operators_in
from .workload import INDEXES, Filter, Query, Ticket

TIMEOUT_S = 120.0
PREFIX = "tickets/"
SQL_TYPES = {"archived": "bool", "created": "int", "edits": "int", "owner": "int", "requester": "int", "total": "int"}
SQL_OPERATORS = {
    "$eq": "= %s",
    "$ne": "<> %s",
    "$gte": ">= %s",
    "$lt": "< %s",
    "$in": "= ANY(%s)",
    "$nin": "<> ALL(%s)",
}


class Store(Protocol):
    def run(self, query: Query) -> Any: ...


def check(case: Case, result: Any) -> None:
    """Raises BenchmarkFailed. A query without a limit may return its records in any order."""
    if case.query.action == "find" and not case.query.limit:
        result = sorted(result, key=itemgetter("created"))
    if result != case.result:
        raise BenchmarkFailed(f"a wrong result for {case.query}: {result!r:.300} instead of {case.result!r:.300}")


def seconds_of(store: Store, case: Case) -> float:
    """Raises BenchmarkFailed for a wrong result, and RingholdError for a failed query."""
    began = time.perf_counter()
    result = store.run(case.query)
    seconds = time.perf_counter() - began
    check(case, result)
    return seconds


def new_folder(parent: Path, stack: ExitStack) -> Path:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="run-", dir=parent)))
    folder.chmod(0o711)  # PostgreSQL may run as another user
    return folder


def index_name(fields: Sequence[str]) -> str:
    return "_".join(("by", *fields))


@dataclass
class ShardedTicket:
    __indexes__ = tuple(Index(index_name(each), *each) for each in INDEXES["shards"])

    created: int
    total: int
    archived: bool
    channel: str
    state: str
    owner: int
    requester: int
    tags: list[str]
    tenant: str
    team: str | None
    edits: int
    title: str


class RingholdStore:
    """`tickets` is a view with JSON, and `shards` is a collection."""

    def __init__(self, parent: Path, stack: ExitStack, *, engine: str, nodes: int, source: Path | None = None) -> None:
        enter = stack.enter_context
        enter(warnings.catch_warnings(action="ignore", category=RingholdWarning))  # they say that a query is slow
        self.cluster = enter(Cluster(new_folder(parent, stack), engine, source, nodes=nodes, environment=UNSCRUBBED))
        stack.callback(self.cluster.kill_all)
        self.cluster.wait_until_ready()
        enter(closing(Gateway(self.cluster.addresses[0]))).wait_until_settled()
        self._stub = queries_pb2_grpc.QueriesStub(enter(open_channel(self.cluster.addresses[0])))
        client = enter(Client(self.cluster.addresses, timeout=TIMEOUT_S))
        self.tickets = client.namespace(PREFIX).with_codec("json")
        self._shards = client.collection(ShardedTicket, prefix="shards/", shard_key="tenant")
        self._examined = 0

    def load(self, tickets: Sequence[Ticket], tables: Collection[str]) -> None:
        """Indexes come first, because each later build would rewrite every record."""
        if "tickets" in tables:
            for fields in INDEXES["tickets"]:
                self.tickets.create_index(index_name(fields), fields=fields)
            self.tickets.set_many({f"{each['created']:08}": each for each in tickets})
        if "shards" in tables:
            self._shards.ensure_indexes()
            key_for = self._shards.key_for
            self._shards.set_many({key_for(it["tenant"], f"{it['created']:08}"): ShardedTicket(**it) for it in tickets})

    def run(self, query: Query) -> Any:
        matches = self._query(query)
        match query.action:
            case "find":
                found = [each.value if query.table == "tickets" else vars(each.value) for each in matches]
                self._examined = matches.examined
                return found
            case "count":
                return matches.count()
            case "min" | "max":
                report = matches.aggregate({"end": {f"${query.action}": query.field}})
                self._examined = report.examined
                return report["end"]
            case "sums":
                report = matches.aggregate({"sum": {"$sum": "total"}}, group_by=query.field)
                self._examined = report.examined
                return {each.key: each["sum"] for each in report.groups}
            case "patch":
                return matches.patch(add={"edits": 1})
            case "delete":
                return matches.delete()

    def _query(self, query: Query) -> Any:
        options = {"order_by": f"-{query.field}", "limit": query.limit, "offset": query.offset} if query.limit else {}
        if query.table == "shards":
            wanted = dict(query.filter)
            return self._shards.shard(wanted.pop("tenant")).query(wanted, **options)
        needs_scan = all(operators_in(each).keys() <= {"$ne", "$nin"} for each in query.filter.values())
        return self.tickets.query(query.filter, allow_scan=needs_scan, **options)

    def examined(self, query: Query) -> int | None:
        """What the query that has just run examined. The responses to a write do not say."""
        if query.action != "count":
            return None if query.writes else self._examined
        # The client returns only the count, so plain gRPC repeats the query.
        criteria = queries_pb2.Criteria(filter=json.dumps(query.filter), prefix=PREFIX.encode())
        request, examined = queries_pb2.QueryRequest(criteria=criteria, count_only=True), 0
        while True:
            page = self._stub.Query(request, timeout=TIMEOUT_S)
            examined += page.examined
            if not page.next_page_token:
                return examined
            request.page_token = page.next_page_token


class MongoDbStore:
    def __init__(self, parent: Path, stack: ExitStack) -> None:
        from pymongo import MongoClient

        servers = stack.enter_context(MongoDbServers(new_folder(parent, stack), free_ports(NODES)))
        stack.callback(servers.kill_all)
        servers.wait_until_ready()
        self._database = stack.enter_context(MongoClient(servers.addresses, **MONGODB_OPTIONS)).bench

    def load(self, tickets: Sequence[Ticket], tables: Collection[str]) -> None:
        for table in tables:
            for fields in INDEXES[table]:
                self._database[table].create_index(list(fields))
            self._database[table].insert_many([{"_id": each["created"], **each} for each in tickets])

    def run(self, query: Query) -> Any:
        table, wanted, field = self._database[query.table], query.filter, query.field
        match query.action:
            case "find":
                order = [(field, -1)] if query.limit else None
                return list(table.find(wanted, {"_id": False}, sort=order, limit=query.limit, skip=query.offset))
            case "count":
                return table.count_documents(wanted)
            case "min" | "max":  # its `$min` and `$max` would read every match
                return table.find_one(wanted, sort=[(field, 1 if query.action == "min" else -1)])[field]
            case "sums":
                groups = table.aggregate(
                    [{"$match": wanted}, {"$group": {"_id": f"${field}", "sum": {"$sum": "$total"}}}]
                )
                return {each["_id"]: each["sum"] for each in groups}
            case "patch":
                return table.update_many(wanted, {"$inc": {"edits": 1}}).modified_count
            case "delete":
                return table.delete_many(wanted).deleted_count


def column(field: str) -> str:
    return "(doc->'tags')" if field == "tags" else f"((doc->>'{field}')::{SQL_TYPES.get(field, 'text')})"


def where(wanted: Filter, values: list[Any]) -> str:
    """The filter in SQL. Appends its parameters to `values`."""
    terms = []
    for field, condition in wanted.items():
        if field == "$or":
            terms.append(f"({' OR '.join(where(each, values) for each in condition)})")
            continue
        for name, operand in operators_in(condition).items():
            if operand is None:
                terms.append(f"{column(field)} IS NULL")
            elif field == "tags":
                terms.append(f"{column(field)} @> %s::jsonb")
                values.append(json.dumps(operand if name == "$all" else [operand]))
            else:
                terms.append(f"{column(field)} {SQL_OPERATORS[name]}")
                values.append(operand)
    return " AND ".join(terms) or "true"


class PostgreSqlStore:
    def __init__(self, parent: Path, stack: ExitStack) -> None:
        from psycopg import ClientCursor, connect

        servers = stack.enter_context(PostgreSqlServers(new_folder(parent, stack), free_ports(NODES)))
        servers.wait_until_ready()
        options = connection_options(servers.addresses[0], servers.password)
        # The client fills in the values, because the generic plan of a prepared statement ignores their skew.
        self._cursor = ClientCursor(stack.enter_context(connect(**options)))

    def load(self, tickets: Sequence[Ticket], tables: Collection[str]) -> None:
        for table in tables:
            self._cursor.execute(f"CREATE TABLE {table} (key int PRIMARY KEY, doc jsonb)")
            with self._cursor.copy(f"COPY {table} FROM STDIN") as copy:
                for each in tickets:
                    copy.write_row([each["created"], json.dumps(each)])
            for fields in INDEXES[table]:
                method = "gin" if fields == ("tags",) else "btree"
                self._cursor.execute(f"CREATE INDEX ON {table} USING {method} ({', '.join(map(column, fields))})")
        self._cursor.execute("VACUUM ANALYZE")

    def run(self, query: Query) -> Any:
        values: list[Any] = []
        table, condition, field = query.table, where(query.filter, values), column(query.field)

        def select(columns: str, end: str = "") -> list[Any]:
            return self._cursor.execute(f"SELECT {columns} FROM {table} WHERE {condition} {end}", values).fetchall()

        match query.action:
            case "find":
                page = f"ORDER BY {field} DESC LIMIT {query.limit} OFFSET {query.offset}" if query.limit else ""
                return [each for (each,) in select("doc", page)]
            case "count":
                return select("count(*)")[0][0]
            case "min" | "max":
                return select(f"{query.action}({field})")[0][0]
            case "sums":
                return dict(select(f"{field}, sum({column('total')})", "GROUP BY 1"))
            case "patch":
                edited = f"doc || jsonb_build_object('edits', {column('edits')} + 1)"
                return self._cursor.execute(f"UPDATE {table} SET doc = {edited} WHERE {condition}", values).rowcount
            case "delete":
                return self._cursor.execute(f"DELETE FROM {table} WHERE {condition}", values).rowcount
