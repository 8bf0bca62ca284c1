"""Runs the parts of the stage for one configuration of Ringhold."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ..jobs.bulk_jobs import source_of
from ..systems.names import MONGODB, POSTGRESQL
from ..systems.servers import NODES
from .families import GROWTH, RINGHOLD, gap_table, measure
from .ratios import ROUNDS, ratio_table
from .stores import MongoDbStore, PostgreSqlStore, RingholdStore, new_folder
from .words import MongoDbWords, PostgreSqlWords, RingholdWords, words_table

OTHERS = {"mongodb": (MONGODB, MongoDbStore), "postgresql": (POSTGRESQL, PostgreSqlStore)}
WORD_STORES = {"mongodb": MongoDbWords, "postgresql": PostgreSqlWords}
PARTS = ("families", "ratios", "words")


@dataclass(frozen=True, kw_only=True)
class Options:
    parts: Sequence[str] = PARTS
    nodes: int = NODES
    engine: str = "sqlite"
    records: int = 30_000
    """The larger size. It is above the number of records that the nodes will sort."""
    others: Sequence[str] = tuple(OTHERS)
    families: Sequence[str] = ()
    baseline: str = "482028e9"
    """0.12.0, whose leaders always read the planned index."""
    rounds: int = ROUNDS


def tables(options: Options, parent: Path) -> Iterator[str]:
    """Yields each table when it is measured. The servers keep their files below `parent`. Raises BenchmarkFailed."""
    start = partial(RingholdStore, parent, engine=options.engine, nodes=options.nodes)
    if "families" in options.parts:
        others = {name: partial(store, parent) for name, store in map(OTHERS.get, options.others)}
        outcomes = measure({RINGHOLD: start, **others}, options.records, options.families)
        yield gap_table(outcomes, options.records)
        yield gap_table(outcomes, options.records // GROWTH)
    if "ratios" in options.parts:
        with ExitStack() as stack:
            baseline = source_of(options.baseline, new_folder(parent, stack))
            yield ratio_table(start, options.records, baseline, options.rounds)
    if "words" in options.parts:
        others = {OTHERS[each][0]: partial(WORD_STORES[each], parent) for each in options.others}
        ours = partial(RingholdWords, parent, engine=options.engine, nodes=options.nodes)
        yield words_table({RINGHOLD: ours, **others}, options.records)
