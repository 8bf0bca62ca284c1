"""Compiled patterns in a cluster that may have nodes of version 0.4.0, which read every pattern as PCRE."""

from google.protobuf.message import Message

from ....ring.feature_levels import PYTHON_PATTERNS_LEVEL
from ...proto.ringhold.v1 import kv_pb2
from .earlier_nodes import HOW_TO_UPGRADE


def fall_back_to_pcre(request: Message) -> None:
    """Warns and removes the dialect markers, so that a result does not depend on which node leads a partition."""
    holder = (
        request.query if isinstance(request, kv_pb2.DeleteMatchesRequest) else getattr(request, "criteria", request)
    )
    if not hasattr(holder, "filter") or "(?#" not in holder.filter:
        return
    from ..._internal.filters.python_patterns import without_dialects  # a program without filters starts faster
    from .hints import warn_program

    if (plain := without_dialects(holder.filter)) != holder.filter:
        warn_program(
            f"below feature level {PYTHON_PATTERNS_LEVEL}, this compiled pattern is read as PCRE and may select other "
            rf"records than `re` does (\w, \d, \s and \b are ASCII-only): {HOW_TO_UPGRADE}; "
            "or pass the pattern as a string in $regex to accept that"
        )
        holder.filter = plain
