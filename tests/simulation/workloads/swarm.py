"""What a seed draws: the features that take part, the limits that shrink, and how long the faults last.

Leaving features out is swarm testing (Groce et al., 2012): one that is always there can hide the faults of the others.
Small limits let small requests take the paths of large ones, as in FoundationDB. See tests/README.md.
"""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from itertools import accumulate, count
from types import ModuleType
from typing import Any, NamedTuple, Self, TypeAlias

from ringhold.api.client._core import long_batch
from ringhold.api.limits import Limits
from ringhold.core.language.documents import json_texts
from ringhold.core.wire import commands
from ringhold.node.base.runtime import slices
from ringhold.node.cluster.peers import links
from ringhold.node.cluster.replication import expiry, lock_queues, sweeps
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.snapshots import brake, changed_keys, installer, table_walk
from ringhold.node.cluster.snapshots import live_transfer as live_copy
from ringhold.node.control.backups import restoring
from ringhold.node.control.indexes import bulk_claims
from ringhold.node.requests import leader_service as service
from ringhold.node.requests.gateway import batches, gateway, submitter
from ringhold.node.requests.gateway.bulk import bulk_change, key_pages
from ringhold.node.requests.query import large_queries
from ringhold.node.requests.query.execution import counts, key_walk
from ringhold.node.requests.query.leader import kept_views, large_reads, local_query, sorting
from ringhold.node.requests.router import anchors, ordered_commands, router
from ringhold.node.requests.transactions import claiming_writes, claims, coordinator, resolver, shared_claims
from ringhold.node.state.reading import aggregates, continued_counts, filtered_queries
from ringhold.node.state.statemachine import journals, parts, patch_results

from ..world import machines, seams
from ..world.patches import Replace, patched
from ..world.simulator import FAULTS_S


class Feature(NamedTuple):
    """It takes part with this `chance`, if the seed has all that it `needs` and nothing that it `excludes`."""

    chance: float
    needs: tuple[str, ...] = ()
    excludes: tuple[str, ...] = ()


FEATURES: Mapping[str, Feature] = {
    # What clients do with the documents, whose keys and indexes they all share (document_workload.py).
    "documents": Feature(0.8),
    "transactions": Feature(0.75, needs=("documents",)),
    "patches": Feature(0.8, needs=("documents",)),
    "batches": Feature(0.75, needs=("documents",)),
    "ttls": Feature(0.5, needs=("documents",)),
    "plain_indexes": Feature(0.55, needs=("documents",)),
    "unique_indexes": Feature(0.7, needs=("documents",)),
    "deletes_by_query": Feature(0.5, needs=("documents",)),
    # Clients whose checkers need values of a certain form, and so keys of their own (activities.py).
    "registers": Feature(0.6),
    "record_model": Feature(0.2),
    "applications": Feature(0.2),
    "lists": Feature(0.25),
    "bank": Feature(0.25),
    # What concerns all keys.
    "backups": Feature(0.35),
    "restores": Feature(0.6, needs=("backups", "documents")),
    "foreign_restores": Feature(0.4, needs=("backups",), excludes=("applications",)),  # they skip revisions
    "watches": Feature(0.3, excludes=("applications", "foreign_restores")),  # the applications have watchers, too
    "impatient_callers": Feature(0.55),
    "late_steps": Feature(0.65),
    "moves": Feature(0.6),
    "previous_level": Feature(0.25),
    "quotas": Feature(0.3, needs=("documents",)),
    "planned_queries": Feature(0.5, needs=("documents",)),
    "raised_level": Feature(0.6, needs=("previous_level",)),
    "healing": Feature(0.3, needs=("moves",)),
    "rebuilds": Feature(0.5, needs=("documents",)),
    "partial_indexes": Feature(0.3, needs=("documents",)),  # and caseless ones
    "many_indexes": Feature(0.08, needs=("documents",)),  # and long lists
    "criteria": Feature(0.4, needs=("documents",)),
    "aggregates": Feature(0.5, needs=("documents",)),
    "filters": Feature(0.6, needs=("documents",)),
    "patterns": Feature(0.3, needs=("filters",)),  # and `$size` and `$type`
    "continuous_backup": Feature(0.33),
    # The checkers of these two know no range delete that is refused in only some partitions.
    "freezes": Feature(0.7, needs=("continuous_backup",), excludes=("record_model", "applications")),
    "slow_copies": Feature(0.25),
    "steady_writes": Feature(0.25),
    # Such a seed has a script of its own, with only registers and moves (upgrades.py).
    "two_releases": Feature(0.08),
    "joined_queries": Feature(0.4, needs=("documents",)),
    "sorts": Feature(0.5, needs=("planned_queries",)),  # and offsets
    "bookings": Feature(0.2),
    "squads": Feature(0.2),
    "queue": Feature(0.2),
    "priorities": Feature(0.6, needs=("queue",)),
    "unions": Feature(0.3, needs=("planned_queries", "plain_indexes")),
    "slow_nodes": Feature(0.3),
    "plain_service": Feature(0.3),
    "retry_policy": Feature(0.7, needs=("plain_service",)),
    "request_ids": Feature(0.7, needs=("retry_policy",)),
    "batch_ids": Feature(0.5, needs=("batches",)),
    "set_many": Feature(0.4, needs=("batches",)),
    "history_settings": Feature(0.3, excludes=("applications",)),  # these check their losses against one size
    "unique_builds": Feature(0.5, excludes=("documents", "foreign_restores")),  # these expect no further index
    "purges": Feature(0.2, excludes=("previous_level", "applications")),
    "shortcuts": Feature(0.8, needs=("documents",)),
    "forced_ways": Feature(0.6, needs=("documents",)),
    "words": Feature(0.5, needs=("shortcuts",), excludes=("previous_level", "two_releases")),
}
"""Each row must follow the features that it needs or excludes.

Most features act on the documents, which are 12 to 48 JSON records under the same indexes. Their clients do this:

* `documents`: set, delete and query documents, and retry old requests.
* `patches`, `ttls`: patch documents, including one record concurrently, let them expire, and touch them.
* `batches`: write a key several times in a batch, which may span several commands.
* `batch_ids`: send some batches as a stock gRPC client does, with an ID and no anchors, and repeat them at any node.
* `set_many`: store documents with one TTL, some keys several times. The error must name exactly the failed keys.
* `transactions`: compare, read and write documents in two branches, across up to four partitions.
* `plain_indexes`, `unique_indexes`: create, retry and drop indexes, reuse their names, and compete for unique values.
* `rebuilds`: rebuild indexes with the same or a different definition, and cancel some rebuilds.
* `deletes_by_query`, `aggregates`: delete or aggregate matches, pausing between pages. Each match must count once.
* `criteria`: count documents while they move within an index, merge partial results, and delete by query.
* `shortcuts`: read, sort, count, aggregate, delete and patch by filters that several indexes serve, while these change.
  Leaders compare their ways even for a few records.
* `words`: those calls also search by words, in indexes that change likewise.
* `forced_ways`: a leader takes a random one of its ways in place of the cheapest, and changes it within a page.
* `quotas`: exhaust and raise a quota, and count usage.
* `restores`: restore a backup while others write, and save and remove the restore position that the status must show.

Other clients have their own keys, but share the partitions, backups, watches and indexes without a prefix:

* `registers`: write, read and query records with explicit index entries, also without retries, and resolve requests.
* `plain_service`: send concurrent calls of the original service to one gateway, without retries.
* `retry_policy`, `request_ids`: retry these calls by the guide's service config, and give them request IDs.
* `record_model`: check conditions, increments, TTLs, transactions and range deletes against a model of one record.
* `applications`: run a single-partition bank, a counter, locks, ranges and watchers.
* `lists`, `bank`: append to lists, transfer money and use leases in cross-partition transactions.
* `queue`: add and move jobs, and take them with `patch_first`.
* `priorities`: order the queue by a descending and an ascending field.
* `bookings`: query a room and book it with the read token, while holds expire and an index is created and dropped.
* `squads`: query across shards in transactions, beside TTLs, range deletes, unique values and index rebuilds.
* `unique_builds`: steal, swap and reuse values while their unique index is built, rebuilt and dropped.
* `foreign_restores`: restore the backups of another cluster, whose versions are far ahead.

These features affect the whole cluster:

* `backups`, `watches`: clients back up all keys while a chain of numbers is written, or watch all keys.
* `history_settings`: the time and the size of the change history rise and fall, and it is watched now and then.
* `continuous_backup`: an archiver takes restore points, reads their changes, and forgets some as if it had crashed.
* `freezes`: a second archiver freezes the cluster, takes a final restore point, and unfreezes the cluster.
* `purges`: an operator purges repeatedly, which drops the history and compacts the logs.
* `impatient_callers`: some attempts have a deadline of milliseconds, and some attempts and calls are cancelled.
* `late_steps`: transaction steps, index build steps and backup holds are delayed.
* `slow_nodes`: during the faults, one node at a time serves requests late but stays alive.
* `moves`: nodes join and leave, with and without faults.
* `healing`: outages and hung disks last until the node is vacated, and nodes enter maintenance.
* `slow_copies`: a replica of the busiest group is rebuilt under load before the faults (slow_copies.py).
* `steady_writes`: clients continue until the cluster has recovered and its last replica move has finished.
* `previous_level`, `raised_level`: the cluster starts at the previous level, which may be raised under load. No
  log entry may require a higher level than the cluster has.
* `two_releases`: nodes start with either release during the faults, and are then upgraded one by one.
"""

WITH_CLIENTS = frozenset(["documents", "registers", "record_model", "applications", "lists", "bank", "bookings"])
"""A seed that draws none of these gets the registers."""

FAULT_DURATIONS_S = {FAULTS_S: 0.3, 15.0: 0.35, 4.0: 0.35}
"""With their chances. Features meet most often without faults, when most requests succeed."""

Shrunk: TypeAlias = Sequence[tuple[seams.Seam, Replace]]


def constants(name: str, value: object, *modules: ModuleType) -> Shrunk:
    """A constant in each module that uses it."""
    return [(seams.constant(module, name), lambda _: value) for module in modules]


def with_slow_steps(original: Any) -> Any:
    """No virtual time passes in a callback. So the clock of a slice jumps, at other places for each replica."""
    rng = random.Random(0)

    def make_slice(self: Any, **named: Any) -> None:
        times = accumulate(float(rng.random() < 0.2) for _ in count())
        original(self, **{**named, "now": times.__next__})

    return make_slice


def with_tiny_slices(original: Any) -> Any:
    """Any work ends a slice, both where replicas apply and where leaders derive."""

    def make_groups(self: Any, *, config: Any, **named: Any) -> None:
        original(self, config=replace(config, applier=ApplierConfig(work_max=1), preparing_work_max=1), **named)

    return make_groups


class Limit(NamedTuple):
    """Limits of the product that shrink together. `settings` are fields of `Limits`."""

    chance: float
    shrunk: Shrunk
    settings: Mapping[str, int] = {}


LIMITS: Mapping[str, Limit] = {
    "commands": Limit(
        0.6,
        [
            *constants("MUTATIONS_PER_COMMAND_MAX", 2, commands, batches, key_pages, restoring, expiry),
            *constants("ORDERED_COMMANDS_MAX", 2, ordered_commands),
            *constants("COMMANDS_PER_REQUEST_MAX", 2, router),
            *constants("ENLARGE_FROM_RATIO", 0, sweeps),
        ],
    ),
    "patch_budget": Limit(
        0.6,
        [*constants("LOGGED_BYTES_MAX", 0, patch_results), *constants("WORK_BYTES_MAX", 0, patch_results)],
        {"value_bytes_max": 512},  # neither budget is less than a multiple of this
    ),
    "slices": Limit(
        0.3,
        [
            (seams.REPLICATION_INIT, with_tiny_slices),
            *constants("OPERATION_WORK", 16_384, batches),
            *constants("NOTE_WORK", 16_384, anchors, submitter),
            *constants("MATCH_WORK", 16_384, local_query),
            *constants("WORK_PER_SLICE", 512, slices),
            *constants("SMALL_QUERY_MAX", 1, large_queries),
            *constants("SMALL_READ_MIN", 1, large_queries),
            *constants("LARGE_READS_MAX", 0, large_reads),
            *constants("NEVER_STOPPED", 0, large_reads),
            *constants("UNDECIDED_MAX", 0, large_reads),
            *constants("CHECKING_WORK_MAX", 1, batches),
            *constants("LIGHT_OPERATION_BYTES_MAX", 0, batches),
            *constants("SMALL_TRANSACTION_BYTES_MAX", 0, gateway),
            *constants("CHECKING_WORK_MAX", 1, service),
            *constants("UNCOUNTED_BYTES_MAX", 0, service),
            *constants("MEMBERS_AT_ONCE_MAX", 0, json_texts),
            *constants("PIECE_BYTES", 8, json_texts),
        ],
    ),
    "parts": Limit(
        0.35,
        [
            *constants("PREPARED_PARTS_MAX", 12, parts),
            *constants("CLAIMS_PER_PART_MAX", 2, claims),
            *constants("PROBES_PER_PART_MAX", 1, claims),
            *constants("SMALL_COMMAND_CLAIMS_MAX", 1, claiming_writes),
            *constants("SAVED_STEPS_MIN", -1_000, shared_claims),
            *constants("LARGE_COMMANDS_MAX", 1, claiming_writes),
            *constants("WAITING_KEYS_MAX", 6, lock_queues),
        ],
    ),
    "waits": Limit(
        0.25,
        [
            *constants("STEP_S_MAX", 0.2, coordinator, claiming_writes),
            *constants("PART_OVERDUE_MS", 100, resolver),
            *constants("DECISION_OVERDUE_MS", 300, resolver),
        ],
    ),
    "pages": Limit(
        0.75,
        [
            *constants("KEYS_PER_PAGE_MAX", 3, key_pages),
            *constants("PARTITIONS_PER_READ", 1, key_walk, bulk_change),
            *constants("KEYS_PER_ROUND_MAX", 2, expiry),
            (seams.RECORDS_RANGE_KEYS_MAX, lambda _: 2),
            (seams.BUILDER_STEP_RECORDS_MAX, lambda _: 2),
            *constants("PAGE_ENTRIES_MAX", 3, bulk_claims),
            (seams.INSTANTS_STEP_ROWS_MAX, lambda _: 2),
            (seams.INSTANTS_SWEPT_ROWS_MAX, lambda _: 2),
            *constants("SWEPT_ROWS_MAX", 2, journals),
            (seams.PAGES_PAGE_BYTES_MAX, lambda _: 600),
        ],
    ),
    "aggregate_work": Limit(
        0.7,
        [
            *constants("RECORDS_PER_BATCH", 1, aggregates),
            *constants("WORK_PER_PAGE_MAX", 1, aggregates),
            *constants("WORK_PER_STEP", 1, aggregates),
            *constants("WORK_PER_SLICE", 1, slices),
            *constants("KEYS_BYTES_MAX", 40, aggregates),
        ],
    ),
    "count_pages": Limit(
        0.4, constants("SORTED_ENTRIES_MAX", 4, continued_counts), {"page_counted_max": 2, "page_examined_max": 2}
    ),
    "sorted_chunks": Limit(0.6, constants("CHUNK_MATCHES_MAX", 2, sorting)),
    "kept_views": Limit(0.4, [*constants("KEPT_VIEWS_MAX", 0, kept_views), *constants("BEGINNINGS_MAX", 1, counts)]),
    "filter_work": Limit(
        0.5,
        [
            *constants("TESTED_BYTES_PER_PAGE_MAX", 3_000, filtered_queries),
            *constants("WORK_PER_STEP", 1, filtered_queries),
            *constants("WORK_PER_SLICE", 1, slices),
            *constants("FILTER_WORK_MAX", 0, patch_results),
        ],
    ),
    "views": Limit(0.5, constants("VIEW_BYTES_MAX", 32 * 1024, machines)),
    "caches": Limit(0.08, constants("CACHED_KEYS", 32, machines)),
    "copies": Limit(
        0.6,
        [
            *constants("RECENT_BYTES_MAX", 100, changed_keys),
            *constants("KEPT_BYTES_MIN", 1, live_copy),
            *constants("LEAD_CHUNKS_MAX", 2, brake),
            *constants("UNSYNCED_BYTES_MAX", 2_000, installer),
        ],
    ),
    "tables": Limit(
        0.5,
        [
            *constants("HAS_TABLES", True, machines),
            *constants("REPLICA_BYTES_MIN", 0, table_walk),
            *constants("RANGE_BYTES_MIN", 1, table_walk),
        ],
    ),
    "slow_steps": Limit(0.2, [(seams.SLICE_INIT, with_slow_steps)]),
    "intervals": Limit(0.3, constants("INTERVALS_MAX", 3, journals)),
    "rests": Limit(0.5, [*constants("REST_ROUNDS", 2, links), *constants("OVERDUE_ROUNDS", 6, links)]),
    "batch_chunks": Limit(0.2, constants("NODE_LIMITS", Limits(batch_operations_max=3), long_batch)),
}
"""The less obvious rows have these effects:

* `patch_budget`: a few small patches exceed the budget of one command.
* `slices`: replicas, gateways and leaders yield after every record or two, and even within JSON objects.
* `slow_steps`: time slices end at random places, which differ between the replicas of a partition.
* `parts`: partitions allow few prepared transactions and lock waiters, and even small batches share their claims.
* `waits`: transactions are considered stuck after a fraction of a second.
* `kept_views`: a count keeps no view between pages, and soon falls back to key order.
* `views`: the engine closes a view after a few writes, as SQLite does when its WAL has grown.
* `caches`: reading an uncached key takes virtual time, so nodes prefetch rows.
* `copies`: a snapshot's source keeps few chunks for resuming, and lets writers get only slightly ahead.
* `tables`: even small snapshots are sent as table files, some of which fail.
* `rests`: a link between nodes that share no group goes idle after a fraction of a second without a frame.
"""


@dataclass(frozen=True, slots=True)
class Draw:
    """All that a run of the mixed workload depends on. `features` and `limits` are names from the tables above."""

    seed: int
    features: frozenset[str]
    limits: frozenset[str]
    faults_s: float

    def __post_init__(self) -> None:
        if unknown := (self.features - FEATURES.keys()) | (self.limits - LIMITS.keys()):
            raise ValueError(f"unknown: {', '.join(sorted(unknown))}; known are {', '.join([*FEATURES, *LIMITS])}")
        for name in sorted(self.features):
            _, needs, excludes = FEATURES[name]
            if not self.features.issuperset(needs) or self.features.intersection(excludes):
                raise ValueError(f"{name} needs {list(needs)}, and excludes {list(excludes)}")
        if self.features.isdisjoint(
            {*WITH_CLIENTS, "squads", "unique_builds", "queue", "plain_service", "backups", "continuous_backup"}
        ):
            raise ValueError("none of these features has a client")

    @classmethod
    def of(cls, seed: int, **chosen: Any) -> Self:
        """What a seed draws, except for the fields that are `chosen`."""
        return replace(cls._drawn(seed), **chosen)

    @classmethod
    def _drawn(cls, seed: int) -> Self:
        """Each row has a generator of its own, so that a new row changes no other choice of a seed."""

        def is_drawn(name: str, chance: float) -> bool:
            return random.Random(f"{name} {seed}").random() < chance

        features: set[str] = set()
        for name, (chance, needs, excludes) in FEATURES.items():
            if features.issuperset(needs) and features.isdisjoint(excludes) and is_drawn(name, chance):
                features.add(name)
        if "two_releases" in features:
            return cls(seed, frozenset(["two_releases", "registers", *features & {"moves"}]), frozenset(), FAULTS_S)
        if features.isdisjoint(WITH_CLIENTS):
            features.add("registers")
        limits = frozenset(name for name, limit in LIMITS.items() if is_drawn(name, limit.chance))
        (faults_s,) = random.Random(f"faults {seed}").choices(list(FAULT_DURATIONS_S), list(FAULT_DURATIONS_S.values()))
        return cls(seed, frozenset(features), limits, faults_s)

    @classmethod
    def only(cls, seed: int, *features: str, limits: Iterable[str] = (), faults_s: float = FAULTS_S) -> Self:
        """For a test that knows what it needs."""
        return cls(seed, frozenset(features), frozenset(limits), faults_s)

    def has(self, *features: str) -> bool:
        """Whether any of these takes part."""
        assert FEATURES.keys() >= set(features), features
        return not self.features.isdisjoint(features)

    def arguments(self) -> str:
        """The flags of `python -m simulation` that make this draw of any seed."""
        features = ",".join(name for name in FEATURES if name in self.features)
        limits = ",".join(name for name in LIMITS if name in self.limits)
        return f"--features={features} --limits={limits} --faults-s={self.faults_s:g}"

    def command(self) -> str:
        return f"python -m simulation {self.arguments()}"

    def settings(self) -> dict[str, int]:
        """The fields of `Limits` that shrink."""
        return {field: value for name in sorted(self.limits) for field, value in LIMITS[name].settings.items()}

    @contextmanager
    def shrinking(self) -> Iterator[None]:
        """The product has the small limits during the block."""
        with ExitStack() as stack:
            for name in sorted(self.limits):
                for seam, make in LIMITS[name].shrunk:
                    stack.enter_context(patched(seam, make))
            yield


Drawing: TypeAlias = Callable[[int], Draw]
"""Makes the draw of a seed."""
