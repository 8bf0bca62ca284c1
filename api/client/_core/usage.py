"""The requests and results of `Admin.usage` and of quotas. See docs/operate/quotas.md."""

from collections.abc import Mapping
from dataclasses import dataclass
from math import ceil
from types import MappingProxyType

from ringhold.core.language.arguments import Duration, Text, check_int, check_seconds, to_bytes

from ...errors import InvalidRequest, Reason, RingholdError, number_in
from ...proto.ringhold.v1 import usage_pb2
from .calls import Effect, ReadCall

NUMBER_MAX = 2**32 - 1
BYTES_MAX = 2**53 - 1
AGE_S_MAX = 10**9


@dataclass(frozen=True, slots=True)
class PrefixUsage:
    """The totals for all records under `prefix`. Each record counts once, regardless of the replication factor.

    `bytes` is the size of the keys and values. `children` lists the largest prefixes at the next level in descending
    order of size, and `children_omitted` is the number not listed.
    """

    prefix: bytes
    records: int
    bytes: int
    index_bytes: int
    children: "tuple[PrefixUsage, ...]" = ()
    children_omitted: int = 0

    @property
    def total_bytes(self) -> int:
        """The sum of `bytes` and `index_bytes`, which is what counts towards a quota."""
        return self.bytes + self.index_bytes


@dataclass(frozen=True, slots=True)
class Usage:
    """Storage usage as a tree of prefixes, from a count that started `age_s` seconds ago.

    If `is_restricted` is true, the user may read only some keys under `root`, and only those keys are counted.
    """

    root: PrefixUsage
    age_s: float
    is_restricted: bool = False


@dataclass(frozen=True, slots=True)
class QuotaUsage:
    """A quota, and the size of the records and index entries under its prefix.

    `age_s` is the age of the oldest partition count, or None if some partition has not been counted yet.
    """

    prefix: bytes
    bytes_max: int
    used_bytes: int
    age_s: float | None

    @property
    def is_full(self) -> bool:
        """Whether writes that make a record larger are refused."""
        return self.used_bytes >= self.bytes_max


class UsageCall(ReadCall[Usage]):
    """Counts usage. It stays with the node that counts, and restarts its timeout whenever the count advances."""

    _counted: Mapping[str, int] = MappingProxyType({})
    """The progress of the count on each node. If a node answers too late, the next begins a count of its own."""
    _counting_node = ""
    _waits_for_node = False
    """The node reports its progress at the end of each attempt."""

    def _progress_in(self, error: RingholdError) -> int | None:
        """How much the node has counted, if the error reports more than its previous one."""
        counted = number_in(error.details, "counted") if error.reason == Reason.INCOMPLETE else None
        return counted if counted is not None and counted > self._counted.get(self._address, -1) else None

    def _record_failure(self, error: RingholdError, now: float) -> None:
        """Progress is no failure. Behind a load balancer, a new connection would leave the node that counts."""
        if self._progress_in(error) is None:
            super()._record_failure(error, now)
        else:
            self._context.routing.mark_reachable(self._address, now)

    def _handle_error(self, error: RingholdError, now: float) -> Effect[Usage]:
        if (counted := self._progress_in(error)) is None:
            self._counting_node = ""
            return super()._handle_error(error, now)
        self._deadline = now + self._timeout_s
        self._counted = {**self._counted, self._address: counted}
        self._counting_node = self._address
        self._retries.record_error(error)
        return self._attempt_if_time_left(now)

    def _choose_endpoint(self, partition: int | None, now: float) -> str:
        return self._counting_node or super()._choose_endpoint(partition, now)


def count_request(
    prefix: Text, *, depth: int, limit: int | None, separators: Text, partition: int | None, max_age: Duration
) -> usage_pb2.CountUsageRequest:
    request = usage_pb2.CountUsageRequest(
        prefix=to_bytes("prefix", prefix),
        separators=to_bytes("separators", separators),
        depth=within("depth", depth, 0, NUMBER_MAX),
        limit=0 if limit is None else within("limit", limit, 1, NUMBER_MAX),
        partition=None if partition is None else within("partition", partition, 0, NUMBER_MAX),
        max_age_ms=ceil(1000 * min(max(0.0, check_seconds("max_age", max_age)), AGE_S_MAX)),
    )
    if not request.separators:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "give at least one separator; for the totals alone, depth 0")
    return request


def quota_request(prefix: Text, bytes_max: int) -> usage_pb2.ChangeQuotaRequest:
    limit = within("bytes_max", bytes_max, 0, BYTES_MAX)
    return usage_pb2.ChangeQuotaRequest(prefix=to_bytes("prefix", prefix), bytes_max=limit)


def within(name: str, number: int, lowest: int, highest: int) -> int:
    if not lowest <= check_int(name, number) <= highest:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{name} must be from {lowest} to {highest}, not {number}")
    return number


def usage_of(response: usage_pb2.CountUsageResponse) -> Usage:
    return Usage(prefix_usage_of(response.root), response.age_ms / 1000, response.is_restricted)


def prefix_usage_of(message: usage_pb2.PrefixUsage) -> PrefixUsage:
    children = tuple(map(prefix_usage_of, message.children))
    return PrefixUsage(
        message.prefix, message.records, message.bytes, message.index_bytes, children, message.children_omitted
    )


def quotas_of(response: usage_pb2.ListQuotasResponse) -> list[QuotaUsage]:
    return [
        QuotaUsage(
            each.prefix, each.bytes_max, each.used_bytes, each.age_ms / 1000 if each.HasField("age_ms") else None
        )
        for each in response.quotas
    ]
