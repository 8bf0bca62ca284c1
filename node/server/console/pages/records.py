"""Scanning, reading, editing and deleting records."""

import asyncio
from contextlib import suppress
from datetime import timedelta
from functools import partial
from math import ceil
from typing import Final

from aiohttp import web

from .....api._internal.documents.json_forms import parse_token, token_text
from .....api._internal.documents.json_texts import BrokenJson, begins_like_object, is_strict, is_too_deep, masked
from .....api._internal.durations import parse_ttl
from .....api.errors import ConditionNotMet, KeyNotFound, Reason, Unsupported, error_for
from .....api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ...rest.problems import malformed
from ..texts import Notation, editable_value, edited_value, key_text, shown_value
from ..visit import PageRoute, RenderedPage, Visit, link, page
from .indexes import ROWS_MAX

ENTRIES_SHOWN_MAX = 64


async def scan(visit: Visit) -> RenderedPage:
    """Without a prefix, it begins with keys that the user may read."""
    if "prefix" not in visit.fields:
        visit.fields = {**visit.fields, "prefix": key_text(min(visit.prefixes("read"), default=b""))}
    with visit.showing_errors():
        token = parse_token(visit.text("page"), Reason.BAD_PAGE_TOKEN)
        answer = await visit.run(kv_pb2.ScanRequest(prefix=visit.key("prefix"), limit=ROWS_MAX, page_token=token))
        return page("records", records=answer.records, next_page=token_text(answer.next_page_token))
    return page("records", records=None, next_page="")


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
    value, entries = shown_value(record.value), place.indexes[:ENTRIES_SHOWN_MAX]
    return page("record", key=visit.key(), place=place, record=record, value=value, entries=entries)


async def download(visit: Visit) -> web.Response:
    record = await visit.run(kv_pb2.GetRequest(key=visit.key()))
    headers = [*visit.call.headers, ("Content-Disposition", 'attachment; filename="value"')]
    return web.Response(body=record.value, headers=headers, content_type="application/octet-stream")


async def edit(visit: Visit) -> RenderedPage:
    """The form for a record, or with the version 0 for a new one."""
    record = await stored_record(visit) if visit.text("key") else None
    notation, text = editable_value(record.value if record else b"")
    return page(
        "edit",
        version=record.version if record else 0,
        notation=notation,
        text=text,
        is_conflict=False,
        is_broken=False,
    )


async def save(visit: Visit) -> RenderedPage | web.Response:
    """After an error, the form returns with what was typed. After a conflict, it can replace the newer version."""
    version = visit.number("version")
    problem = None
    with visit.showing_errors():
        if visit.text("notation") not in tuple(Notation):
            raise malformed(f"the notation is one of {', '.join(Notation)}")
        value = edited_value(Notation(visit.text("notation")), visit.text("value"))
        ttl_ms = typed_ttl_ms(visit.text("ttl").strip())
        problem = await why_broken(value)
        if problem and not visit.text("as_text"):
            raise malformed(f"nothing was saved: the value {problem}")
        if version:
            done = await replace_value(visit, value, version, ttl_ms)
        else:
            await visit.run(kv_pb2.SetRequest(key=visit.key(), value=value, ttl_ms=ttl_ms, condition={"absent": True}))
            done = "saved"
        return visit.redirect(link("record", key=visit.text("key"), done=done))
    # The key of a new record can still be changed, so its form never becomes one that replaces a record.
    is_conflict = bool(version) and isinstance(visit.error, ConditionNotMet)
    if is_conflict and visit.error is not None:
        version = int(visit.error.details["current_version"])
    text, notation = visit.text("value"), visit.text("notation")
    return page("edit", version=version, notation=notation, text=text, is_conflict=is_conflict, is_broken=bool(problem))


async def why_broken(value: bytes) -> str | None:
    """Where a value that begins like a JSON object is broken. Without an index, nothing else would notice a typo."""
    if not begins_like_object(value) or is_too_deep(value) or is_strict(value):
        return None
    try:
        for _ in masked(value):
            await asyncio.sleep(0)
    except BrokenJson as error:
        return str(error)
    return None


def typed_ttl_ms(text: str) -> int | None:
    """None keeps the TTL, and 0 removes it. Raises InvalidRequest."""
    return ceil((parse_ttl(text) or timedelta()) / timedelta(milliseconds=1)) if text else None


async def replace_value(visit: Visit, value: bytes, version: int, ttl_ms: int | None) -> str:
    """Change only what the form has changed, if the record still has this version. Returns what was done."""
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
    replace = partial(kv_pb2.SetRequest, key=key, value=value, indexes=record.indexes)
    if ttl_ms is None:
        with suppress(Unsupported):
            await visit.run(replace(keep_ttl=True, condition={"wrapped": unchanged}))
            return "saved"
        ttl_ms = record.ttl_ms  # at feature level 1, the time that is left stands for the expiry
    await visit.run(replace(ttl_ms=ttl_ms, condition=unchanged))
    return "saved"


async def delete(visit: Visit) -> RenderedPage | web.Response:
    """Deletes only the version that the page has shown."""
    try:
        await visit.run(kv_pb2.DeleteRequest(key=visit.key(), condition={"version": visit.number("version")}))
    except ConditionNotMet as error:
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
