"""The heaviest legal records, and each operation on as many of them as one request may name. See stalls.py."""

import json
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request

from ringhold import Between, Client, Compare, CompareField, Delete, Get, Overloaded, Patch, RingholdError, Set, Touch
from ringhold.api.client.operations import Operation
from ringhold.api.limits import Limits
from ringhold.core.language.documents.merge_patch import SUMS_MAX
from ringhold.core.language.indexes.field_values import ELEMENTS_MAX, ENTRIES_MAX, FIRST_ENTRIES_MAX
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_PER_KEY_MAX
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX, TRANSACTION_WRITES_MAX
from ringhold.node.state.statemachine.branches import NAMED_BYTES_MAX

from ..systems.servers import WITHOUT_PROXIES

LIMITS = Limits()
PREFIX = "heavy/"
TIMEOUT_S = 60.0
PAUSE_S = 0.2
LARGEST_TRANSACTION = "largest transaction"
LAST_OPERATION = "transaction of Deletes"
"""The only one of `Caller.operations` that removes records."""


def compact(document: object) -> str:
    return json.dumps(document, separators=(",", ":"))


@dataclass(frozen=True, kw_only=True)
class Shape:
    """Records that are heavy in one way. `records` is how many of them one caller stores.

    `value` and `explicit` take the number of a write, and give other index entries for each. `declared` has the fields
    of each declared index. `per_request` limits a batch or a transaction, if its size does not. All records
    match `filter`. With `is_partial`, the indexes have it, so that writes, builds, scrubs and restores test it too.
    """

    records: int
    value: Callable[[int], str] = lambda _: "{}"
    explicit: Callable[[int], Mapping[str, list[str]]] = lambda _: {}
    declared: Sequence[Sequence[str]] = ()
    filter: Mapping[str, object] = field(default_factory=lambda: {"t": {"$ne": -1}, "a.b.c.rest": {"$ne": 1}})
    is_partial: bool = False
    is_unique: bool = False
    key_bytes: int = 0
    per_request: int = LIMITS.batch_operations_max


def tags(write: int, count: int, size: int = 0) -> list[str]:
    return [f"{write:x}.{number:x}".ljust(size, "t") for number in range(count)]


MEMBERS = ",".join(f'"{number:x}":0' for number in range(108_000))
SUMS = {f"s{number}": 1 for number in range(SUMS_MAX)}
SUMMING_MAX = 320
"""Patches with SUMS in one request, which has at most 64,000 fields."""
ZEROS = ",".join("0" * 450_000)


def many_members(write: int) -> str:
    return f'{{"t":{write},{MEMBERS}}}'


def nested(write: int) -> str:
    """Each of the four levels is parsed again for each field."""
    leaves = {
        f"f{number}": [write + each / 8 if number % 4 == 0 else write for each in range(100)] for number in range(128)
    }
    return compact({"a": {"b": {"c": {**leaves, "rest": []}}}}).replace("[]", f"[{ZEROS}]")


def slow_to_test(elements: Sequence[object], wanted: Mapping[str, object], *, is_partial: bool = True) -> Shape:
    """One record whose list `u` keeps a filter busy for several times as long as a node may stall."""
    return Shape(
        records=1,
        value=lambda write: compact({"t": write, "u": elements}),
        declared=[["t"]],
        filter=wanted,
        is_partial=is_partial,
    )


SAME_HASH = [sys.hash_info.modulus * number for number in range(1, 1_000)]
LONG_INTEGER = sys.hash_info.modulus * 10**3_900
DAY_IN_BERLIN = {"$date": "2020-01-01", "$zone": "CET-1CEST,M3.5.0,M10.5.0/3"}
DAYS_IN_ZONES = [
    {"$date": "2020-01-01", "$zone": f"AAA-{each // 100}:{each % 50:02}BBB,M{3 + each // 50 % 2}.5.0,M9.5.0"}
    for each in range(1_000)
]

SHAPES: Mapping[str, Shape] = {
    "small indexed records": Shape(records=1_000, value=lambda write: compact({"t": write}), declared=[["t"]]),
    "values of 1 MiB": Shape(records=16, value=many_members, declared=[["t"]]),
    "32 explicit entries": Shape(records=1_000, explicit=lambda write: {"i0": tags(write, 32)}),
    "explicit entries, keys of 4 KiB": Shape(
        records=96, explicit=lambda write: {"i0": tags(write, 32, 800)}, key_bytes=LIMITS.key_bytes_max
    ),
    "arrays of 1,000 elements": Shape(
        records=1_000,
        value=lambda write: compact({"t": [(write + number) % 10 for number in range(ELEMENTS_MAX)]}),
        declared=[["t"]],
    ),
    "4,096 derived entries": Shape(
        records=16,
        value=lambda write: compact({"t": tags(write, FIRST_ENTRIES_MAX)}),
        declared=[["t"]] * DEFINITIONS_PER_KEY_MAX,
        per_request=6,
    ),
    "4,096 entries, keys of 4 KiB": Shape(
        records=3,
        value=lambda write: compact({"t": tags(write, FIRST_ENTRIES_MAX)}),
        declared=[["t"]] * DEFINITIONS_PER_KEY_MAX,
        key_bytes=LIMITS.key_bytes_max,
    ),
    "240 entries, keys of 4 KiB": Shape(
        records=32,
        value=lambda write: compact({"t": tags(write, 120)}),
        declared=[["t"]] * 2,
        key_bytes=LIMITS.key_bytes_max,
    ),
    "128 fields in a nested MiB": Shape(
        records=3,
        value=nested,
        declared=[[f"a.b.c.f{4 * index + each}" for each in range(4)] for index in range(DEFINITIONS_PER_KEY_MAX)],
    ),
    "128 unique values": Shape(
        records=16,
        value=lambda write: compact({"t": tags(write, FIRST_ENTRIES_MAX)}),
        declared=[["t"]],
        is_unique=True,
        per_request=8,
    ),
    "5,000 entries of long lists": Shape(
        records=4,
        value=lambda write: compact({"t": tags(write, ENTRIES_MAX, 120)}),
        declared=[["t"]] * 5,
        per_request=1,
    ),
    "1,000 unique values": Shape(
        records=4,
        value=lambda write: compact({"t": tags(write, ENTRIES_MAX)}),
        declared=[["t"]],
        is_unique=True,
        per_request=1,
    ),
    "filter of 60 pairs": slow_to_test([[1, 2]] * 4_000, {"u": {"$nin": [[100, number] for number in range(60)]}}),
    "filter of repeated nulls": slow_to_test([0] * 200_000, {"u": {"$nin": [None] * 180}}),
    "filter through empty lists": slow_to_test([{"b": []}] * 100_000, {"u.b.c": {"$ne": 1}, "u.b.d": {"$ne": 1}}),
    "filter of days in a zone": slow_to_test(["2021-03-03T10:00"] * 8_000, {"u": {"$ne": DAY_IN_BERLIN}}),
    "filter of long texts as numbers": slow_to_test(
        ["1" * 1_020 + "x"] * 1_000, {"u": {"$ne": {"$numberDecimal": "1"}}}
    ),
    # These are too long for the definition of an index.
    "filter of numbers with one hash": slow_to_test([LONG_INTEGER] * 50, {"u": {"$nin": SAME_HASH}}, is_partial=False),
    "filter of 999 lists": slow_to_test(
        [[LONG_INTEGER]], {"u": {"$nin": [[each] for each in SAME_HASH]}}, is_partial=False
    ),
    "filter of one long list": slow_to_test(
        [["2020-01-01T10:00"] * 999 + [0]] * 5, {"u": {"$ne": [DAY_IN_BERLIN] * 1_000}}, is_partial=False
    ),
    "filter of 1,000 zones": slow_to_test(["2021-03-03T10:00"] * 5, {"u": {"$nin": DAYS_IN_ZONES}}, is_partial=False),
}


@dataclass
class Caller:
    """One caller with its own records, all in one partition. `results` counts its operations by their reason."""

    client: Client
    http: str
    shape: Shape
    number: int
    results: Counter[str] = field(default_factory=Counter)
    writes: int = 0

    @property
    def tag(self) -> str:
        return f"c{self.number}"

    @property
    def prefix(self) -> str:
        return f"{PREFIX}{{{self.tag}}}"

    @property
    def keys(self) -> list[str]:
        return [f"{self.prefix}{each:04}".ljust(self.shape.key_bytes, "k") for each in range(self.shape.records)]

    @property
    def criteria(self) -> Mapping[str, Any]:
        return {"filter": self.shape.filter, "prefix": self.prefix, "allow_scan": True}

    def operations(self) -> Mapping[str, Callable[[], object]]:
        """In this order, each finds the records that it needs."""
        return {
            "batch of Sets": self.store,
            "batch that replaces, watched": self.replace_watched,
            "batch by REST": self.store_by_rest,
            "batch of Gets": lambda: self.batch(map(Get, self.keys)),
            "batch of Touches": lambda: self.batch(Touch(key, 3_600) for key in self.keys),
            "batch of Patches": lambda: self.batch(Patch(key, {"p": 1}) for key in self.keys),
            "batch of Patches with sums": lambda: self.batch(Patch(key, add=SUMS) for key in self.keys[:SUMMING_MAX]),
            "queries and counts": self.query,
            "reads by filter": self.read_by_filter,
            "aggregate by filter": lambda: self.count(
                lambda: self.client.aggregate(measures={"n": {"$count": "t"}}, **self.criteria)
            ),
            "patch by filter": lambda: self.count(lambda: self.client.patch_matches(merge={"p": 3}, **self.criteria)),
            "scan": lambda: self.count(lambda: list(self.client.scan(prefix=self.prefix, page_size=1_000))),
            "transaction that compares": lambda: self.transact(lambda key: CompareField(key, "t", "!=", None)),
            "transaction of Touches": lambda: self.transact(lambda key: Touch(key, 3_600)),
            "transaction of Patches": lambda: self.transact(lambda key: Patch(key, {"p": 2})),
            "transaction of Sets": lambda: self.transact(self.new_set),
            "transaction over partitions": lambda: self.transact(self.new_set, home=f"home/{self.number}"),
            LARGEST_TRANSACTION: lambda: self.transact(self.new_set, reads=TRANSACTION_READS_MAX),
            f"{LARGEST_TRANSACTION}, prepared": lambda: self.transact(
                self.new_set, home=f"home/{self.number}", reads=TRANSACTION_READS_MAX
            ),
            LAST_OPERATION: lambda: self.transact(Delete),
        }

    def deletions(self) -> Mapping[str, Callable[[], object]]:
        """Each needs all records."""
        client = self.client
        return {
            "batch of Deletes": lambda: self.batch(map(Delete, self.keys)),
            "delete by query": lambda: self.count(
                lambda: client.delete_matches("i0", whole_index=True, missing_ok=True, hash_tag=self.tag)
            ),
            "delete by filter": lambda: self.count(
                lambda: client.delete_matches(
                    "i0", whole_index=True, missing_ok=True, hash_tag=self.tag, filter=self.shape.filter
                )
            ),
            "expiry": self.expire,
            "range delete": lambda: self.count(lambda: client.delete_range(prefix=self.prefix)),
        }

    def new_set(self, key: str) -> Set[str]:
        self.writes += 1
        write = self.writes * 16 + self.number
        return Set(key, self.shape.value(write), self.shape.explicit(write))

    @property
    def sets_per_request(self) -> int:
        explicit = sum(len(each) + 12 for values in self.shape.explicit(0xFFFF).values() for each in values)
        size = len(self.keys[0]) + len(self.shape.value(0xFFFF)) + explicit + 64
        return max(1, min(self.shape.per_request, LIMITS.batch_bytes_max // size))

    def store(self) -> None:
        keys, count = self.keys, self.sets_per_request
        for start in range(0, len(keys), count):
            self.batch(map(self.new_set, keys[start : start + count]))

    def replace_watched(self) -> None:
        with self.client.watch(prefix=self.prefix, with_previous=True) as watch:
            self.store()
            self.count(lambda: list(iter(lambda: watch.poll(PAUSE_S), None)))

    def store_by_rest(self) -> None:
        sets = [self.new_set(key) for key in self.keys[: self.sets_per_request]]
        items = [{"op": "set", "key": each.key, "value": each.value, "indexes": each.indexes} for each in sets]
        request = Request(f"http://{self.http}/v1/batch", compact({"operations": items}).encode())
        try:
            with WITHOUT_PROXIES.open(request, timeout=TIMEOUT_S) as answer:
                results = json.load(answer)["results"]
        except HTTPError as error:
            with error:
                results = [{"error": json.load(error)}]
        self.results.update(each["error"]["reason"] if "error" in each else "OK" for each in results)

    def batch(self, operations: Iterable[Operation]) -> None:
        """Repeats what was rejected for load."""
        left, end = list(operations), time.monotonic() + TIMEOUT_S
        while left and time.monotonic() < end:
            results = self.client.batch(left, raise_on_error=False)
            self.results.update(each.reason if isinstance(each, RingholdError) else "OK" for each in results)
            left = [each for each, result in zip(left, results, strict=True) if isinstance(result, Overloaded)]

    def transact(self, make: Callable[[str], Operation | CompareField], home: str = "", reads: int = 0) -> None:
        """The largest transaction that is accepted: after a refusal, one with three quarters of the records.

        With `home`, the first write goes to that key, so that the records are prepared and finished in two steps.
        """
        first = [Delete(home)] if home else []
        count = min(
            self.shape.records, TRANSACTION_WRITES_MAX - len(first), NAMED_BYTES_MAX // len(self.shape.value(0))
        )
        if make == self.new_set:
            count = min(count, self.sets_per_request)
        while count:
            parts = [make(key) for key in self.keys[:count]]
            transaction = self.client.transact().when(*(Compare(key, exists=True) for key in self.keys[:reads]))
            transaction.when(*(each for each in parts if isinstance(each, CompareField)))
            transaction.then(*first, *(each for each in parts if not isinstance(each, CompareField)))
            if self.count(transaction.commit, f"OK with {count}"):
                return
            count = count * 3 // 4
            reads = min(reads, self.shape.records) * 3 // 4

    def query(self) -> None:
        client, tag, where = self.client, self.tag, {"i0": Between()}
        self.count(lambda: list(client.find("i0", hash_tag=tag, limit=1_000, page_size=1_000)))
        self.count(lambda: list(client.find("i0", hash_tag=tag, limit=100, fields=["t", "a.b.c.f0"])))
        self.count(lambda: list(client.find("i0", hash_tag=tag, limit=100, where=where, with_records=False)))
        self.count(lambda: client.count_matches("i0", hash_tag=tag))
        self.count(lambda: client.count_by_value("i0", hash_tag=tag))

    def read_by_filter(self) -> None:
        client, wanted = self.client, self.shape.filter
        self.count(lambda: list(client.query(limit=100, **self.criteria)))
        self.count(lambda: list(client.scan(prefix=self.prefix, filter=wanted)))
        self.count(lambda: list(client.find("i0", hash_tag=self.tag, limit=100, filter=wanted)))
        self.count(lambda: client.count(prefix=self.prefix, filter=wanted))

    def expire(self) -> None:
        self.batch(Touch(key, 1) for key in self.keys)
        end = time.monotonic() + TIMEOUT_S
        while self.client.count(prefix=self.prefix) and time.monotonic() < end:
            time.sleep(PAUSE_S)

    def count(self, call: Callable[[], object], success: str = "OK") -> bool:
        """Returns whether the call has succeeded."""
        try:
            call()
        except RingholdError as error:
            self.results[error.reason] += 1
            return False
        self.results[success] += 1
        return True
