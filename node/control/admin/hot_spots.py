"""Finds partitions that are far larger or busier than the others: pure functions. See docs/operate/troubleshoot.md.

A hash spreads keys evenly, so such a partition has a hash tag or a single key that takes most of it.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from ringhold.api.errors import format_key
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import SYSTEM_GROUP, Topology, partition_of_group

FACTOR_MIN = 5
"""How many times the mean of the other partitions a partition must have."""

LARGE_BYTES_MIN = 64 * MIB
BUSY_PER_S_MIN = 500
"""Below these, an uneven partition costs nothing that matters, and chance alone can make one."""

NAMED_MAX = 3


class Outlier(NamedTuple):
    partition: int
    amount: float
    others_mean: float


def find_outliers(amounts: Mapping[int, float], total: float, partitions: int, amount_min: float) -> list[Outlier]:
    """The partitions that stand out, the highest first. `total` includes those that `amounts` lacks.

    >>> find_outliers({0: 900, 1: 50}, 1_200, partitions=4, amount_min=500)
    [Outlier(partition=0, amount=900, others_mean=100.0)]
    >>> find_outliers({0: 400}, 400, partitions=4, amount_min=500), find_outliers({0: 900}, 900, 1, 500)
    ([], [])
    """
    if partitions == 1:
        return []
    each = (Outlier(at, amount, max(0, total - amount) / (partitions - 1)) for at, amount in amounts.items())
    found = [it for it in each if it.amount >= max(amount_min, FACTOR_MIN * it.others_mean)]
    return sorted(found, key=lambda it: (-it.amount, it.partition))[:NAMED_MAX]


def large_partitions(topology: Topology, descriptions: Iterable[DescribeReply]) -> list[Outlier]:
    """The oversized partitions. Empty unless all have reported their size, because the others might be as large."""
    led = [each for described in descriptions for each in described.led_groups if each.group != SYSTEM_GROUP]
    sizes = {partition_of_group(each.group): each.bytes for each in led if each.HasField("bytes")}
    if len(sizes) < topology.partitions:
        return []
    return find_outliers(sizes, sum(sizes.values()), topology.partitions, LARGE_BYTES_MIN)


def hot_spot_problems(topology: Topology, descriptions: Mapping[str, DescribeReply]) -> Iterator[tuple[str, str]]:
    """The reason and the message for each partition that stands out."""
    for partition, size, mean in large_partitions(topology, descriptions.values()):
        has = f"partition {partition} has {size / MIB:,.0f} MiB, and the others {mean / MIB:,.1f} MiB on average"
        find = f"`ringhold du --partition {partition} --separators '}}' --depth 1` shows its hash tags"
        yield "PARTITION_LARGE", f"{has}: {find}. Divide the largest among several tags"
    rates: dict[int, float] = {}
    for described in descriptions.values():
        for partition, rate in described.load.partitions_per_s.items():
            rates[partition] = rates.get(partition, 0.0) + rate
    total = sum(described.load.operations_per_s for described in descriptions.values())
    for partition, rate, mean in find_outliers(rates, total, topology.partitions, BUSY_PER_S_MIN):
        gets = f"partition {partition} gets {rate:,.0f} operations a second, and the others {mean:,.0f} on average"
        yield "PARTITION_BUSY", f"{gets}: {cause_of_load(partition, rate, topology, descriptions.values())}"


def cause_of_load(partition: int, rate: float, topology: Topology, descriptions: Iterable[DescribeReply]) -> str:
    """Why a partition is busy. A tag is named only without users: the status permission does not allow reading keys."""
    tags: Counter[bytes] = Counter()
    for described in descriptions:
        for each in described.load.hash_tags:
            if partition_of(b"{%b}" % each.tag, topology.partitions) == partition:
                tags[each.tag] += round(each.operations_per_s)
    for tag, tag_rate in tags.most_common(1):
        if tag_rate > rate / 2:
            named = "one hash tag" if topology.access.users else f"the hash tag {format_key(tag)}"
            return f"most are for {named}. Divide its keys among several tags; `ringhold top` shows the hottest"
    return "`ringhold top` shows the hottest keys. Divide such a key among several, or read it stale"
