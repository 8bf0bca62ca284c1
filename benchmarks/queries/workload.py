"""Generates support tickets with skewed fields, and families of the queries that an application sends for them."""

import random
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Any, Literal, NamedTuple

type Ticket = dict[str, Any]
type Filter = dict[str, Any]

SEED = 1
PAGE = 20
CATEGORIES = ("archived", "channel", "owner", "requester", "state")
INDEXES = {
    "tickets": [*((each,) for each in (*CATEGORIES, "created", "total", "tags")), ("state", "created")],
    "shards": [("tenant", "created"), ("tenant", "requester"), ("tenant", "team")],
}
"""The fields of each table's indexes. Both tables have all tickets, and `shards` has `tenant` as its shard key."""
WIDE_FILTERS = ({"state": "closed"}, {"archived": False}, {"channel": "mail"}, {"archived": False, "state": "closed"})


class Query(NamedTuple):
    """`field` is what a page is sorted by, in descending order, what `min` and `max` measure, or what `sums` groups by.

    `sums` adds up `total`, and `patch` adds one to `edits`.
    """

    filter: Filter
    action: Literal["find", "count", "min", "max", "sums", "patch", "delete"] = "find"
    field: str = ""
    limit: int = 0
    offset: int = 0
    table: str = "tickets"

    @property
    def writes(self) -> bool:
        return self.action in {"patch", "delete"}


def topic_tag(number: int) -> str:
    """Some sort before the common tags and some after, so that no planner is right by the alphabet."""
    return f"{('billing', 'product')[number % 2]}{number}"


def generate_tickets(size: int) -> list[Ticket]:
    """`created` is a ticket's position in the list. It and `total` are unique, so that no order has ties."""
    rng = random.Random(SEED)

    def zipf(values: int) -> Callable[[], int]:
        weights = list(accumulate(1 / rank for rank in range(1, values + 1)))
        return lambda: rng.choices(range(values), cum_weights=weights)[0]

    owner, tenant, topic = zipf(200), zipf(50), zipf(300)
    return [
        {
            "created": created,
            "total": total,
            "archived": rng.random() < 0.1,
            "channel": rng.choices(["mail", "web", "phone"], [70, 29, 1])[0],
            "state": rng.choices(["closed", "open", "held"], [90, 9, 1])[0],
            "owner": owner(),
            "requester": rng.randrange(size // 4),
            "tags": [rng.choices(["customer", "internal"], [9, 1])[0], topic_tag(topic())],
            "tenant": f"tenant{tenant()}",
            "team": rng.choices(["support", "sales", None], [80, 19, 1])[0],
            "edits": 0,
            "title": f"Ticket {created}: the printer on the second floor jams again",
        }
        for created, total in enumerate(rng.sample(range(10 * size), size))
    ]


def generate_queries(tickets: Sequence[Ticket]) -> dict[str, list[Query]]:
    """The queries of each family, with the writes last. Most take the values of a random ticket, as requests do."""
    rng, size = random.Random(SEED), len(tickets)
    requesters = range(size // 4)

    def like(*fields: str) -> Filter:
        ticket = rng.choice(tickets)
        return {each: ticket[each] for each in fields}

    def equalities(count: int) -> Filter:
        return like(*rng.sample(CATEGORIES, count))

    def between(field: str, share: float) -> Filter:
        end = size if field == "created" else 10 * size
        start = rng.randrange(int(end * (1 - share)))
        return {field: {"$gte": start, "$lt": start + int(end * share)}}

    def among(count: int) -> Filter:
        return {"requester": {"$in": rng.sample(requesters, min(count, len(requesters)))}}

    def topic() -> str:
        return topic_tag(rng.randrange(10, 300))

    def page(wanted: Filter, field: str = "created", **more: Any) -> Query:
        return Query(wanted, field=field, limit=PAGE, **more)

    def nth[Choice](number: int, *choices: Choice) -> Choice:
        return choices[number % len(choices)]

    def narrow(number: int) -> Filter:
        return like("requester", nth(number, "state", "archived", "channel"))

    families: dict[str, tuple[int, Callable[[int], Query]]] = {
        "Two equalities": (30, lambda _: Query(equalities(2))),
        "Three equalities": (30, lambda _: Query(equalities(3))),
        "Newest 20 of equalities": (60, lambda n: page(equalities(nth(n, 2, 3)))),
        "Narrowest index first by name": (
            24,
            lambda n: nth(
                n,
                Query(like("requester")),
                Query(like("requester", "state")),
                Query({"owner": rng.randrange(20, 200), "state": "closed"}),
                page({"state": "closed", "channel": "mail"}),
            ),
        ),
        "Equality and range": (12, lambda n: Query(like(nth(n, *CATEGORIES)) | between("total", 0.005))),
        "Two ranges": (
            8,
            lambda n: Query(between("created", nth(n, 0.5, 0.005)) | between("total", nth(n, 0.005, 0.5))),
        ),
        "`$in` of 5 and an equality": (8, lambda n: Query(among(5) | like(nth(n, "state", "archived")))),
        "`$in` of 500": (4, lambda _: Query(among(500))),
        "Newest 20 of `$in` of 500": (4, lambda _: page(among(500))),
        "`$or`": (8, lambda _: Query({"$or": [like("requester"), {"state": "held"}]})),
        "`$or` and an equality": (
            8,
            lambda _: Query({"$or": [like("requester"), between("total", 0.001)]} | like("state")),
        ),
        "Newest 20 of `$or`": (4, lambda _: page({"$or": [like("requester"), {"state": "open"}]})),
        "Array element and an equality": (
            8,
            lambda _: Query({"tags": topic()} | like("state")),
        ),
        "`$all`": (8, lambda n: Query({"tags": {"$all": ["customer", topic()][:: nth(n, 1, -1)]}})),
        "`$ne`, `$nin`": (
            4,
            lambda n: Query(nth(n, {"state": {"$ne": "closed"}}, {"channel": {"$nin": ["mail", "web"]}})),
        ),
        "`$ne` and an equality": (8, lambda _: Query({"state": {"$ne": "closed"}} | like("owner"))),
        "Newest 20, narrow filter": (9, lambda n: page(narrow(n))),
        "Newest 20, wide filter": (8, lambda n: page(nth(n, *WIDE_FILTERS))),
        "Top 20, narrow filter": (9, lambda n: page(narrow(n), "total")),
        "Top 20, wide filter": (4, lambda n: page(nth(n, *WIDE_FILTERS), "total")),
        "Offset of up to a sixth": (6, lambda n: page({"state": "closed"}, offset=min(10_000, (n + 1) * size // 36))),
        "Count of a value": (9, lambda n: Query(like(nth(n, "state", "channel", "owner")), "count")),
        "Count of two values": (8, lambda _: Query(equalities(2), "count")),
        "Count of a range": (4, lambda n: Query(between(nth(n, "total", "created"), 0.5), "count")),
        "`$min`, `$max`": (
            4,
            lambda n: Query(
                {"state": "closed"} if n < 2 else {}, nth(n, "min", "max"), "created" if n < 2 else "total"
            ),
        ),
        "Sums by group, narrow filter": (6, lambda n: Query(narrow(n), "sums", "channel")),
        "Sums by group, wide filter": (4, lambda n: Query(nth(n, *WIDE_FILTERS), "sums", "owner")),
        "Shard: an equality": (8, lambda _: Query(like("tenant", "requester"), table="shards")),
        "Shard: null": (8, lambda _: Query(like("tenant") | {"team": None}, table="shards")),
        "Shard: newest 20": (
            8,
            lambda n: page(like("tenant", *nth(n, (), ("state",), ("requester",))), table="shards"),
        ),
        "Patch by filter": (6, lambda n: Query(narrow(n), "patch")),
        "Delete by filter": (6, lambda n: Query(narrow(n), "delete")),
    }
    return {name: [generate(number) for number in range(count)] for name, (count, generate) in families.items()}
