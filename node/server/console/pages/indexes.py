"""The pages that query an index, and that list, create, rebuild and drop declared indexes."""

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from aiohttp import web

from ringhold.api.client.operations import index_request
from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.api.views.errors import UsageError
from ringhold.api.views.index_values import conditions_of, leading_values
from ringhold.core.language.documents.json_forms import TypeName, parse_token, token_text
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.language.indexes.index_fields import split_field_list
from ringhold.core.language.indexes.index_values import IndexValue, UntypedText
from ringhold.core.language.indexes.selections import require_select
from ringhold.core.language.keys import check_no_wildcard
from ringhold.core.wire.declared_indexes import create_request, declared_index_of, empty_build_text, outdated_text

from ...rest.problems import malformed
from ...rest.queries import check_index_names
from ...rest.values import typed_value
from ..visit import PageRoute, RenderedPage, Visit, link, page
from .tables import ROWS_MAX, query_fields_of, table_of

CONDITIONS_MAX = 32


async def declared_indexes(visit: Visit) -> Sequence[indexes_pb2.DeclaredIndex]:
    """The declared indexes that the user may see."""
    answer: indexes_pb2.ListDefinitionsResponse = await visit.run(indexes_pb2.ListDefinitionsRequest())
    return answer.indexes


def index_value_in_form(visit: Visit, name: str) -> IndexValue | None:
    if not visit.text(name):
        return None
    if not (kind := visit.text("type")):
        return UntypedText(visit.key(name))
    if kind not in tuple(TypeName):
        raise malformed(f"the type is one of {', '.join(TypeName)}")
    return typed_value(kind, visit.text(name))


def fields_in_form(visit: Visit) -> list[IndexValue]:
    """The values in the boxes of a compound index. As `1` stands for the string and the number, they need no types."""
    values = [index_value_in_form(visit, f"field{number}") for number in range(1, FIELDS_MAX + 1)]
    filled = list(takewhile(lambda value: value is not None, values))
    if any(value is not None for value in values[len(filled) :]):
        raise malformed(f"fill in the fields of an index from the left: field {len(filled) + 1} is empty")
    return [value for value in filled if value is not None]


def query_in_form(visit: Visit) -> kv_pb2.GetByIndexRequest:
    """The query in the form, whose fields match the options of `ringhold find`. Raises InvalidRequest, UsageError."""
    equals, start, end = (index_value_in_form(visit, name) for name in ("equals", "from", "to"))
    prefix = visit.key("prefix") or None
    if (equals is not None) + (prefix is not None) + ((start, end) != (None, None)) > 1:
        raise malformed("fill in only one of: the value that it equals, its beginning, or its range")
    terms = [line.strip() for line in visit.text("where").splitlines() if line.strip()]
    if len(terms) > CONDITIONS_MAX:
        raise malformed(f"a query has at most {CONDITIONS_MAX} lines of conditions")
    try:
        leading = leading_values(visit.text("leading") or None)
        where = conditions_of(terms, ())
    except UsageError as error:
        raise malformed(str(error).replace("--where", "Conditions").replace("--leading", "Leading fields")) from error
    boxes = fields_in_form(visit)
    if leading and boxes:
        raise malformed("give the leading fields either in their boxes or as JSON")
    fields = (*leading, *boxes, *(() if equals is None else (equals,)))
    hash_tag = visit.key("hash_tag") or None
    query = index_request(visit.text("index"), fields or None, prefix, start, end, where, hash_tag)
    query.limit, query.with_records, query.descending = ROWS_MAX, True, bool(visit.text("descending"))
    query.page_token = parse_token(visit.text("page"), Reason.BAD_PAGE_TOKEN)
    if visit.text("explain"):
        query.explain = True
        require_select(query)
    return query


async def find(visit: Visit) -> RenderedPage:
    declared = await declared_indexes(visit)
    fields = next((each.definition.fields for each in declared if each.definition.name == visit.text("index")), ())
    # A box stays while it is filled, also after a change of the index: no condition may apply unseen.
    filled = [number for number in range(1, FIELDS_MAX + 1) if visit.text(f"field{number}")]
    boxes = max([len(fields) if len(fields) > 1 else 0, *filled])
    form = {"declared": declared, "fields": fields, "boxes": boxes, "types": TypeName, "asked": query_fields_of(visit)}
    if visit.text("index"):
        with visit.showing_errors():
            answer = await visit.run(query := query_in_form(visit))
            if not (answer.matches or answer.next_page_token or query.page_token):
                await check_index_names(visit.call, query, is_declared=answer.is_declared)
            table = await table_of(visit, ((match.key, match.record) for match in answer.matches))
            return page("query", **form, answer=answer, table=table, next_page=token_text(answer.next_page_token))
    return page("query", **form, answer=None)


async def list_indexes(visit: Visit) -> RenderedPage:
    answer = await visit.run(indexes_pb2.ListDefinitionsRequest())
    return page(
        "indexes",
        indexes=list(map(declared_index_of, answer.indexes)),
        outdated=outdated_text,
        empty_build=empty_build_text,
    )


async def create_index(visit: Visit) -> RenderedPage | web.Response:
    with visit.showing_errors():
        fields = split_field_list(visit.text("fields"), FIELDS_MAX)
        check_no_wildcard(visit.text("prefix"), "put it in double quotes")
        unique = bool(visit.text("unique"))
        matching = visit.text("filter").strip() or None
        await visit.run(create_request(visit.text("name"), visit.key("prefix"), fields, unique, filter=matching))
        return visit.redirect(link("indexes", done="declared"))
    return await list_indexes(visit)


async def drop_index(visit: Visit) -> web.Response:
    response = await visit.run(indexes_pb2.DropIndexRequest(name=visit.text("name")))
    return visit.redirect(link("indexes", done="dropped" if response.existed else "gone"))


async def rebuild_index(visit: Visit) -> web.Response:
    response = await visit.run(indexes_pb2.RebuildIndexRequest(name=visit.text("name")))
    is_serving = declared_index_of(response.index).state == "READY"
    return visit.redirect(link("indexes", done="rebuilding" if is_serving else "building"))


async def cancel_rebuild(visit: Visit) -> web.Response:
    response = await visit.run(indexes_pb2.CancelRebuildRequest(name=visit.text("name")))
    return visit.redirect(link("indexes", done="changed" if response.existed else "unchanged"))


ROUTES: Final = (
    PageRoute("GET", "query", find, section="filter"),
    PageRoute("GET", "indexes", list_indexes),
    PageRoute("POST", "indexes", create_index),
    PageRoute("POST", "indexes/drop", drop_index, section="indexes"),
    PageRoute("POST", "indexes/rebuild", rebuild_index, section="indexes"),
    PageRoute("POST", "indexes/cancel", cancel_rebuild, section="indexes"),
)
