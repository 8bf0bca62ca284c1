"""The criteria by which routes select records, in a body or as parameters."""

from typing import TYPE_CHECKING, Annotated

from msgspec import Meta, defstruct

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.v1.queries_pb2 import Criteria
from ringhold.core.language.documents.json_forms import parse_bytes
from ringhold.core.language.filters.parsing import invalid_filter

from . import models
from .parameters import Stale
from .problems import malformed
from .queries import PageParameters
from .records import ChangesJson, JsonObject
from .values import raw_bytes

FilterText = Annotated[str, Meta(description='Select the records that match JSON such as {"city":"Paris"}.')]


class CriteriaParameters(PageParameters, kw_only=True):
    """The criteria except for the filter, which is in the URL of a GET and in the body of a POST."""

    prefix: Annotated[str, Meta(description="Select only the keys that begin with this.")] = ""
    hash_tag: (
        Annotated[str, Meta(min_length=1, description="Select only keys with this hash tag, in one partition.")] | None
    ) = None
    allow_scan: Annotated[bool, Meta(description="Read all records under the prefix if no index applies.")] = False
    stale: Stale = False


class CriteriaJson(models.RequestModel, kw_only=True):
    """The base of the bodies that select records."""

    filter: JsonObject
    prefix: models.Bytes = ""
    hash_tag: models.Bytes | None = None
    allow_scan: bool = False


if TYPE_CHECKING:

    class ChangesWithCriteria(ChangesJson, CriteriaJson): ...

else:  # a struct can inherit fields from only one base
    ChangesWithCriteria = defstruct(
        "ChangesWithCriteria", models.field_definitions(CriteriaJson), bases=(ChangesJson,), kw_only=True
    )


def criteria_of_parameters(given: CriteriaParameters, filter_json: bytes) -> Criteria:
    """The criteria in a URL, with `filter_json` as the filter. Raises InvalidRequest."""
    tag = None if given.hash_tag is None else raw_bytes(given.hash_tag)
    return _criteria(filter_json, raw_bytes(given.prefix), tag, allow_scan=given.allow_scan)


def criteria_of_body(body: CriteriaJson) -> Criteria:
    """The criteria in a request body. Raises InvalidRequest."""
    tag = None if body.hash_tag is None else parse_bytes(body.hash_tag)
    return _criteria(bytes(body.filter), parse_bytes(body.prefix), tag, allow_scan=body.allow_scan)


def _criteria(filter_json: bytes, prefix: bytes, hash_tag: bytes | None, *, allow_scan: bool) -> Criteria:
    """Build criteria. An empty filter or tag is refused: it is often an unset variable, and would select everything."""
    if not filter_json:
        raise invalid_filter("the filter is empty; {} matches all records")
    if hash_tag == b"":
        raise InvalidRequest(Reason.QUERY_INVALID, "hash_tag is empty")
    try:
        return Criteria(filter=filter_json.decode(), prefix=prefix, hash_tag=hash_tag, allow_scan=allow_scan)
    except UnicodeDecodeError as error:
        raise malformed("the filter is not UTF-8") from error
