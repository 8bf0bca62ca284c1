"""Finds the hash tag of all results, so that only its partition is asked. See docs/internals/query-execution.md."""

from ...api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ...ring.hashing import hashed_part
from ..language.keys import prefix_end


def tagged_key(request: kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest) -> bytes | None:
    """A key of the partition that has all results. None if they may be in several.

    >>> tagged_key(kv_pb2.ScanRequest(prefix=b"order/{ann}/2025")), tagged_key(kv_pb2.ScanRequest(prefix=b"order/{an"))
    (b'order/{ann}', None)
    >>> tagged_key(kv_pb2.ScanRequest(range={"start": b"{ann}/1", "end": b"{ann}/5"}))
    b'{ann}'
    >>> tagged_key(kv_pb2.ScanRequest(range={"start": b"{ann}/1", "end": b"{bob}/5"}))
    """
    if isinstance(request, kv_pb2.GetByIndexRequest):
        return b"{%b}" % request.hash_tag if request.hash_tag else None
    if request.HasField("segment"):
        return None
    keys = request.filtered if request.HasField("filtered") else request
    if keys.HasField("prefix"):
        return _up_to_end_of_tag(keys.prefix)
    shared = _up_to_end_of_tag(keys.range.start)
    if shared is None or not keys.range.HasField("end") or keys.range.end > prefix_end(shared):
        return None
    return shared


def tag_of(criteria: queries_pb2.Criteria) -> bytes | None:
    """A key of the partition that has all records that meet the criteria. None if they may be in several."""
    return b"{%b}" % criteria.hash_tag if criteria.hash_tag else _up_to_end_of_tag(criteria.prefix)


def has_hash_tag(key: bytes, tag: bytes) -> bool:
    """Whether a key has this hash tag in braces. A key that merely equals the tag does not."""
    return hashed_part(key) == tag != key


def home_key_of(criteria: queries_pb2.Criteria) -> bytes:
    """The key whose partition has the notes of a PatchFirst. It has the prefix, so the caller may access it.

    >>> home_key_of(queries_pb2.Criteria(prefix=b"job/", hash_tag=b"mail")), home_key_of(queries_pb2.Criteria())
    (b'job/{mail}', b'/')
    """
    return criteria.prefix + (b"{%b}" % criteria.hash_tag if criteria.hash_tag else b"") or b"/"


def _up_to_end_of_tag(key_prefix: bytes) -> bytes | None:
    """Cuts a prefix after its hash tag, if any. Only a key's first braces count, so longer keys have the same tag."""
    start = key_prefix.find(b"{") + 1
    end = key_prefix.find(b"}", start)
    return key_prefix[: end + 1] if start and end > start else None
