"""The names of the measured systems."""

ENGINES = {"sqlite": "SQLite", "rocksdb": "RocksDB"}
ETCD = "etcd"
MONGODB = "MongoDB"
POSTGRESQL = "PostgreSQL"
PEERS = (ETCD, MONGODB, POSTGRESQL)
BASELINE_SUFFIX = ", baseline"


def name_of(engine: str) -> str:
    """The name of this version of Ringhold in the tables."""
    return f"Ringhold, {engine}"


def variant_of(system: str, difference: str) -> str:
    """The name of a system's second case in a row, which calls the same servers in another way."""
    return f"{system} ({difference})"


def turn_of(name: str) -> str:
    """The system in whose turn a case runs. Its baseline and its variants share that turn."""
    return name.partition(" (")[0].removesuffix(BASELINE_SUFFIX)
