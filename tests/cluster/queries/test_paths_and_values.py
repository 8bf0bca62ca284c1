"""One table of paths and values runs through every feature and every interface of a real node."""

from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import grpc
import pytest
from support.command_line import runner_for
from support.value_interfaces import CommandLine, Grpc, Python, Rest

from ringhold import Client, DuplicateValue

pytestmark = pytest.mark.long


class Case(NamedTuple):
    """`steps` has the names and positions of `path`. The stored values `equal` and `twin` both equal the operand."""

    path: str
    steps: tuple[str | int, ...]
    conversion: str
    operand: Any
    equal: Any
    twin: Any
    greater: Any

    def document(self, value):
        for step in reversed(self.steps):
            value = {step: value} if isinstance(step, str) else [*[None] * step, value]
        return value


NOON = datetime(2026, 3, 2, 12, tzinfo=UTC)
TIMES = ("2026-03-02T14:00:00+02:00", "2026-03-02T12:00:00Z", "2026-03-02T09:00:00-05:00")
CASES = {
    "dot": Case(r"hits.example\.org", ("hits", "example.org"), "", 5, 5.0, 5, 10),
    "colon": Case(r"feed\:rss", ("feed:rss",), ":number", Decimal("9.5"), "9.50", 9.5, "100.00"),
    "bracket": Case(r"row\[0].\*", ("row[0]", "*"), ":datetime", NOON, *TIMES),
    "dollar": Case(r"\$id", ("$id",), ":uuid", UUID(int=10), "0" * 31 + "A", str(UUID(int=10)), "f" * 32),
    "digits": Case("laps.0", ("laps", "0"), "", "z", "z", "z", "ü"),
    "position": Case("laps.0", ("laps", 0), "", 5, 5.0, 5, 10),
    "positions": Case("a.1.0.b", ("a", 1, 0, "b"), ":number", Decimal("9.5"), 9.5, "9.50", "10"),
}
each_case = pytest.mark.parametrize("case", CASES.values(), ids=CASES)


@pytest.fixture(scope="module")
def client(shared_one):
    with Client([shared_one.grpc], timeout=60) as connected:
        yield connected


@pytest.fixture(params=["python", *(pytest.param(each, marks=pytest.mark.long) for each in ("grpc", "rest", "cli"))])
def calls(request, shared_one, client, monkeypatch, capsysbinary):
    with grpc.insecure_channel(shared_one.grpc) as channel:
        command_line = CommandLine(runner_for([shared_one.grpc], monkeypatch, capsysbinary))
        interfaces = {
            "python": Python(client),
            "grpc": Grpc(channel),
            "rest": Rest(shared_one.http),
            "cli": command_line,
        }
        yield interfaces[request.param]


@each_case
def test_all_reads_find_the_same_field_and_value(case, calls, client, request):
    """Filters, projections, comparisons, groups, orders and unique indexes."""
    name = request.node.callspec.id
    prefix, path, field = f"read/{name}/", case.path, case.path + case.conversion
    records = client.with_codec("json").namespace(prefix)
    equal, twin, greater = documents = list(map(case.document, (case.equal, case.twin, case.greater)))
    for key, document in zip("bca", documents, strict=True):
        records.set(key, document | {"other": 1})
    assert calls.query(prefix, {path: case.operand}, path) == [equal, twin]
    assert calls.query(prefix, {path: {"$gt": case.operand}}, path) == [greater]
    assert [calls.equals(prefix + key, path, case.operand) for key in "bca"] == [True, True, False]
    assert sorted(calls.group_sizes(prefix, field)) == [1, 2]

    records.delete("c")
    calls.create_index(name, prefix, field)
    client.create_index(name, prefix=prefix, fields=[field], unique=True)  # it waits for the build
    assert calls.query(prefix, {path: {"$gte": case.operand}}, path, field) == [equal, greater]
    with pytest.raises(DuplicateValue):
        records.set("c", twin)


@pytest.mark.exhaustive
@each_case
def test_all_patches_change_the_field_that_a_filter_finds(case, calls, client):
    """Or they refuse its path, if that leads into a list."""
    records = client.with_codec("json")
    key, path = "patched", case.path
    listed = [case.equal, case.greater, case.twin]
    edits = [
        ("remove", [case.operand], listed, [case.greater]),
        ("remove_where", {"$eq": case.operand}, listed, [case.greater]),
        ("add_missing", [case.operand], [case.equal], [case.equal]),
        ("add", 1, 5, 6),
        ("maximum", "100.00", "20.90", "100.00"),
    ]
    if not isinstance(case.operand, UUID):
        edits += [("maximum", case.operand, case.greater, case.greater), ("minimum", case.operand, *[case.equal] * 2)]
    is_possible = int not in map(type, case.steps)
    for edit, operand, before, after in edits:
        records.set(key, case.document(before))
        assert calls.patch(key, edit, path, operand) == is_possible, edit
        assert records.get(key).value == case.document(after if is_possible else before), edit
        if is_possible:
            records.set(key, case.document(before))
            calls.patch_matches(key, {path: before}, edit, path, operand)
            assert records.get(key).value == case.document(after), edit
