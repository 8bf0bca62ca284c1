"""The calls that take paths and operands, through each interface. Operands are given as a Python program has them.

`patch` returns whether it has succeeded. `query` returns the values, cut to one path, and needs an index for an order.
"""

import json
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import grpc

from ringhold import CompareField, Conflict
from ringhold.api.proto.ringhold.v1 import (
    indexes_pb2,
    indexes_pb2_grpc,
    kv_pb2,
    kv_pb2_grpc,
    queries_pb2,
    queries_pb2_grpc,
)
from ringhold.core.language.filters.parsing import filter_text

TIMEOUT_S = 60


def text_of(operand):
    """In Extended JSON."""
    return json.dumps(json.loads(filter_text({"operand": operand}))["operand"])


class Python:
    def __init__(self, client):
        self._client = client

    def create_index(self, name, prefix, field):
        self._client.create_index(name, prefix=prefix, fields=[field], unique=True)

    def query(self, prefix, wanted, path, *order):
        found = self._client.query(wanted, prefix=prefix, fields=[path], order_by=order or None, allow_scan=True)
        return [json.loads(each.value) for each in found]

    def group_sizes(self, prefix, field):
        result = self._client.aggregate({}, group_by=[field], prefix=prefix, allow_scan=True)
        return [each.count for each in result.groups]

    def equals(self, key, path, operand):
        return self._client.transact().when(CompareField(key, path, "==", operand)).commit().succeeded

    def patch(self, key, edit, path, operand):
        try:
            return bool(self._client.patch(key, **{edit: {path: operand}}))
        except Conflict:
            return False

    def patch_matches(self, prefix, wanted, edit, path, operand):
        self._client.patch_matches(wanted, prefix=prefix, allow_scan=True, **{edit: {path: operand}})


class Grpc:
    def __init__(self, channel):
        self._records = kv_pb2_grpc.KVStub(channel)
        self._queries = queries_pb2_grpc.QueriesStub(channel)
        self._indexes = indexes_pb2_grpc.IndexesStub(channel)

    def _pages(self, method, prefix, wanted, **fields):
        criteria = {"filter": text_of(wanted), "prefix": prefix.encode(), "allow_scan": True}
        request = getattr(queries_pb2, f"{method}Request")(criteria=criteria, **fields)
        pages = []
        while not pages or request.page_token:
            pages.append(getattr(self._queries, method)(request, TIMEOUT_S))
            request.page_token = pages[-1].next_page_token
        return pages

    def _edits(self, edit, path, operand):
        forms = ("operand", "converting_operand") if isinstance(operand, list) else ("operand",)
        operands = dict.fromkeys(forms, text_of(operand).encode())
        return {"fields": [{"kind": f"EDIT_KIND_{edit.upper()}", "path": path, **operands}]}

    def create_index(self, name, prefix, field):
        definition = {"name": name, "prefix": prefix.encode(), "fields": [field], "unique": True}
        self._indexes.CreateIndex(indexes_pb2.CreateIndexRequest(definition=definition), TIMEOUT_S)

    def query(self, prefix, wanted, path, *order):
        pages = self._pages("Query", prefix, wanted, fields=[path], order_by=order)
        return [json.loads(each.value) for page in pages for each in page.records]

    def group_sizes(self, prefix, field):
        pages = self._pages("Aggregate", prefix, {}, aggregation={"group_by": [field]})
        groups = [group for page in pages for part in page.parts for group in part.groups]
        return [sum(each.count for each in groups if each.key[0] == key) for key in {each.key[0] for each in groups}]

    def equals(self, key, path, operand):
        relation = {"field": path, "operator": "OPERATOR_EQUAL", "operand": text_of(operand)}
        request = kv_pb2.TransactRequest(when=[{"key": key.encode(), "relation": relation}])
        return self._records.Transact(request, TIMEOUT_S).succeeded

    def patch(self, key, *edit):
        try:
            self._records.Patch(kv_pb2.PatchRequest(key=key.encode(), edits=self._edits(*edit)), TIMEOUT_S)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
                raise
            return False
        return True

    def patch_matches(self, prefix, wanted, *edit):
        self._pages("PatchMatches", prefix, wanted, edits=self._edits(*edit))


class Rest:
    def __init__(self, address):
        self._address = address

    def _call(self, route, body=None, method=None):
        headers = {"Content-Type": "application/json"}
        request = Request(f"http://{self._address}/v1/{route}", body and text_of(body).encode(), headers, method=method)
        with urlopen(request, timeout=TIMEOUT_S) as response:
            return json.load(response)

    def create_index(self, name, prefix, field):
        self._call(f"definitions/{name}", {"prefix": prefix, "fields": [field], "unique": True}, "PUT")

    def query(self, prefix, wanted, path, *order):
        given = {"prefix": prefix, "filter": text_of(wanted), "fields": path, "order_by": order, "allow_scan": "true"}
        return [json.loads(each["value"]) for each in self._call(f"query?{urlencode(given, doseq=True)}")["records"]]

    def group_sizes(self, prefix, field):
        result = self._call("aggregate", {"prefix": prefix, "group_by": [field], "measures": {}, "allow_scan": True})
        return [each["count"] for each in result["groups"]]

    def equals(self, key, path, operand):
        comparison = {"key": key, "field": path, "operator": "==", "operand": operand}
        return self._call("txn", {"when": [comparison]})["succeeded"]

    def patch(self, key, edit, path, operand):
        try:
            return bool(self._call(f"patch/{key}", {edit: {path: operand}}))
        except HTTPError as error:
            with error:
                if b"RECORD_NOT_PATCHABLE" not in error.read():
                    raise
            return False

    def patch_matches(self, prefix, wanted, edit, path, operand):
        body = {"prefix": prefix, "filter": wanted, "allow_scan": True, edit: {path: operand}}
        while token := self._call("patch-matches", body).get("next_page_token"):
            body["page_token"] = token


class CommandLine:
    def __init__(self, run):
        self._run = run

    def _lines(self, *words):
        done = self._run(*words, "-o", "json")
        assert done.code == 0, done.err
        return list(map(json.loads, done.out.splitlines()))

    def _flag(self, edit, path, operand):
        value = operand[0] if isinstance(operand, list) else operand
        return f"--{edit.removesuffix('imum').replace('_', '-')}={path}={text_of(value)}"

    def create_index(self, name, prefix, field):
        self._lines("index", "create", name, "--prefix", prefix, "--field", field, "--unique")

    def query(self, prefix, wanted, path, *order):
        words = "--prefix", prefix, "--field", path, "--allow-scan", *(f"--order-by={each}" for each in order)
        return [json.loads(each["value"]) for each in self._lines("query", text_of(wanted), *words)]

    def group_sizes(self, prefix, field):
        (result,) = self._lines("aggregate", "--prefix", prefix, "--by", field, "--allow-scan")
        return [each["count"] for each in result["groups"]]

    def equals(self, key, path, operand):
        done = self._run("txn", "-o", "json", stdin=f"field('{key}', '{path}') == {text_of(operand)}\n".encode())
        assert done.out, done.err
        return json.loads(done.out)["succeeded"]

    def patch(self, key, *edit):
        done = self._run("patch", key, self._flag(*edit))
        assert done.code == 0 or "is not an object" in done.err, done.err
        return done.code == 0

    def patch_matches(self, prefix, wanted, *edit):
        self._lines("patch-matches", text_of(wanted), "--prefix", prefix, "--allow-scan", "--yes", self._flag(*edit))
