"""`python -m benchmarks.transaction_queries`: the node CPU of a query across shards inside a transaction.

Three nodes with 32 partitions run on this machine. Each figure is the median ratio to the same query outside a
transaction, over interleaved rounds. See docs/operate/performance.md.
"""

import json
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

from ringhold import Client, Set, TransactionScope

from .servers import UNSCRUBBED, Cluster

RECORDS = 6_000
BATCH = 1_000
CALLS = 200
ROUNDS = 5

MATCHES = {"owner": 6, "city": 100, "email": 1}
"""For one value of each indexed field. The index of the last is unique."""


def fill(client: Client) -> None:
    for field, matches in MATCHES.items():
        client.create_index(field, fields=[field], unique=matches == 1)
    records = [
        Set(f"account/{number}", json.dumps({field: number // matches for field, matches in MATCHES.items()}))
        for number in range(RECORDS)
    ]
    for first in range(0, RECORDS, BATCH):
        client.batch(records[first : first + BATCH])


def matches_in(source: Client | TransactionScope[bytes], wanted: Mapping[str, Any]) -> int:
    return len(list(source.query(wanted)))


def matches_in_transaction(client: Client, wanted: Mapping[str, Any]) -> int:
    return client.transaction(partial(matches_in, wanted=wanted))


def cpu_ms(cluster: Cluster, field: str, call: Callable[[Mapping[str, Any]], int]) -> float:
    before_s = cluster.cpu_s()
    for number in range(CALLS):
        found = call({field: number % (RECORDS // MATCHES[field])})
        assert found == MATCHES[field]
    return 1_000 * (cluster.cpu_s() - before_s) / CALLS


def measure(engine: str, folder: Path) -> None:
    with Cluster(folder, engine, options=["--partitions", "32"], environment=UNSCRUBBED) as cluster:
        cluster.wait_until_ready()
        with Client(cluster.addresses, timeout=60) as client:
            fill(client)
            calls = partial(matches_in, client), partial(matches_in_transaction, client)
            for field, matches in MATCHES.items():
                rounds = [[cpu_ms(cluster, field, call) for call in calls] for _ in range(ROUNDS)]
                ratios = [inside / outside for outside, inside in rounds]
                spread = f"{median(ratios):.1f} ({min(ratios):.1f} to {max(ratios):.1f})"
                plain_ms = median(outside for outside, _ in rounds)
                print(f"{engine}, {matches} by {field}: {spread} times a query of {plain_ms:.2f} ms", flush=True)


def main() -> None:
    for engine in ("sqlite", "rocksdb"):
        with TemporaryDirectory() as folder:
            measure(engine, Path(folder))


if __name__ == "__main__":
    main()
