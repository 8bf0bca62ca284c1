"""A script that goes through what random clients meet too rarely to find each bug of declared indexes (P15)."""

import asyncio
from functools import partial

from ..checkers.index_checker import IndexQuery, Selection
from ..checkers.index_ledger import KEYS, group_of
from ..checkers.index_model import Definition
from .document_workload import NAMES, TEXTS
from .impatience import BUILD_DELAY_S_MAX
from .mixed_run import MixedRun
from .swarm import Draw


def draw_for_indexes(seed: int) -> Draw:
    return Draw.only(
        seed, "documents", "patches", "plain_indexes", "late_steps", "watches", limits=["pages"], faults_s=0
    )


async def index_is_built_twice(run: MixedRun) -> None:
    """The first build fails. After a drop the name gets another definition, while its records change."""
    documents, name = run.activities["documents"], NAMES[0]
    administrator = documents.administrator
    fill = partial(administrator.fill, KEYS)

    async def find_each_text() -> None:
        for text in TEXTS:
            await administrator.find(IndexQuery((Selection(name, (text,)),)), 200)

    await run.start()
    await fill()
    await administrator.set(KEYS[0], city=TEXTS[0])
    await administrator.set(KEYS[1], city={})
    await administrator.create(name, single := Definition(b"", ("city",)))
    await documents.wait_for_builds()
    await administrator.retry_all()
    await administrator.repair(name, single)
    await administrator.create(name, single)
    await documents.wait_for_builds()
    await find_each_text()
    await administrator.delete_matches(Selection(name, TEXTS[:2]), fill)
    await administrator.drop(name)
    await documents.wait_for_builds()

    # The gateways still know the first definition. Writes are in each log when the second one arrives.
    creating = asyncio.ensure_future(administrator.create(name, Definition(b"", ("city", "n"))))

    async def keep_writing(key: bytes) -> None:
        while not creating.done():
            await administrator.set(key, city=TEXTS[0])

    await asyncio.gather(creating, *map(keep_writing, KEYS[::3]))
    await asyncio.gather(*(administrator.set(key, administrator._rng.uniform(0, BUILD_DELAY_S_MAX)) for key in KEYS))
    await documents.wait_for_builds()
    await find_each_text()
    await asyncio.gather(*map(administrator.contend, KEYS[::6]))
    machine = run.simulator.machines[0]
    machine.process.run(machine.node.replication.replica_set.rebuild_from_peers, group_of(KEYS[0]), "a test")
    await run.simulator.wait_until_healthy()
    documents.check_replicas(are_repaired=True)
    await run.finish()
