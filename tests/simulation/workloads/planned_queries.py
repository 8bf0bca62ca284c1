"""The queries of the documents for which the gateway chooses the index, while indexes come and go (P19)."""

import json
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Self

from model import filters

from ringhold import Record
from ringhold.api.client._core.query_pages import QueryPages, criteria_of, query_request

from ..checkers.index_ledger import KEYS, TAGS, Ledger
from ..checkers.transaction_ledger import USER_PREFIX


class PlannedQuery(NamedTuple):
    """It may scan. Its filter matches no record of another workload."""

    filter: dict[str, Any]
    prefix: bytes
    order_by: tuple[str, ...] | None
    hash_tag: str | None
    offset: int = 0

    @classmethod
    def draw(cls, rng: random.Random, texts: Sequence[str], address: str) -> Self:
        some = {"$in": rng.sample(texts, rng.randint(1, 3))}
        start, end = sorted(rng.sample(texts, 2))
        own = {"write": {"$prefix": "#"}}
        if rng.random() < 0.2:
            return cls({"city": some, **own}, b"order/", (rng.choice(("n", "-n")),), None)
        if rng.random() < 0.2:
            return cls({"email": address, **own}, USER_PREFIX, None, None)
        paths = rng.sample(("city", "tags", "address.zip", "items.sku"), rng.choice((1, 1, 2)))
        wanted = {path: rng.choice((start, some, some, {"$gt": start, "$lte": end}, {"$ne": end})) for path in paths}
        hash_tag = str(rng.choice(TAGS)) if rng.random() < 0.25 else None
        return cls(wanted | own, rng.choice((b"", b"order/", b"order/")), None, hash_tag)

    @classmethod
    def draw_union(cls, rng: random.Random, texts: Sequence[str]) -> Self:
        """An `$or` over the first fields of two indexes, at times with more values than a short list has."""
        start, end = sorted(rng.sample(texts, 2))
        many = [*rng.sample(texts, 2), *map(str, range(100, 100 + rng.choice((0, 0, 0, 260))))]
        paths = rng.sample(("city", "tags", "address.zip", "items.sku"), 2)
        branches = [{path: rng.choice((start, {"$in": many}, {"$gt": start, "$lte": end}))} for path in paths]
        hash_tag = str(rng.choice(TAGS)) if rng.random() < 0.25 else None
        return cls({"$or": branches, "write": {"$prefix": "#"}}, b"order/", None, hash_tag)

    @classmethod
    def by_optional_city(cls, texts: Sequence[str], order: tuple[str, ...]) -> Self:
        """Its filter bounds no field, so an index on the city can only supply the records that have one."""
        sortable = {"$nor": [{"city": {"$nin": [*texts, None]}}], "city.0": {"$exists": False}}
        return cls({**sortable, "write": {"$prefix": "#"}}, b"order/", order, None)

    def pages(self, page_size: int, *, explain: bool = True) -> QueryPages:
        criteria = criteria_of(self.filter, self.prefix, self.hash_tag, allow_scan=True)
        request = query_request(criteria, self.order_by, None)
        return QueryPages(query=request, page_size=page_size, offset=self.offset, explain=explain)

    def selects(self, key: bytes, value: bytes | None) -> bool:
        has_tag = not self.hash_tag or f"{{{self.hash_tag}}}".encode() in key
        return value is not None and key.startswith(self.prefix) and has_tag and filters.matches(self.filter, value)

    def matching_keys(self, ledger: Ledger, began: float) -> tuple[list[bytes], list[bytes]]:
        """Those whose records have matched all the time since then, and at any time."""
        certain, possible = [], []
        for key in KEYS:
            states = ledger.records_since(key, began)
            if any(matched := [self.selects(key, each.value) for each in states]):
                possible.append(key)
            if all(matched) and not any(each.may_expire for each in states):
                certain.append(key)
        return certain, possible

    def problems(self, ledger: Ledger, began: float, records: Sequence[Record], *, is_lookup: bool) -> Iterator[str]:
        """A record that changes may move within the index, so only one that stays as it is must come exactly once."""
        for record in records:
            states = [(each.value, each.version) for each in ledger.records_since(record.key, began)]
            if (record.value, record.version) not in states or not self.selects(record.key, record.value):
                yield f"{record} is no match during the call"
        found = Counter(record.key for record in records)
        missed = []
        for key in KEYS:
            states = ledger.records_since(key, began)
            # Through a claim, a query may see that a transaction has taken the value from a record that it has locked.
            may_leave = any(each.may_expire for each in states) or (is_lookup and ledger.is_write_locked(key))
            stays = len({each.value for each in states}) == 1 and not may_leave
            if stays and self.selects(key, states[0].value) and found[key] != 1:
                missed.append((key, states[0].value))
        for place, (key, value) in enumerate(missed):
            is_skipped = place < self.offset and self._are_in_order([value, *(each.value for each in records[:1])])
            if found[key] or not is_skipped:
                yield f"{key!r} is found {found[key]} times"
        if self.offset and records and self._was_quiet(ledger, began) and len(missed) != self.offset:
            yield f"the offset has skipped {len(missed)}"
        if not self._are_in_order([record.value for record in records]):
            yield f"the order is {[record.value for record in records]}"

    def _was_quiet(self, ledger: Ledger, began: float) -> bool:
        """Whether no match can have changed. One that moves may be skipped twice, or be skipped and then found."""
        histories = [ledger.records_since(key, began) for key in self.matching_keys(ledger, began)[1]]
        return "email" not in self.filter and all(len(each) == 1 and not each[0].may_expire for each in histories)

    def _are_in_order(self, values: Sequence[bytes]) -> bool:
        documents = ordered = list(map(json.loads, values))
        for text in reversed(self.order_by or ()):
            name = text.lstrip("-")
            ordered = sorted(
                ordered, key=lambda it, name=name: (it.get(name) is not None, it.get(name)), reverse=text != name
            )
        return ordered == documents
