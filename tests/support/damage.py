"""Damages stored values, as a failing disk does."""

from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import Engine, WriteBatch


def flip_bit(engine: Engine, stored_key: bytes) -> None:
    """Flip a bit of a stored value."""
    stored = engine.get(stored_key)
    assert stored, "there is no value to damage"
    replace(engine, stored_key, stored[:-1] + bytes([stored[-1] ^ 1]))


def flip_bit_of_record(engine: Engine, group: int, key: bytes) -> None:
    flip_bit(engine, keyspace.row_key(group, key))


def replace(engine: Engine, stored_key: bytes, value: bytes | None) -> None:
    """Replace a stored value; None deletes it."""
    batch = WriteBatch()
    if value is None:
        batch.delete(stored_key)
    else:
        batch.put(stored_key, value)
    engine.write(batch)
