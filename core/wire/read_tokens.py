"""The read token of a query: which ranges it has examined, and a digest of their keys and versions.

A transaction takes it as a comparison. See docs/internals/transactions.md.

    token    ReadRanges of kv.proto | checksum (4)
"""

from collections.abc import Iterable, Sequence

from google.protobuf.message import DecodeError
from xxhash import xxh32_digest, xxh32_intdigest

from ...api.errors import InvalidRequest, Reason
from ...api.limits import KIB, MIB
from ...api.proto.ringhold.v1.kv_pb2 import Comparison, ReadRanges
from ...api.proto.ringhold.v1.queries_pb2 import Criteria
from ...ring.hashing import hashed_part
from .hash_tags import has_hash_tag, tag_of

EXAMINED_MAX = 5_000
EXAMINED_BYTES_MAX = 8 * MIB
"""The records or index entries that the queries of one transaction examine together, and the size of the records.

The commit reads them again. Within one shard each replica does so, and applies nothing else meanwhile."""

TOKEN_BYTES_MAX = 64 * KIB
CHECKSUM_BYTES = 4

STRIPES = 16
"""The queries across shards under one prefix are spread over this many keys, and so over their leaders."""


def tag_of_shard(criteria: Criteria) -> bytes:
    """The hash tag of all records that meet the criteria. It is empty for a query across shards."""
    key = tag_of(criteria)
    return b"" if key is None else hashed_part(key)


def encode_read_token(read: ReadRanges) -> bytes:
    encoded = read.SerializeToString()
    return encoded + xxh32_digest(encoded)


def decode_read_token(token: bytes) -> ReadRanges:
    """The inverse of `encode_read_token`. Raises InvalidRequest."""
    encoded, checksum = token[:-CHECKSUM_BYTES], token[-CHECKSUM_BYTES:]
    if len(token) > TOKEN_BYTES_MAX or xxh32_digest(encoded) != checksum:
        raise damaged_read_token()
    try:
        read = ReadRanges.FromString(encoded)
    except DecodeError as error:
        raise damaged_read_token() from error
    if b"}" in read.hash_tag or len(read.edges) % 2:
        raise damaged_read_token()
    return read


def damaged_read_token() -> InvalidRequest:
    return InvalidRequest(Reason.CONDITION_INVALID, "the read token is damaged: give it as the query has returned it")


def reads_in(comparisons: Sequence[Comparison]) -> list[ReadRanges]:
    """Decodes the read tokens among the comparisons. Raises InvalidRequest."""
    return [decode_read_token(each.read_token) for each in comparisons if each.HasField("read_token")]


def spans_shards(reads: Iterable[ReadRanges]) -> bool:
    """Whether these queries need validation by the leaders, because no single command can compare them."""
    tags = {each.hash_tag for each in reads}
    return len(tags) > 1 or b"" in tags


def with_home_first(keys: Sequence[bytes], comparisons: Sequence[Comparison]) -> list[bytes]:
    """All keys of a transaction with read tokens, those of its only shard (if any) first. Raises InvalidRequest."""
    reads = reads_in(comparisons)
    compared = [each.key for each in comparisons if not each.HasField("read_token")]
    all_keys = [*keys, *compared, *map(key_of_read, reads)]
    if spans_shards(reads):
        return all_keys
    return sorted(all_keys, key=lambda key: not has_hash_tag(key, reads[0].hash_tag))


def check_reads_together(reads: Sequence[ReadRanges]) -> None:
    """Raises InvalidRequest unless one commit can compare them all."""
    examined, size = sum(each.examined for each in reads), sum(each.examined_bytes for each in reads)
    if examined > EXAMINED_MAX or size > EXAMINED_BYTES_MAX:
        raise examines_too_much(Reason.TRANSACTION_INVALID)


def examines_too_much(reason: Reason) -> InvalidRequest:
    return InvalidRequest(
        reason,
        f"the queries of a transaction examine at most {EXAMINED_MAX:,} records or index entries, and "
        f"{EXAMINED_BYTES_MAX // MIB} MiB: give a limit or a longer prefix, or declare an index that narrows the "
        "filter. With an order, a limit helps only if the index also provides the order. Within a shard, begin the "
        "index with the shard key, and name that key in the filter",
        {"limit": str(EXAMINED_MAX)},
    )


def key_of_shard(prefix: bytes, hash_tag: bytes) -> bytes:
    """The key that stands for the records with a prefix and a tag. It is in their partition.

    >>> key_of_shard(b"b/{attic}/2025", b"attic"), key_of_shard(b"b/", b"attic"), key_of_shard(b"b/{", b"attic")
    (b'b/{attic}/2025', b'b/{attic}', b'b/{attic}')
    """
    if has_hash_tag(prefix, hash_tag):
        return prefix
    return b"%b{%b}" % (prefix.partition(b"{")[0], hash_tag)


def key_of_query(criteria: Criteria) -> bytes:
    """The key that routes a query, and on which its transactions take turns.

    Across shards it depends on the filter, so that unrelated queries neither wait for each other nor load one node.
    """
    if tag := tag_of_shard(criteria):
        return key_of_shard(criteria.prefix, tag)
    return _key_under(criteria.prefix, criteria.filter.encode())


def key_of_read(read: ReadRanges) -> bytes:
    """The key that stands for a read token among the keys of a transaction."""
    return key_of_shard(read.prefix, read.hash_tag) if read.hash_tag else _key_under(read.prefix, b"".join(read.edges))


def _key_under(prefix: bytes, name: bytes) -> bytes:
    number = xxh32_intdigest(name)
    return key_of_stripe(prefix, number % STRIPES) + b"%x" % number


def key_of_stripe(prefix: bytes, stripe: int) -> bytes:
    return b"%b?{%d}" % (prefix, stripe)  # the hash tag spreads the stripes over the partitions


def stripe_of(query_key: bytes) -> bytes:
    """The `key_of_stripe` for the key of a query across shards. Both are in the same partition."""
    return query_key[: query_key.rindex(b"}") + 1]


def is_in_scope(key: bytes, prefix: bytes, hash_tag: bytes) -> bool:
    """Whether a key has the prefix of a query, and its hash tag if there is one."""
    return key.startswith(prefix) and (not hash_tag or has_hash_tag(key, hash_tag))
