"""Aggregates over the documents of the mixed workload, while they change.

Each value names the write that has made it. So an aggregate by that name shows which state of which record it has
counted, and how often.
"""

import json
import random
from collections import Counter
from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from model import filters

from ringhold import Aggregate
from ringhold.api._internal.aggregates.notation import NamedAggregation
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest, Criteria

from .index_ledger import GROUPS, KEYS, Ledger
from .index_model import object_in

PATHS = {"city", "address.zip", "tags", "items.sku"}
BY_WRITE = NamedAggregation.parse({"patches": {"$sum": "n"}}, "write", skip_invalid=False)


class Summing(NamedTuple):
    prefix: bytes
    hash_tag: bytes
    filter: str

    @classmethod
    def draw(cls, rng: random.Random, ledger: Ledger, texts: tuple[str, ...], words: filters.Vocabulary) -> "Summing":
        """Most filters can be served by an index, in which a record may have several of the selected entries."""
        declared = [each.definition for each in ledger.catalog_at(GROUPS[0], inf).values() if each.definition]
        path = rng.choice(sorted({each.fields[0] for each in declared} & PATHS) or sorted(PATHS))
        indexed = {path: rng.choice((rng.choice(texts), {"$in": rng.sample(texts, 3)}, {"$gte": rng.choice(texts)}))}
        wanted = indexed if rng.random() < 0.7 else filters.draw_filter(rng, words)
        written = json.dumps({"$and": [wanted, {"write": {"$prefix": "#"}}]})
        return cls(rng.choice((b"order/", b"order/", b"user/", b"order/{0}")), b"1" * (rng.random() < 0.1), written)

    def request(self) -> AggregateRequest:
        criteria = Criteria(filter=self.filter, prefix=self.prefix, hash_tag=self.hash_tag, allow_scan=True)
        return AggregateRequest(criteria=criteria, aggregation=BY_WRITE.aggregation.message())

    def problems(self, ledger: Ledger, began: float, result: Aggregate) -> Iterator[str]:
        """Each record counts at most once, as it was during the call; and once if it has matched throughout."""
        possible: dict[tuple[str, int], bytes] = {}
        certain = []
        for key in KEYS:
            if not key.startswith(self.prefix) or (self.hash_tag and b"{%b}" % self.hash_tag not in key):
                continue
            states = ledger.records_since(key, began)
            matching = [each for each in states if each.value and filters.matches(self.filter, each.value)]
            for document in (object_in(each.value) for each in matching):
                possible[document["write"], document.get("n", 0)] = key
            if len(matching) == len(states) and not any(each.may_expire for each in states):
                certain.append(key)
        counted: Counter[bytes] = Counter()
        for group in result.groups:
            if (group.key, group["patches"]) in possible:
                counted[possible[group.key, group["patches"]]] += group.count
            else:
                yield f"no match was {group} during the call"
        yield from (f"{key!r} counts {count} times" for key, count in counted.items() if count > 1)
        yield from (f"{key!r} is left out" for key in certain if key not in counted)
