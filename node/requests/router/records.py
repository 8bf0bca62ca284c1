"""Turns stored rows into the records and headers of responses, and their absence into errors."""

from collections.abc import Sequence

from ringhold.api.errors import Incomplete, InvalidRequest, KeyNotFound, Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.ring.topology import Topology, partition_of_group

from ...state.statemachine.encoding import StoredRecord, decode_row

CONSISTENCIES = frozenset(kv_pb2.Consistency.values())


def is_stale(consistency: kv_pb2.Consistency) -> bool:
    """Whether a read may miss the latest writes. Raises InvalidRequest for an unknown consistency level."""
    if consistency not in CONSISTENCIES:
        message = f"unknown consistency {consistency}: reads are linearizable (1) or stale (2)"
        raise InvalidRequest(Reason.CONSISTENCY_INVALID, message, {"consistency": str(consistency)})
    return consistency == kv_pb2.CONSISTENCY_STALE


def header_of(partition: int, topology: Topology, log_time_ms: int) -> kv_pb2.Header:
    return kv_pb2.Header(partition=partition, topology_epoch=topology.epoch, log_time_ms=log_time_ms)


def stale_header_of(partition: int, topology: Topology, behind_ms: int | None) -> kv_pb2.Header:
    return kv_pb2.Header(partition=partition, topology_epoch=topology.epoch, stale=True, behind_ms=behind_ms)


def get_response(row: bytes | None, header: kv_pb2.Header) -> kv_pb2.GetResponse:
    """Build the response to a read. Raises KeyNotFound if there is no row, and InDoubt if it can't be read."""
    if row is None:
        raise not_found(header)
    try:
        value, version, create_version, indexes, ttl_ms = decode_row(row)
    except ValueError as error:
        raise unreadable("the record", error) from error
    response = kv_pb2.GetResponse(value=value, version=version, create_version=create_version, header=header)
    if ttl_ms:
        response.ttl_ms = ttl_ms
    for name, index_value in indexes:
        entry = response.indexes.add()  # faster than with keywords
        entry.name = name
        entry.value = index_value
    return response


def not_found(header: kv_pb2.Header) -> KeyNotFound:
    """The error has the same information as the header of a response."""
    details = {"partition": str(header.partition)}
    if not header.stale:
        details["log_time_ms"] = str(header.log_time_ms)
        return KeyNotFound(Reason.KEY_NOT_FOUND, "there is no record under this key", details)
    details["stale"] = "true"
    if header.HasField("behind_ms"):
        details["behind_ms"] = str(header.behind_ms)
    return KeyNotFound(Reason.KEY_NOT_FOUND, "the replica that was read has no record under this key", details)


def fill_record(record: kv_pb2.Record, key: bytes, row: StoredRecord) -> None:
    record.key = key
    record.value = row.value
    record.version = row.version
    record.create_version = row.create_version
    if row.expiry_ms:
        record.ttl_ms = row.expiry_ms
    for name, value in row.indexes:
        entry = record.indexes.add()  # faster than with keywords
        entry.name = name
        entry.value = value


def unreadable(what: str, error: Exception) -> RingholdError:
    """The error for an answer of another node, whose version or data differs from what this node knows."""
    return error_for(Reason.UNKNOWN, f"{what} can't be read: {error}")


def incomplete_error(missing: Sequence[int]) -> RingholdError:
    """The error for groups that did not answer."""
    names = ", ".join(str(partition_of_group(group)) for group in missing)
    message = f"{len(missing)} partitions did not answer in time: {names}"
    return Incomplete(Reason.INCOMPLETE, message, {"missing": names.replace(" ", "")})
