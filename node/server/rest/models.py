"""The JSON bodies of requests and answers. api/openapi.json is made from these classes, and has their docstrings."""

from typing import Annotated, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, field

from ....api.commands import MUTATIONS_PER_COMMAND_MAX
from ....api.limits import TTL_MS_MAX
from ...statemachine.queries import FILTERS_MAX

INT64_MIN, INT64_MAX = -(2**63), 2**63 - 1

ONE_FIELD = Meta(min_length=1, max_length=1)
Bytes: TypeAlias = str | Annotated[dict[Literal["base64"], str], ONE_FIELD]
IndexValue: TypeAlias = (
    str | Annotated[dict[Literal["base64", "bool", "number", "date", "datetime", "uuid"], str], ONE_FIELD]
)
Token: TypeAlias = Annotated[str, Meta(pattern="^[A-Za-z0-9_-]*$")]
Version: TypeAlias = Annotated[int, Meta(ge=1, le=INT64_MAX)] | Annotated[float, Meta(ge=1, lt=2.0**63, multiple_of=1)]
Delta: TypeAlias = (
    Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)] | Annotated[float, Meta(ge=-(2.0**63), lt=2.0**63, multiple_of=1)]
)
"""In JSON Schema 1.0 is an integer, too, and some encoders write it like that."""
Seconds: TypeAlias = Annotated[float, Meta(gt=0, le=TTL_MS_MAX // 1000)]


class RequestModel(Struct, kw_only=True, forbid_unknown_fields=True):
    """A misspelt field is an error: it might have been a condition."""


class OperationModel(RequestModel, kw_only=True, tag_field="op"):
    key: Bytes


class GetJson(OperationModel, kw_only=True, tag="get"):
    """Read a record."""

    stale: bool = False


class MutationModel(OperationModel, kw_only=True):
    if_absent: bool = False
    if_present: bool = False
    if_version: Version | None = None
    anchor: Version | None = None


class SetJson(MutationModel, kw_only=True, tag="set"):
    """Replace the value, the index entries and the TTL of a record. With `keep_ttl`, `ttl_s` is for a new one."""

    value: Bytes
    indexes: dict[str, IndexValue | list[IndexValue]] = field(default_factory=dict)
    ttl_s: Seconds | None = None
    keep_ttl: bool = False


class DeleteJson(MutationModel, kw_only=True, tag="delete"):
    """Delete a record. Succeeds if there is none."""


class IncrementJson(MutationModel, kw_only=True, tag="increment"):
    """Add to the number in a record. `ttl_s` is for a new one."""

    by: Delta = 1
    ttl_s: Seconds | None = None


class TouchJson(MutationModel, kw_only=True, tag="touch"):
    """Replace the TTL of a record. null removes it."""

    ttl_s: Seconds | None


AnyOperation: TypeAlias = GetJson | SetJson | DeleteJson | IncrementJson | TouchJson
FIT_INTO_COMMAND = Meta(max_length=MUTATIONS_PER_COMMAND_MAX)


class BatchJson(RequestModel, kw_only=True):
    """Operations that succeed or fail one by one."""

    operations: list[AnyOperation]


class ComparisonJson(RequestModel, kw_only=True):
    """What a transaction expects of a record: exactly one of `exists`, `version` and `value`."""

    key: Bytes
    exists: bool | None = None
    version: Version | None = None
    value: Bytes | None = None


class TransactionJson(RequestModel, kw_only=True):
    """If all of `when` hold, `then` is executed, else `otherwise`. All keys must be in one partition."""

    when: Annotated[list[ComparisonJson], FIT_INTO_COMMAND] = field(default_factory=list)
    then: Annotated[list[AnyOperation], FIT_INTO_COMMAND] = field(default_factory=list)
    otherwise: Annotated[list[AnyOperation], FIT_INTO_COMMAND] = field(default_factory=list)


class FilterJson(RequestModel, kw_only=True):
    """A record must have one of the selected values in `index`: `eq`, those with `prefix`, or `from` up to `to`."""

    index: str
    eq: IndexValue | None = None
    prefix: Bytes | None = None
    start: IndexValue | None = field(default=None, name="from")
    end: IndexValue | None = field(default=None, name="to")


Filters: TypeAlias = Annotated[list[FilterJson], Meta(max_length=FILTERS_MAX)]

Written: TypeAlias = str | dict[str, str]
"""`Bytes` or an `IndexValue` in an answer."""


class AnswerModel(Struct, kw_only=True, omit_defaults=True):
    """Fields that have their default are left out."""


class ReadModel(AnswerModel, kw_only=True):
    stale: bool = False
    behind_ms: int | UnsetType | None = UNSET


class ProblemJson(AnswerModel, kw_only=True):
    """An error (RFC 9457). Programs decide by `reason`. `metadata` has further values by name."""

    type: str
    title: str
    status: int
    detail: str
    reason: str
    metadata: dict[str, str]


class RecordJson(ReadModel, kw_only=True):
    """A record. With `keys_only` it has only the key. Bytes are a string if they are UTF-8, else `{"base64": …}`."""

    key: Written
    value: Written | UnsetType = UNSET
    version: int | UnsetType = UNSET
    create_version: int | UnsetType = UNSET
    indexes: dict[str, list[Written]] | UnsetType = UNSET
    ttl_s: float | UnsetType = UNSET


class ResultJson(AnswerModel, kw_only=True):
    """The result of an operation: the `record` that was read, the `version` after a change, or an `error`."""

    key: Written | UnsetType = UNSET
    record: RecordJson | UnsetType = UNSET
    existed: bool | UnsetType = UNSET
    number: int | UnsetType = UNSET
    version: int | UnsetType = UNSET
    previous: RecordJson | UnsetType | None = UNSET
    anchor: int | UnsetType = UNSET
    error: ProblemJson | UnsetType = UNSET


class ResultsJson(AnswerModel, kw_only=True):
    """One result for each operation, in their order."""

    results: list[ResultJson]


class TransactionResultsJson(AnswerModel, kw_only=True):
    """Whether the comparisons held, and one result for each operation that was executed."""

    succeeded: bool
    results: list[ResultJson]


class ResolutionJson(AnswerModel, kw_only=True):
    """The final outcome of a request. If it was applied, `changes` are its results, without keys."""

    key: Written
    outcome: Literal["applied", "aborted", "unknown"]
    fate: Annotated[
        Literal["applied", "aborted", "unknown"],
        Meta(description="The old name of `outcome`.", extra_json_schema={"deprecated": True}),
    ]
    changes: list[ResultJson]
    succeeded: bool | UnsetType = UNSET


class PageModel(ReadModel, kw_only=True):
    missing_partitions: list[int] = field(default_factory=list)
    next_page_token: Token | None


class RecordsJson(PageModel, kw_only=True):
    """A page of records. It is the last one if `next_page_token` is null."""

    records: list[RecordJson]


class MatchJson(AnswerModel, kw_only=True):
    """A key that was found in an index."""

    key: Written
    index_value: Written
    record: RecordJson | UnsetType = UNSET


class MatchesJson(PageModel, kw_only=True):
    """A page of matches, and the number of index entries that were read for it."""

    matches: list[MatchJson]
    examined: int


class CountJson(ReadModel, kw_only=True):
    """A number of records. Unless `next_page_token` is null, continue with it and add the numbers."""

    count: int
    next_page_token: Token | None


class IndexSizeJson(AnswerModel, kw_only=True):
    """The entries of an index, and their size in one replica."""

    name: str
    entries: int
    bytes: int


class IndexesJson(AnswerModel, kw_only=True):
    """Indexes by name. Unless `next_page_token` is null, continue with it and add the numbers."""

    indexes: list[IndexSizeJson]
    next_page_token: Token | None


class ChangeJson(AnswerModel, kw_only=True):
    """One revision of a partition."""

    kind: Literal["set", "delete", "expire"]
    key: Written
    partition: int
    version: int
    record: RecordJson | UnsetType = UNSET
    previous: RecordJson | UnsetType = UNSET


class AboutJson(AnswerModel, kw_only=True):
    """What this server is, and its routes with their summaries."""

    name: str
    description: str
    openapi: str
    routes: dict[str, str]
