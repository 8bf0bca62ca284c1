"""What only tests need to know of the keys in an engine."""

from ringhold.node.state.storage.keyspace import Kind

GROUP_MAX = 0xFFFF_FFFF


def kind_of(stored: bytes) -> Kind:
    """The kind of a stored key. Raises ValueError if it is unknown."""
    return Kind(stored[0])
