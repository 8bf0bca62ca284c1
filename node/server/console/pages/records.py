"""The pages that scan, show, edit and delete records."""

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta
from math import ceil
from typing import Final
from urllib.parse import quote

from aiohttp import web
from google.protobuf.message import DecodeError

from ringhold.api.errors import ConditionNotMet, KeyNotFound, Reason, error_for
from ringhold.api.limits import too_large
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2
from ringhold.core.language.documents.json_forms import parse_token, token_text
from ringhold.core.language.documents.json_texts import BrokenJson, begins_like_object, is_strict, is_too_deep, masked
from ringhold.core.language.slicing import Sliced
from ringhold.core.text.durations import parse_ttl
from ringhold.node.base.runtime.slices import with_pauses

from ...rest.problems import malformed
from ..value_display import (
    INDENTED_CHARACTERS_MAX,
    SPACE_OF_JSON,
    Notation,
    editable_value,
    edited_value,
    key_text,
    shown_value,
    typed_value,
)
from ..visit import PageRoute, RenderedPage, Visit, link, page
from .prefixes import prefix_tree
from .tables import ROWS_MAX, query_fields_of, table_of

ENTRIES_SHOWN_MAX = 64
FILE_NAME_BYTES_MAX = 200


async def scan(visit: Visit) -> RenderedPage:
    """Show a page of records. The default prefix is one that the user may read."""
    if "prefix" not in visit.fields:
        visit.fields = {**visit.fields, "prefix": key_text(min(visit.prefixes("read"), default=b""))}
    with visit.showing_errors():
        records, previous_token, next_token = await scanned_page(visit)
        return page(
            "records",
            table=await table_of(visit, ((record.key, record) for record in records)),
            tree=await prefix_tree(visit) if visit.text("tree") else None,
            asked=query_fields_of(visit),
            previous_page=token_text(previous_token),
            next_page=token_text(next_token),
        )
    return page("records", table=None, tree=None)


async def scanned_page(visit: Visit) -> tuple[Sequence[kv_pb2.Record], bytes, bytes]:
    """The records, and the tokens of the pages before and after them."""
    prefix, token = visit.key("prefix"), parse_token(visit.text("page"), Reason.BAD_PAGE_TOKEN)
    criteria = queries_pb2.Criteria(prefix=prefix, allow_scan=True)
    found = await visit.run(queries_pb2.QueryRequest(criteria=criteria, limit=ROWS_MAX, page_token=token))
    return found.records, found.previous_page_token, found.next_page_token


async def stored_record(visit: Visit) -> kv_pb2.GetResponse | None:
    try:
        record: kv_pb2.GetResponse = await visit.run(kv_pb2.GetRequest(key=visit.key()))
    except KeyNotFound:
        return None
    return record


async def show(visit: Visit) -> RenderedPage:
    place = await visit.run(cluster_pb2.ExplainRequest(key=visit.key()))
    record = await stored_record(visit)
    if record is None:
        return page("record", key=visit.key(), place=place, record=None)
    value = await with_pauses(shown_value(record.value, indents=not visit.text("stored")))
    entries = place.indexes[:ENTRIES_SHOWN_MAX]
    return page("record", key=visit.key(), place=place, record=record, value=value, entries=entries)


async def download(visit: Visit) -> web.Response:
    record = await visit.run(kv_pb2.GetRequest(key=visit.key()))
    headers = [*visit.call.headers, ("Content-Disposition", attachment_named(visit.key()))]
    return web.Response(body=record.value, headers=headers, content_type="application/octet-stream")


def attachment_named(key: bytes) -> str:
    """The Content-Disposition (RFC 6266) of a download. Its name is the end of the key, without what a name can't have.

    >>> attachment_named("img/Köln 1.png".encode()).split("; ")
    ['attachment', 'filename="img_K_ln_1.png"', "filename*=UTF-8''img_K%C3%B6ln_1.png"]
    """
    name = re.sub(r"[^\w.-]+", "_", key[-FILE_NAME_BYTES_MAX:].decode(errors="replace")).strip("._-") or "value"
    in_ascii = re.sub(r"[^ -~]", "_", name)
    return f"attachment; filename=\"{in_ascii}\"; filename*=UTF-8''{quote(name)}"


async def edit(visit: Visit) -> RenderedPage:
    """The form for a record, or with the version 0 for a new one.

    It carries the TTL and the explicit entries, to create the record again if it is deleted meanwhile.
    """
    record = (await stored_record(visit) if visit.text("key") else None) or kv_pb2.GetResponse()
    notation, text = await with_pauses(editable_value(record.value))
    return page(
        "edit",
        version=record.version,
        ttl="",
        earlier_ttl=f"{ceil(record.ttl_ms / 1000)}s" if record.ttl_ms else "",
        earlier_entries=token_text(kv_pb2.GetResponse(indexes=record.indexes).SerializeToString()),
        notation=notation,
        text=text,
        is_conflict=False,
        is_broken=False,
    )


async def save(visit: Visit) -> RenderedPage | web.Response:
    """Save the edited record. After an error the form returns as entered; after a conflict it offers to overwrite."""
    version, ttl = visit.number("version"), visit.text("ttl").strip()
    problem = None
    with visit.showing_errors():
        if visit.text("notation") not in tuple(Notation):
            raise malformed(f"the notation is one of {', '.join(Notation)}")
        notation = Notation(visit.text("notation"))
        typed = typed_value(notation, visit.text("value"))
        bytes_max = visit.context.limits.value_bytes_max
        if len(typed) > bytes_max + (INDENTED_CHARACTERS_MAX if notation in SPACE_OF_JSON else 0):
            raise too_large(Reason.VALUE_TOO_LARGE, "the value", len(typed), bytes_max)
        ttl_ms = ttl_ms_in_form(ttl)
        problem = await with_pauses(why_broken(notation, typed))
        if problem and not visit.text("as_text") and not await is_stored(visit, typed):
            raise malformed(f"nothing was saved: the value {problem}")
        value = await with_pauses(edited_value(notation, typed))
        if version:
            done = await replace_value(visit, value, version, ttl_ms)
        else:
            entries, absent = earlier_entries(visit), kv_pb2.Condition(absent=True)
            await visit.run(
                kv_pb2.SetRequest(key=visit.key(), value=value, ttl_ms=ttl_ms, indexes=entries, condition=absent)
            )
            done = "saved"
        return visit.redirect(link("record", key=visit.text("key"), done=done))
    # The key of a new record can still be changed, so its form never becomes one that replaces a record.
    is_conflict = bool(version) and isinstance(visit.error, ConditionNotMet)
    if is_conflict and visit.error is not None:
        version = int(visit.error.details["current_version"])
    return page(
        "edit",
        version=version,
        ttl=ttl or (visit.text("earlier_ttl") if is_conflict and not version else ""),
        earlier_ttl=visit.text("earlier_ttl"),
        earlier_entries=visit.text("earlier_entries"),
        notation=visit.text("notation"),
        text=visit.text("value"),
        is_conflict=is_conflict,
        is_broken=bool(problem),
    )


def earlier_entries(visit: Visit) -> Sequence[kv_pb2.IndexEntry]:
    """The explicit entries that the record had when the editor was opened. Raises InvalidRequest."""
    text, limits = visit.text("earlier_entries"), visit.context.limits
    entry_bytes_max = limits.index_name_bytes_max + limits.index_value_bytes_max
    if len(text) <= 2 * limits.index_entries_max * entry_bytes_max:  # with room for the framing and for Base64
        with suppress(DecodeError):
            return kv_pb2.GetResponse.FromString(parse_token(text, Reason.ARGUMENT_INVALID)).indexes
    raise malformed("the index entries in the form are damaged")


async def is_stored(visit: Visit, value: bytes) -> bool:
    """Whether the record already has this value. Then broken JSON is no typo, and must not block a change of TTL."""
    record = await stored_record(visit) if visit.number("version") else None
    return record is not None and record.value == value


def why_broken(notation: Notation, value: bytes) -> Sliced[str | None]:
    """The syntax error in a value that is meant as JSON, if any. Without an index, nothing else would notice it."""
    if not (notation in SPACE_OF_JSON or begins_like_object(value)) or is_too_deep(value):
        return None
    yield len(value)
    if is_strict(value):
        return None
    try:
        yield from masked(value)
    except BrokenJson as error:
        return str(error)
    return None


def ttl_ms_in_form(text: str) -> int | None:
    """The TTL in the form: None keeps the present one, and 0 removes it. Raises InvalidRequest."""
    return ceil((parse_ttl(text) or timedelta()) / timedelta(milliseconds=1)) if text else None


async def replace_value(visit: Visit, value: bytes, version: int, ttl_ms: int | None) -> str:
    """Change only what the form has changed, if the version still holds. Returns "saved" or "unchanged"."""
    key, record = visit.key(), await stored_record(visit)
    if record is None or record.version != version:
        present = record.version if record else 0
        what = f"now has version {present}" if present else "was deleted"
        message = f"nothing was saved: you have edited version {version}, and the record {what}"
        raise error_for(Reason.CONDITION_NOT_MET, message, {"current_version": str(present)})
    if value == record.value and ttl_ms is None:
        return "unchanged"
    unchanged = kv_pb2.Condition(version=version)
    # A read returns only the explicit entries, which a Set would otherwise remove.
    replacement = kv_pb2.SetRequest(key=key, value=value, indexes=record.indexes, condition=unchanged)
    replacement.keep_ttl, replacement.ttl_ms = ttl_ms is None, ttl_ms or 0
    await visit.run(replacement)
    return "saved"


async def delete(visit: Visit) -> RenderedPage | web.Response:
    """Deletes only the version that the page has shown."""
    try:
        await visit.run(kv_pb2.DeleteRequest(key=visit.key(), condition={"version": visit.number("version")}))
    except ConditionNotMet as error:
        if error.details["current_version"] == "0":
            return visit.redirect(link("record", key=visit.text("key"), done="gone"))
        visit.error = error_for(error.reason, "nothing was deleted, because the record has changed meanwhile")
        return await show(visit)
    return visit.redirect(link("record", key=visit.text("key"), done="deleted"))


ROUTES: Final = (
    PageRoute("GET", "records", scan),
    PageRoute("GET", "record", show, section="records"),
    PageRoute("GET", "record/value", download, section="records"),
    PageRoute("GET", "record/edit", edit, section="records"),
    PageRoute("POST", "record/edit", save, section="records", takes_value=True),
    PageRoute("POST", "record/delete", delete, section="records"),
)
