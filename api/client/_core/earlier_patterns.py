"""Compiled patterns in a cluster that may have nodes of version 0.4.0, which read every pattern as PCRE."""

from copy import copy
from typing import Any

from google.protobuf.message import Message

from ....ring.feature_levels import PYTHON_PATTERNS_LEVEL
from ...proto.ringhold.v1 import kv_pb2
from .earlier_nodes import HOW_TO_UPGRADE


def _filter_holder(request: Message) -> Any:
    if isinstance(request, kv_pb2.DeleteMatchesRequest):
        request = request.query
    return getattr(request, "criteria", request)


def remove_dialects(request: Message) -> bool:
    """Makes the request what a client of version 0.4.0 sends. Returns whether that has changed it."""
    holder = _filter_holder(request)
    if "(?#" not in (text := getattr(holder, "filter", "")):
        return False
    from ..._internal.filters.python_patterns import without_dialects  # an application without filters starts faster

    holder.filter = without_dialects(text)
    return bool(holder.filter != text)


def fall_back_to_pcre(request: Message) -> None:
    """Warns and removes the dialect markers, so that a result does not depend on which node leads a partition."""
    may_have_filter = hasattr(request, "criteria") or hasattr(request, "filter") or hasattr(request, "query")
    if not may_have_filter or not remove_dialects(copy(request)):  # if the warning raises, a second call warns again
        return
    from ..._internal.filters.python_patterns import MISJUDGED_MARKER
    from ..._internal.program_warnings import warn_program

    if MISJUDGED_MARKER not in _filter_holder(request).filter:  # otherwise a collection corrects the difference
        warn_program(
            f"below feature level {PYTHON_PATTERNS_LEVEL}, this compiled pattern is read as PCRE and may select other "
            rf"records than `re` does (\w, \d, \s and \b are ASCII-only): {HOW_TO_UPGRADE}; "
            "or pass the pattern as a string in $regex to accept that"
        )
    remove_dialects(request)
