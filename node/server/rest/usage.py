"""The routes that count the records under prefixes, and set, list and remove quotas."""

from math import ceil
from typing import Annotated, Final

from msgspec import Meta

from ringhold.api.proto.ringhold.v1 import usage_pb2
from ringhold.core.language.documents.json_forms import json_bytes
from ringhold.core.text.durations import DURATION, parse_duration
from ringhold.ring.hashing import PARTITIONS_MAX
from ringhold.ring.topology import QUOTA_BYTES_MAX

from ...requests.usage.tree import DEPTH_DEFAULT, DEPTH_MAX, PREFIXES_MAX
from ..methods import USAGE
from . import models
from .call import RestCall, Route
from .parameters import Parameters, text
from .values import decode_json, raw_bytes


class UsageParameters(Parameters, kw_only=True):
    prefix: Annotated[str, Meta(description="The root of the tree. Default: all keys.")] = ""
    depth: Annotated[int, Meta(description="The levels below the root.", ge=0, le=DEPTH_MAX)] = DEPTH_DEFAULT
    limit: Annotated[
        int, Meta(description="The maximum number of children per prefix. Default: 20.", ge=0, le=PREFIXES_MAX)
    ] = 0
    separators: Annotated[str, Meta(description="Each of these bytes ends a prefix.", min_length=1)] = "/:"
    partition: Annotated[int, Meta(description="Count only this partition.", ge=0, lt=PARTITIONS_MAX)] | None = None
    max_age: Annotated[str, text("Accept a cached count up to this age, such as 30s or 5m.", DURATION)] = ""


class QuotaParameters(Parameters, kw_only=True):
    prefix: Annotated[str, Meta(description="The prefix of the keys. If it is empty, the quota is for all keys.")]


class PrefixUsageJson(models.AnswerModel, kw_only=True):
    """The totals of all records under a prefix. `children` are its largest prefixes up to the next separator."""

    prefix: models.Written
    records: int
    bytes: int
    index_bytes: int
    children: list["PrefixUsageJson"]
    children_omitted: int


class UsageJson(models.AnswerModel, kw_only=True):
    """A tree whose count began `age_s` ago. If it `is_restricted`, it has only the keys that the user may read."""

    root: PrefixUsageJson
    age_s: float
    is_restricted: bool


class QuotaLimitJson(models.RequestModel, kw_only=True):
    """The maximum size of the records and index entries under the prefix."""

    bytes_max: (
        Annotated[int, Meta(ge=0, le=QUOTA_BYTES_MAX)] | Annotated[float, Meta(ge=0, le=QUOTA_BYTES_MAX, multiple_of=1)]
    )


class ChangedQuotaJson(models.AnswerModel, kw_only=True):
    """The quota that a prefix has now; null for none."""

    prefix: models.Written
    bytes_max: int | None


class QuotaJson(models.AnswerModel, kw_only=True):
    """A quota and its usage. `age_s` is the age of the oldest partition count, or null until all are counted."""

    prefix: models.Written
    bytes_max: int
    used_bytes: int
    age_s: float | None


class QuotasJson(models.AnswerModel, kw_only=True):
    """The quotas of the prefixes that the user may read or limit."""

    quotas: list[QuotaJson]


def prefix_usage_json(usage: usage_pb2.PrefixUsage) -> PrefixUsageJson:
    return PrefixUsageJson(
        prefix=json_bytes(usage.prefix),
        records=usage.records,
        bytes=usage.bytes,
        index_bytes=usage.index_bytes,
        children=list(map(prefix_usage_json, usage.children)),
        children_omitted=usage.children_omitted,
    )


async def count_usage(call: RestCall, given: UsageParameters) -> UsageJson:
    """Count records, bytes and index bytes as a tree of prefixes.

    On a timeout, the error is `INCOMPLETE` and the node keeps counting. Ask the same node again with a `max_age`.
    """
    request = usage_pb2.CountUsageRequest(
        prefix=raw_bytes(given.prefix),
        separators=raw_bytes(given.separators),
        depth=given.depth,
        limit=given.limit,
        partition=given.partition,
        max_age_ms=ceil(parse_duration(given.max_age).total_seconds() * 1000) if given.max_age else 0,
    )
    response = await call.run(request)
    return UsageJson(
        root=prefix_usage_json(response.root), age_s=response.age_ms / 1000, is_restricted=response.is_restricted
    )


async def list_quotas(call: RestCall, _given: Parameters) -> QuotasJson:
    """List the quotas, and how much of each is used."""
    response = await call.run(usage_pb2.ListQuotasRequest())
    quotas = [
        QuotaJson(
            prefix=json_bytes(each.prefix),
            bytes_max=each.bytes_max,
            used_bytes=each.used_bytes,
            age_s=each.age_ms / 1000 if each.HasField("age_ms") else None,
        )
        for each in response.quotas
    ]
    return QuotasJson(quotas=quotas)


async def set_quota(call: RestCall, given: QuotaParameters) -> ChangedQuotaJson:
    """Set the quota of a prefix.

    Once it is used up, a write that makes a record under the prefix larger fails with `QUOTA_EXCEEDED`.
    """
    prefix = raw_bytes(given.prefix)
    bytes_max = int(decode_json(call.body, QuotaLimitJson, "the body").bytes_max)
    await call.run(usage_pb2.ChangeQuotaRequest(prefix=prefix, bytes_max=bytes_max))
    return ChangedQuotaJson(prefix=json_bytes(prefix), bytes_max=bytes_max)


async def remove_quota(call: RestCall, given: QuotaParameters) -> ChangedQuotaJson:
    """Remove the quota of a prefix, if it has one."""
    prefix = raw_bytes(given.prefix)
    await call.run(usage_pb2.ChangeQuotaRequest(prefix=prefix, remove=True))
    return ChangedQuotaJson(prefix=json_bytes(prefix), bytes_max=None)


ROUTES: Final = (
    Route("GET", "/v1/usage", "CountUsage", count_usage, service=USAGE),
    Route("GET", "/v1/quotas", "ListQuotas", list_quotas, service=USAGE),
    Route("PUT", "/v1/quotas", "ChangeQuota", set_quota, service=USAGE, body=QuotaLimitJson),
    Route("DELETE", "/v1/quotas", "ChangeQuota", remove_quota, service=USAGE),
)
