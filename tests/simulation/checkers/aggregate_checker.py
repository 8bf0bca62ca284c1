"""Aggregates over the documents of the mixed workload, while they change.

Each value names the write that has made it. So an aggregate by that name shows which state of which record it has
counted, and how often. A patch by a filter gives one name to several records, which can then stand for each other.
"""

import json
import random
from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import Any, NamedTuple, TypeAlias

from model import filters

from ringhold import Aggregate
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest, Criteria
from ringhold.core.language.aggregates.notation import NamedAggregation

from .index_ledger import GROUPS, KEYS, Ledger
from .index_model import object_in

PATHS = {"city", "address.zip", "tags", "items.sku"}
BY_WRITE = NamedAggregation.parse({"patches": {"$sum": "n"}}, ["write", "n"], skip_invalid=False)

State: TypeAlias = tuple[str, int | None]
"""The write of a value, and its number of patches."""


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
        return cls.of(wanted, rng.choice((b"order/", b"order/", b"user/", b"order/{0}")), b"1" * (rng.random() < 0.1))

    @classmethod
    def of(cls, wanted: Any, prefix: bytes, hash_tag: bytes) -> "Summing":
        return cls(prefix, hash_tag, json.dumps({"$and": [wanted, {"write": {"$prefix": "#"}}]}))

    def request(self) -> AggregateRequest:
        criteria = Criteria(filter=self.filter, prefix=self.prefix, hash_tag=self.hash_tag, allow_scan=True)
        return AggregateRequest(criteria=criteria, aggregation=BY_WRITE.aggregation.message())

    def problems(self, ledger: Ledger, began: float, result: Aggregate) -> Iterator[str]:
        """Each record counts at most once, as it was during the call; and once if it has matched throughout."""
        states_of: dict[bytes, set[State]] = {}
        certain = []
        for key in KEYS:
            if not key.startswith(self.prefix) or (self.hash_tag and b"{%b}" % self.hash_tag not in key):
                continue
            states = ledger.records_since(key, began)
            matching = [object_in(it.value) for it in states if it.value and filters.matches(self.filter, it.value)]
            states_of[key] = {(each["write"], each.get("n")) for each in matching}
            if len(matching) == len(states) and not any(each.may_expire for each in states):
                certain.append(key)
        for group in result.groups:
            if group["patches"] != group.count * (group.key[1] or 0):
                yield f"the sum of {group} is wrong"
        counted = [(group.key, number) for group in result.groups for number in range(group.count)]
        # If both sides can be assigned, they can be so at once (Mendelsohn and Dulmage, 1958).
        for state, _ in unassigned({each: [key for key in states_of if each[0] in states_of[key]] for each in counted}):
            yield f"{state} counts more often than matches have had it during the call"
        for key in unassigned({key: [each for each in counted if each[0] in states_of[key]] for key in certain}):
            yield f"{key!r} is left out"


def unassigned(choices: Mapping[Any, Sequence[Any]]) -> list[Any]:
    """Those that are left if as many as possible get one of their choices to themselves."""
    holders: dict[Any, Any] = {}

    def assign(chooser: Any, tried: set[Any]) -> bool:
        for choice in choices[chooser]:
            if choice not in tried:
                tried.add(choice)
                if choice not in holders or assign(holders[choice], tried):
                    holders[choice] = chooser
                    return True
        return False

    return [chooser for chooser in choices if not assign(chooser, set())]
