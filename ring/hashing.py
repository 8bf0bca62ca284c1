"""Maps keys to partitions. All nodes, clients and releases must use the same function.

A key never changes its partition, so this code must never change its results. Tests compare them with fixed values.
"""

from xxhash import xxh3_64_intdigest

HASH_BITS = 64
PARTITIONS_MAX = 65_536


def hashed_part(key: bytes) -> bytes:
    """The part of a key that is hashed: its hash tag if it has one, otherwise the whole key.

    Keys with the same hash tag are in the same partition. The tag is the text between the first `{` and the next `}`,
    unless it is empty, as in Redis Cluster (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/).

    >>> hashed_part(b"cart/{ann}/1"), hashed_part(b"{}ann"), hashed_part(b"{ann"), hashed_part(b"a{{b}}")
    (b'ann', b'{}ann', b'{ann', b'{b')
    """
    start = key.find(b"{") + 1
    end = key.find(b"}", start)
    return key[start:end] if start and end > start else key


def key_hash(key: bytes) -> int:
    """The 64-bit XXH3 hash of a key or its hash tag, seed 0.

    >>> hex(key_hash(b"Europe/Paris"))
    '0x59ed39a433935f7a'
    """
    return xxh3_64_intdigest(hashed_part(key) if b"{" in key else key)


def partition_of(key: bytes, partitions: int) -> int:
    """The partition of a key: the leading log2(`partitions`) bits of its hash.

    `partitions` must be valid; see `check_partition_count`. It is not checked here, because every request calls this.

    >>> partition_of(b"Europe/Paris", 64)
    22
    """
    return xxh3_64_intdigest(hashed_part(key) if b"{" in key else key) >> (HASH_BITS + 1 - partitions.bit_length())


def check_partition_count(partitions: int) -> None:
    """Raises ValueError unless `partitions` is a power of two from 1 to `PARTITIONS_MAX`."""
    if not 1 <= partitions <= PARTITIONS_MAX or partitions & (partitions - 1):
        raise ValueError(f"partitions must be a power of two from 1 to {PARTITIONS_MAX}, not {partitions}")
