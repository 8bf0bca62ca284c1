"""Formats the result of `txn`. See docs/cli.md."""

from collections.abc import Sequence

from ...arguments import to_bytes
from ...client import Delete, Get, Increment, Operation, Record, Set, Touch, TransactionResult
from ..output import OutputView, stacked, styled, tab_separated
from ..words import quoted_word
from .records import delete_view, increment_view, operation_read_view, set_view, touch_view

VERBS = {Get: "get", Set: "set", Delete: "delete", Increment: "incr", Touch: "touch"}
SKIPPED_SHOWN_MAX = 10


def transaction_view(operations: Sequence[Operation], result: TransactionResult) -> OutputView:
    """The verdict in the words of etcdctl, then each of the executed `operations` as its own command shows it."""
    verdict, style = ("SUCCESS", "green") if result.succeeded else ("FAILURE", "yellow")
    views = [operation_view(*each) for each in zip(operations, result.results, strict=True)]
    return OutputView(
        table=lambda: stacked(styled(verdict, style), *(view.table() for view in views)),
        json=lambda: {
            "succeeded": result.succeeded,
            "results": [
                {"operation": VERBS[type(operation)], **view.json()}
                for operation, view in zip(operations, views, strict=True)
            ],
        },
        plain=lambda: tab_separated([[verdict]]) + b"".join(view.plain() for view in views),
    )


def skipped_text(skipped: Sequence[Operation], result: TransactionResult) -> str:
    """Names the operations of the other section, because one empty line too many moves an operation there."""
    named = [f"{VERBS[type(each)]} {quoted_word(to_bytes('key', each.key))}" for each in skipped[:SKIPPED_SHOWN_MAX]]
    more = f" and {len(skipped) - len(named)} more" if len(skipped) > len(named) else ""
    reason = "what follows the second empty line runs only after FAILURE" if result.succeeded else "a comparison failed"
    return f"skipped {', '.join(named)}{more}: {reason}"


def operation_view(operation: Operation, result: Record | int | None) -> OutputView:
    key = to_bytes("key", operation.key)
    if not isinstance(result, int):
        return operation_read_view(key, result)
    match operation:
        case Delete():
            return delete_view(key, result)
        case Increment():
            return increment_view(key, result)
        case Touch():
            return touch_view(key, result, operation.ttl)
        case _:
            return set_view(key, result)
