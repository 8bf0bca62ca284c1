"""`python -m benchmarks.feeds`: what a page of a feed and of an `$or` costs on each engine.

Three nodes with 32 partitions run on this machine. See docs/internals/benchmarks.md.
"""

import json
import random
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from statistics import median
from time import perf_counter
from typing import Any

from ringhold import Client, Set
from ringhold.testing import LocalCluster

POSTS = 50_000
AUTHORS = 5_000
TOPICS = 500
BATCH = 1_000
PAGE = 20
REPEATS = 9


def cases(dice: random.Random) -> Iterator[tuple[str, Mapping[str, Any]]]:
    for count in (20, 256, 2_000):
        yield f"{count:,} authors", {"author": {"$in": dice.sample(range(AUTHORS), count)}}
    yield "2,000 authors, 1 in 10 passes", {"author": {"$in": dice.sample(range(AUTHORS), 2_000)}, "digit": 0}
    yield "an author or a topic", {"$or": [{"author": 1}, {"topic": 1}]}


def fill(client: Client, dice: random.Random) -> None:
    client.create_index("by_author", fields=["author", "created"])
    client.create_index("by_topic", fields=["topic", "created"])
    for first in range(0, POSTS, BATCH):
        posts = [
            {"author": dice.randrange(AUTHORS), "topic": dice.randrange(TOPICS), "created": at, "digit": at % 10}
            for at in range(first, first + BATCH)
        ]
        client.batch([Set(f"post/{each['created']}", json.dumps(each)) for each in posts])


def median_ms(call: Callable[[], object]) -> float:
    times = []
    for _ in range(REPEATS):
        began = perf_counter()
        call()
        times.append(perf_counter() - began)
    return 1_000 * median(times)


def page_of(client: Client, wanted: Mapping[str, Any]) -> None:
    assert len(list(client.query(wanted, order_by="-created", limit=PAGE))) == PAGE


def main() -> None:
    for engine in ("sqlite", "rocksdb"):
        dice = random.Random(0)
        with LocalCluster(3, settings={"engine": engine, "partitions": 32}) as cluster, cluster.client() as client:
            fill(client, dice)
            for title, wanted in cases(dice):
                how = client.query(wanted, order_by="-created", limit=PAGE).explain()
                page_ms = median_ms(partial(page_of, client, wanted))
                count_ms = median_ms(client.query(wanted).count)
                work = f"{how.examined} records examined, {how.ranges * how.partitions:,} ranges"
                print(f"{engine}, {title}: {work}; a page {page_ms:.0f} ms, a count {count_ms:.0f} ms", flush=True)


if __name__ == "__main__":
    main()
