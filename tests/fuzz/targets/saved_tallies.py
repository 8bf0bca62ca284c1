"""The tallies that a node has saved at its stop. Their checksum is right."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.stored_records import engine_with

from ringhold.node.own_records.saved_tallies import TALLIES_KEY, take_tallies
from ringhold.node.storage.checksums import Damaged
from ringhold.node.storage.synced_position import EnginePosition

DOCUMENT = {"batch": [1, 2], "tallies": [["BQAAAAE=", "BQAAAAI=", 100]]}


def check(data: bytes) -> None:
    """They are read or refused as damaged, and either way deleted."""
    engine = engine_with(TALLIES_KEY, Choices(data).json_text(DOCUMENT))
    with suppress(Damaged):
        take_tallies(engine, EnginePosition(1, 2))
    assert engine.get(TALLIES_KEY) is None
