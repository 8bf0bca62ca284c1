"""The names of the measured systems."""

ETCD = "etcd"
MONGODB = "MongoDB"
POSTGRESQL = "PostgreSQL"
PEERS = (ETCD, MONGODB, POSTGRESQL)
BASELINE_SUFFIX = ", baseline"


def name_of(engine: str) -> str:
    """The name of this version of Ringhold in the tables."""
    return f"Ringhold, {engine}"
