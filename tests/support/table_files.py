"""Exports and imports the table files of real RocksDB engines."""

from contextlib import closing
from random import Random

from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.keyspace import Kind, kind_range, row_key

ROWS = kind_range(Kind.ROW, 1)


def random_rows(count, size=1_000, seed=0):
    rng = Random(seed)
    return {row_key(1, b"%06d" % number): add_checksum(rng.randbytes(size)) for number in range(count)}


def stored_rows(engine):
    return dict(engine.scan(*ROWS, limit=10**6))


def next_part(export):
    while (part := export.take()) is None:
        export.thread.join(0.005)
    return part


def next_table(export):
    parts = [next_part(export)]
    while not parts[-1].ends_table:
        parts.append(next_part(export))
    return parts


def all_parts(export):
    """The parts of the next table, after which the export is closed."""
    with closing(export):
        parts = next_table(export)
    export.thread.join()
    return parts


async def ingest(engine, contents, check=lambda: None):
    with closing(engine.tables.begin_import(ROWS.start)) as table:
        for content in contents:
            await table.append(content)
        await table.ingest(check)
