"""One script runs against Ringhold and against etcd. docs/guide/migrating.md explains the differences."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest
from support.nodes import node_processes, running_nodes

from benchmarks.systems import etcd
from benchmarks.systems.servers import WITHOUT_PROXIES
from ringhold import Client, Compare, Delete, Get, InvalidRequest, Operation, Record, Set
from ringhold.core.language.keys import prefix_end

pytestmark = pytest.mark.long

SCRIPT = [
    line.split(" -> ") for line in Path(__file__).with_name("etcd_script.txt").read_text("utf-8").splitlines()[2:]
]


def parts(text: str) -> list[tuple[str, str, str]]:
    """(key, sign, value). Comparisons: `!` absent, `=` value, `@` version. Steps: `!` delete, `=` put, else get."""
    return [] if text == "-" else re.findall(r"([^,!=@]+)([!=@]?)([^,]*)", text)


def shown(record: Record | dict[str, Any] | None) -> str:
    if record is None:
        return "-"
    return (record.value if isinstance(record, Record) else b64decode(record.get("value", ""))).decode() or "_"


class Ringhold:
    """The operations of the script."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def run(self, words: list[str]) -> list[str]:  # noqa: C901, PLR0912 - one case for each operation
        client = self._client
        match words:
            case "get", key:
                return [shown(client.get(key, default=None))]
            case "put", key, value:
                return [shown(client.set(key, value, return_previous=True).previous)]
            case "del", key:
                return [shown(client.delete(key, return_previous=True).previous)]
            case "range", start, end:
                return [each.key.decode() for each in client.scan(start=start, end=end)]
            case "prefix", prefix:
                return [each.key.decode() for each in client.scan(prefix=prefix)]
            case "last", prefix, limit:
                return [each.key.decode() for each in client.scan(prefix=prefix, descending=True, limit=int(limit))]
            case "count", prefix:
                return [str(client.count(prefix=prefix))]
            case "clear", prefix:
                return [str(client.delete_range(prefix=prefix))]
            case "txn", when, then, otherwise:
                transaction = client.transact().when(*(self._comparison(*each) for each in parts(when)))
                done = transaction.then(*self._steps(then)).otherwise(*self._steps(otherwise)).commit()
                return [
                    "then" if done.succeeded else "else",
                    *(shown(r) for r in done.results if not isinstance(r, int)),
                ]
            case "events", count:
                changes = islice(self._watch, int(count))
                return [f"{c.kind}:{c.key.decode()}:{shown(c.previous)}:{shown(c.record)}" for c in changes]
            case "expires", key:
                return [str(client.get(key).ttl_s is not None)]
            case "mark", key:
                self._version = client.get(key).version
            case "watch", prefix:
                self._watch: Iterator[Any] = client.watch(prefix=prefix, with_previous=True)
            case "lease", key, seconds:
                client.set(key, "v", ttl=int(seconds))
        return []

    def _comparison(self, key: str, sign: str, value: str) -> Compare:
        if sign == "@":
            return Compare(key, version=self._version)
        return Compare(key, value=value) if sign == "=" else Compare(key, exists=False)

    def _steps(self, text: str) -> list[Operation]:
        return [
            Set(key, value) if sign == "=" else Delete(key) if sign else Get(key) for key, sign, value in parts(text)
        ]


class Etcd:
    """The same operations through etcd's JSON gateway."""

    def __init__(self, address: str, stack: ExitStack) -> None:
        self._address = address
        self._stack = stack

    def run(self, words: list[str]) -> list[str]:  # noqa: C901, PLR0912 - one case for each operation
        match words:
            case "get", key:
                return [shown(self._get(key))]
            case "put", key, value:
                return [
                    shown(self._call("kv/put", key=key.encode(), value=value.encode(), prev_kv=True).get("prev_kv"))
                ]
            case "del", key:
                return [
                    shown(each)
                    for each in self._call("kv/deleterange", key=key.encode(), prev_kv=True).get("prev_kvs", ())
                ]
            case "range", start, end:
                return self._keys(key=start.encode(), range_end=end.encode())
            case "prefix", prefix:
                return self._keys(**with_prefix(prefix))
            case "last", prefix, limit:
                return self._keys(**with_prefix(prefix), sort_order="DESCEND", limit=limit)
            case "count", prefix:
                return [self._call("kv/range", **with_prefix(prefix), count_only=True)["count"]]
            case "clear", prefix:
                return [self._call("kv/deleterange", **with_prefix(prefix)).get("deleted", "0")]
            case "txn", when, then, otherwise:
                compare = [self._comparison(*each) for each in parts(when)]
                done = self._call("kv/txn", compare=compare, success=self._steps(then), failure=self._steps(otherwise))
                reads = [each["response_range"] for each in done.get("responses", ()) if "response_range" in each]
                return ["then" if done.get("succeeded") else "else", *(shown(r.get("kvs", [None])[0]) for r in reads)]
            case "events", count:
                return list(map(event_text, islice(self._watch, int(count))))
            case "expires", key:
                return [str("lease" in self._get(key))]
            case "mark", key:
                self._version = self._get(key)["mod_revision"]
            case "watch", prefix:
                stream = self._open("watch", create_request={**with_prefix(prefix), "prev_kv": True})
                assert json.loads(stream.readline())["result"]["created"]
                self._watch: Iterator[Any] = (each for line in stream for each in json.loads(line)["result"]["events"])
            case "lease", key, seconds:
                self._call("kv/put", key=key.encode(), value=b"v", lease=self._call("lease/grant", TTL=seconds)["ID"])
        return []

    def _open(self, path: str, **request: Any) -> Any:
        body = json.dumps(request, default=lambda each: b64encode(each).decode()).encode()
        try:
            return self._stack.enter_context(WITHOUT_PROXIES.open(f"http://{self._address}/v3/{path}", body, 30))
        except HTTPError as error:
            self._stack.callback(error.close)
            raise

    def _call(self, path: str, **request: Any) -> Any:
        return json.load(self._open(path, **request))

    def _get(self, key: str) -> Any:
        return self._call("kv/range", key=key.encode()).get("kvs", [None])[0]

    def _keys(self, **request: Any) -> list[str]:
        return [b64decode(each["key"]).decode() for each in self._call("kv/range", **request).get("kvs", ())]

    def _comparison(self, key: str, sign: str, value: str) -> dict[str, Any]:
        if sign == "=":
            return {"key": key.encode(), "target": "VALUE", "value": value.encode()}
        return {"key": key.encode(), "target": "MOD", "mod_revision": self._version if sign == "@" else 0}

    def _steps(self, text: str) -> list[dict[str, Any]]:
        names = {"=": "request_put", "!": "request_delete_range", "": "request_range"}
        return [
            {names[sign]: {"key": key.encode()} | ({"value": value.encode()} if value else {})}
            for key, sign, value in parts(text)
        ]


def with_prefix(prefix: str) -> dict[str, Any]:
    return {"key": prefix.encode(), "range_end": prefix_end(prefix.encode())}


def event_text(event: dict[str, Any]) -> str:
    kind, record = ("delete", None) if event.get("type") == "DELETE" else ("set", event["kv"])
    return f"{kind}:{b64decode(event['kv']['key']).decode()}:{shown(event.get('prev_kv'))}:{shown(record)}"


def check_script(store: Ringhold | Etcd, column: int) -> None:
    assert len(SCRIPT) >= 60
    for operation, answers in SCRIPT:
        words = ["" if each == "_" else each for each in operation.split()]
        if words[0] == "large":
            words = ["put", words[1], "x" * int(words[2])]
        try:
            answer = " ".join(store.run(words)) or "-"
        except InvalidRequest, HTTPError:
            answer = "error"
        assert answer == answers.split(" | ")[column], operation


def test_ringhold_answers_as_the_script_says(tmp_path: Path) -> None:
    """With the first of two answers."""
    with running_nodes(node_processes(tmp_path, 1)) as (node,), Client(node.grpc) as client:
        check_script(Ringhold(client), 0)


@pytest.mark.long
@pytest.mark.skipif(not etcd.is_installed(), reason="needs etcd: make test-tools")
def test_etcd_answers_as_the_script_says(tmp_path: Path) -> None:
    """With the last one."""
    with etcd.EtcdServers(tmp_path / "etcd") as servers, ExitStack() as stack:
        servers.wait_until_ready()
        check_script(Etcd(servers.addresses[0], stack), -1)
