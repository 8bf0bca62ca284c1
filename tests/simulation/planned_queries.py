"""The queries of the documents for which the gateway chooses the index, while indexes come and go (P19)."""

import json
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Self

from model import filters

from ringhold import Record
from ringhold.api.client._core.query_pages import QueryPages, criteria_of, query_request

from .index_ledger import KEYS, TAGS, Ledger
from .transaction_ledger import USER_PREFIX


class PlannedQuery(NamedTuple):
    """Without an order it may scan. Its filter matches no record of another workload."""

    filter: dict[str, Any]
    prefix: bytes
    order_by: str | None
    hash_tag: str | None

    @classmethod
    def draw(cls, rng: random.Random, texts: Sequence[str], address: str) -> Self:
        some = {"$in": rng.sample(texts, rng.randint(1, 3))}
        start, end = sorted(rng.sample(texts, 2))
        own = {"write": {"$prefix": "#"}}
        if rng.random() < 0.2:
            return cls({"city": some, **own}, b"order/", rng.choice(("n", "-n")), None)
        if rng.random() < 0.2:
            return cls({"email": address, **own}, USER_PREFIX, None, None)
        paths = rng.sample(("city", "tags", "address.zip", "items.sku"), rng.choice((1, 1, 2)))
        wanted = {path: rng.choice((start, some, some, {"$gt": start, "$lte": end}, {"$ne": end})) for path in paths}
        hash_tag = str(rng.choice(TAGS)) if rng.random() < 0.25 else None
        return cls(wanted | own, rng.choice((b"", b"order/", b"order/")), None, hash_tag)

    def pages(self, page_size: int, *, explain: bool = True) -> QueryPages:
        criteria = criteria_of(self.filter, self.prefix, self.hash_tag, allow_scan=True)
        return QueryPages(query=query_request(criteria, self.order_by, None), page_size=page_size, explain=explain)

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
        for key in KEYS:
            states = ledger.records_since(key, began)
            # Through a claim, a query may see that a transaction has taken the value from a record that it has locked.
            may_leave = any(each.may_expire for each in states) or (is_lookup and ledger.is_write_locked(key))
            stays = len({each.value for each in states}) == 1 and not may_leave
            if stays and self.selects(key, states[0].value) and found[key] != 1:
                yield f"{key!r} is found {found[key]} times"
        if self.order_by:
            numbers = [json.loads(record.value).get("n", 0) for record in records]
            if numbers != sorted(numbers, reverse=self.order_by.startswith("-")):
                yield f"the order is {numbers}"
