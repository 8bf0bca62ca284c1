"""The output of the commands for declared indexes."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ...core.language.indexes.time_zones import abbreviated
from ...core.text.listing import count_text
from .errors import runnable
from .output import Json, OutputView, borderless_table, printable, stacked, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client import DeclaredIndex


def definition_json(index: "DeclaredIndex") -> Json:
    from ...core.wire.declared_indexes import empty_build_text, outdated_text

    return {
        "name": index.name,
        "prefix": index.prefix,
        "fields": index.fields,
        "rules": index.rules,
        "unique": index.unique,
        "filter": index.filter,
        "state": index.state,
        "records_done": index.records_done,
        "records_total": index.records_total,
        "records_failed": index.records_failed,
        "failures": [
            {"key": key, "reason": reason, "other_key": index.other_keys.get(key)}
            for key, reason in index.failures.items()
        ],
        "id": index.id,
        "outdated": outdated_text(index) or None,
        "warning": empty_build_text(index) or None,
        "successor": index.successor and definition_json(index.successor),
    }


def definition_row(index: "DeclaredIndex") -> list[object]:
    counts = index.records_done, index.records_total, index.records_failed
    return [
        index.name,
        index.prefix,
        ",".join(index.fields),
        index.state,
        *counts,
        *(["unique"] if index.unique else []),
        *([f"successor={index.successor.state}"] if index.successor else []),
        *([f"filter={index.filter}"] if index.filter else []),
    ]


def state_text(index: "DeclaredIndex") -> str:
    if index.state in ("BUILDING", "DROPPING") and index.records_total:
        return f"{index.state.lower()}, {index.records_done * 100 // index.records_total} %"
    return f"failed at {count_text(index.records_failed, 'record')}" if index.records_failed else index.state.lower()


def failure_lines(index: "DeclaredIndex") -> list["RenderableType"]:
    lines: list[RenderableType] = [styled(f"{printable(key)}: {why}", "red") for key, why in index.failures.items()]
    if lines and index.records_failed > len(lines):
        lines.append(styled(f"and {index.records_failed - len(lines):,} more", "red"))
    return lines


def created_view(index: "DeclaredIndex") -> OutputView:
    sentences = {
        "READY": f"index {index.name} is ready",
        "BUILDING": runnable(f"index {index.name} is being built; `ringhold index list` shows the progress"),
        "FAILED": f"the build of index {index.name} has failed",
    }
    unknown = f"index {index.name} is declared; its state is unknown while a partition does not answer"
    return OutputView(
        table=lambda: stacked(styled(sentences.get(index.state, unknown)), *failure_lines(index)),
        json=lambda: definition_json(index),
        plain=lambda: tab_separated([definition_row(index), *index.failures.items()]),
    )


def rebuilt_view(index: "DeclaredIndex") -> OutputView:
    successor = index.successor
    if successor is None:
        sentence = f"index {index.name} is rebuilt"
    elif successor.state == "FAILED":
        sentence = f"the rebuild of index {index.name} has failed, and the index stays as it was"
    else:
        sentence = runnable(f"index {index.name} is being rebuilt; `ringhold index list` shows the progress")
    return OutputView(
        table=lambda: stacked(styled(sentence), *failure_lines(successor or index)),
        json=lambda: definition_json(index),
        plain=lambda: tab_separated([definition_row(index), *(successor or index).failures.items()]),
    )


def cancelled_view(name: str) -> OutputView:
    return OutputView(
        table=lambda: styled(f"the rebuild of index {name} is cancelled"),
        json=lambda: {"name": name, "cancelled": True},
        plain=lambda: tab_separated([[name, "CANCELLED"]]),
    )


def warning_lines(indexes: Sequence["DeclaredIndex"]) -> list["RenderableType"]:
    from ...core.wire.declared_indexes import empty_build_text, outdated_text

    lines = [f"{each.name} {text}" for each in indexes if (text := outdated_text(each))]
    if lines:
        lines.append(runnable("`ringhold index rebuild NAME` brings an index to the latest rules."))
    lines += filter(None, map(empty_build_text, indexes))
    return [styled(line, "yellow") for line in lines]


def definitions_view(indexes: Sequence["DeclaredIndex"]) -> OutputView:
    def table() -> "RenderableType":
        if not indexes:
            return styled("No index is declared that you may see.")
        shown = borderless_table("index", "prefix", "fields", "state")
        failures: list[RenderableType] = []
        for index in indexes:
            for label, each in ((index.name, index), ("  successor", index.successor)):
                if each is not None:
                    fields = ", ".join(each.fields) + (" (unique)" if each.unique else "")
                    fields += f" where {printable(each.filter.encode())}" if each.filter else ""
                    shown.add_row(*map(styled, (label, printable(each.prefix), abbreviated(fields), state_text(each))))
                    failures += failure_lines(each)
        return stacked(shown, *failures, *warning_lines(indexes))

    return OutputView(
        table=table,
        json=lambda: {"indexes": list(map(definition_json, indexes))},
        plain=lambda: tab_separated(map(definition_row, indexes)),
    )


def dropped_view(name: str, *, is_complete: bool) -> OutputView:
    state, rest = ("DROPPED", "") if is_complete else ("DROPPING", "; its entries are removed in the background")
    return OutputView(
        table=lambda: styled(f"index {name} dropped{rest}"),
        json=lambda: {"name": name, "state": state},
        plain=lambda: tab_separated([[name, state]]),
    )
