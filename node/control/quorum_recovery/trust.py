"""Overrules the claim of other nodes that a data directory is outdated.

See docs/operate/troubleshoot.md, "Peers reject the current directory".

The other nodes need not be changed, or even be running: they accept every process whose generation and engine id are
higher than those that they know.
"""

from collections.abc import Callable

from ...state.datadir.verification import accept_engine, stage_accepted_position
from ...state.storage.engine import WriteBatch
from ...state.storage.synced_position import new_engine_id
from .inspection import StoppedNode, UnusableDirectory


async def trust_directory(node: StoppedNode, claimed_generation: int, random_bits: Callable[[int], int]) -> None:
    """Give the node a generation and an engine id above all of `claimed_generation`. Its replicas stay as they are.

    After a crash between the two last steps the engine counts as lost, and is rebuilt. Raises UnusableDirectory if the
    directory itself shows a loss, DataDirectoryError, EngineFailed and OSError.
    """
    if node.data_loss:
        raise UnusableDirectory(
            f"nothing was changed: the engine of {node.directory.path} has lost data: {node.data_loss}"
        )
    generation = node.directory.start_generation(claimed_generation).generation
    batch = WriteBatch()
    position = stage_accepted_position(node.engine, new_engine_id(generation, random_bits), batch)
    node.engine.write(batch)
    await node.engine.sync()
    accept_engine(node.directory, position)
