"""Formats the tree of `du`, and quotas."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING

from ..errors import format_key
from .output import OutputView, borderless_table, printable, size_text, stacked, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client import PrefixUsage, QuotaUsage, Usage

ALL_KEYS = "(all keys)"


def usage_view(usage: "Usage") -> OutputView:
    return OutputView(
        table=lambda: usage_table(usage),
        json=lambda: asdict(usage),
        plain=lambda: tab_separated(
            [each.prefix, each.records, each.bytes, each.index_bytes] for each in top_down(usage.root)
        ),
    )


def top_down(usage: "PrefixUsage") -> "Iterator[PrefixUsage]":
    yield usage
    for child in usage.children:
        yield from top_down(child)


def usage_table(usage: "Usage") -> "RenderableType":
    table = borderless_table("prefix", figures=("records", "bytes", "index bytes", "share"))
    table.columns[0].overflow = "fold"
    for name, records, size, index_bytes in tree_rows(usage.root, ""):
        share = (size + index_bytes) / (usage.root.total_bytes or 1)
        table.add_row(styled(name), f"{records:,}", size_text(size), size_text(index_bytes), f"{100 * share:.0f} %")
    only = "; only the keys that you may read" if usage.is_restricted else ""
    return stacked(table, styled(f"the count began {usage.age_s:.1f} s ago{only}", "dim"))


def tree_rows(usage: "PrefixUsage", indent: str) -> Iterator[tuple[str, int, int, int]]:
    """The rows for a prefix and its children. A last row has the other records, so that the rows add up."""
    yield indent + prefix_text(usage.prefix), usage.records, usage.bytes, usage.index_bytes
    children = usage.children
    for child in children:
        yield from tree_rows(child, f"{indent}  ")
    if children and (records := usage.records - sum(each.records for each in children)):
        label = f"{usage.children_omitted:,} more, and other keys" if usage.children_omitted else "other keys"
        size = usage.bytes - sum(each.bytes for each in children)
        yield f"{indent}  ({label})", records, size, usage.index_bytes - sum(each.index_bytes for each in children)


def prefix_text(prefix: bytes) -> str:
    return printable(prefix) if prefix else ALL_KEYS


def quotas_view(quotas: "Sequence[QuotaUsage]") -> OutputView:
    return OutputView(
        table=lambda: quotas_table(quotas),
        json=lambda: {"quotas": [{**asdict(each), "is_full": each.is_full} for each in quotas]},
        plain=lambda: tab_separated([each.prefix, each.bytes_max, each.used_bytes] for each in quotas),
    )


def quotas_table(quotas: "Sequence[QuotaUsage]") -> "RenderableType":
    if not quotas:
        return styled("no quotas")
    table = borderless_table("prefix", figures=("quota", "used", "share", "counted"))
    table.columns[0].overflow = "fold"
    for each in quotas:
        share = styled("full", "red") if each.is_full else f"{100 * each.used_bytes // each.bytes_max} %"
        age = "not all yet" if each.age_s is None else f"{each.age_s:.1f} s ago"
        table.add_row(
            styled(prefix_text(each.prefix)), size_text(each.bytes_max), size_text(each.used_bytes), share, age
        )
    return table


def quota_set_view(prefix: bytes, bytes_max: int) -> OutputView:
    return OutputView(
        table=lambda: styled(f"{format_key(prefix)} has a quota of {size_text(bytes_max)}"),
        json=lambda: {"prefix": prefix, "bytes_max": bytes_max},
        plain=lambda: tab_separated([[prefix, bytes_max]]),
    )


def removed_view(prefix: bytes) -> OutputView:
    return OutputView(
        table=lambda: styled(f"removed the quota of {format_key(prefix)}"),
        json=lambda: {"prefix": prefix, "removed": True},
        plain=lambda: tab_separated([[prefix]]),
    )
