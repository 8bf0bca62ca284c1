"""The read token of a query: which ranges of one shard it has examined, and a digest of their keys and versions.

A transaction takes it as a comparison. See docs/internals/transactions.md.

    token    ReadRanges of kv.proto | checksum (4)
"""

from collections.abc import Sequence

from google.protobuf.message import DecodeError
from xxhash import xxh32_digest

from ....ring.hashing import hashed_part
from ...errors import InvalidRequest, Reason, format_key
from ...limits import KIB, MIB
from ...proto.ringhold.v1.kv_pb2 import Comparison, ReadRanges
from ...proto.ringhold.v1.queries_pb2 import Criteria
from .hash_tags import has_hash_tag, tag_of

EXAMINED_MAX = 5_000
EXAMINED_BYTES_MAX = 8 * MIB
"""The records or index entries that the queries of one transaction examine together, and the size of the records.

Each replica reads them again at the commit, and applies nothing else of the partition meanwhile."""

TOKEN_BYTES_MAX = 64 * KIB
CHECKSUM_BYTES = 4


def tag_of_shard(criteria: Criteria) -> bytes:
    """The hash tag of all records that meet the criteria. Raises InvalidRequest if they have none."""
    if (key := tag_of(criteria)) is None:
        raise InvalidRequest(
            Reason.QUERY_INVALID,
            "a query of a transaction stays within one shard: give the collection a shard_key and query in "
            "shard(value) or with one value for that field, or give the keys a hash tag and query with that hash_tag "
            "or with a prefix that has it, such as booking/{attic}/",
        )
    return hashed_part(key)


def encode_read_token(read: ReadRanges) -> bytes:
    encoded = read.SerializeToString()
    return encoded + xxh32_digest(encoded)


def decode_read_token(token: bytes) -> ReadRanges:
    """Raises InvalidRequest."""
    encoded, checksum = token[:-CHECKSUM_BYTES], token[-CHECKSUM_BYTES:]
    if len(token) > TOKEN_BYTES_MAX or xxh32_digest(encoded) != checksum:
        raise damaged_read_token()
    try:
        read = ReadRanges.FromString(encoded)
    except DecodeError as error:
        raise damaged_read_token() from error
    if not read.hash_tag or b"}" in read.hash_tag or len(read.edges) % 2:
        raise damaged_read_token()
    return read


def damaged_read_token() -> InvalidRequest:
    return InvalidRequest(Reason.CONDITION_INVALID, "the read token is damaged: give it as the query has returned it")


def reads_in(comparisons: Sequence[Comparison]) -> list[ReadRanges]:
    """The contents of their read tokens. Raises InvalidRequest."""
    return [decode_read_token(each.read_token) for each in comparisons if each.HasField("read_token")]


def with_shard_first(keys: Sequence[bytes], comparisons: Sequence[Comparison]) -> list[bytes]:
    """These keys and those of the comparisons, which have a read token. Raises InvalidRequest."""
    reads = reads_in(comparisons)
    compared = [each.key for each in comparisons if not each.HasField("read_token")]
    shards = [key_of_shard(each.prefix, each.hash_tag) for each in reads]
    return sorted([*keys, *compared, *shards], key=lambda key: not has_hash_tag(key, reads[0].hash_tag))


def check_reads_together(reads: Sequence[ReadRanges]) -> None:
    """Raises InvalidRequest unless one commit can compare them all."""
    for each in reads:
        check_same_shard(reads[0].hash_tag, each.hash_tag)
    examined, size = sum(each.examined for each in reads), sum(each.examined_bytes for each in reads)
    if examined > EXAMINED_MAX or size > EXAMINED_BYTES_MAX:
        raise examines_too_much(Reason.TRANSACTION_INVALID)


def check_same_shard(tag: bytes, other: bytes) -> None:
    """Also two tags of one partition are refused, or a program would work only for some values."""
    if tag != other:
        raise InvalidRequest(
            Reason.TRANSACTION_INVALID,
            f"the queries of a transaction stay within one shard, and these have the hash tags {format_key(tag)} and "
            f"{format_key(other)}: give the records one shard key or hash tag, or read the others by their keys",
        )


def examines_too_much(reason: Reason) -> InvalidRequest:
    return InvalidRequest(
        reason,
        f"the queries of a transaction examine at most {EXAMINED_MAX:,} records or index entries, and "
        f"{EXAMINED_BYTES_MAX // MIB} MiB: give a limit or a longer prefix, or declare an index that begins with the "
        "shard key and narrows the filter, and name that key in the filter",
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


def is_in_shard(key: bytes, prefix: bytes, hash_tag: bytes) -> bool:
    return key.startswith(prefix) and has_hash_tag(key, hash_tag)
