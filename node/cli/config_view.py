"""Shows the settings of a node."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ...api.cli.output import OutputView, borderless_table, styled, tab_separated
from ..config import NodeConfig
from .described_settings import described_settings

if TYPE_CHECKING:
    from rich.table import Table


def config_view(config: NodeConfig, sources: Mapping[str, str]) -> OutputView:
    """The value and the source of each setting. A setting without a source has its default."""
    values, rows = config.model_dump(mode="json"), []  # writes asterisks for a SecretStr
    for name in described_settings():
        table, _, key = name.rpartition(".")
        rows.append((name, (values[table] if table else values)[key], sources.get(name, "default")))
    return OutputView(
        table=lambda: config_table(rows),
        json=lambda: {name: {"value": value, "source": source} for name, value, source in rows},
        plain=lambda: tab_separated((name, value_text(value) or "-", source) for name, value, source in rows),
    )


def config_table(rows: list[tuple[str, Any, str]]) -> "Table":
    table = borderless_table("setting", "value", "source")
    for name, value, source in rows:
        table.add_row(name, styled(value_text(value) or described_settings()[name].default), styled(source))
    return table


def value_text(value: object) -> str:
    """
    >>> value_text(["a:1", "b:1"]), value_text(None), value_text(0), value_text(True)
    ('a:1,b:1', '', '0', 'true')
    """
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return ",".join(value)
    return "" if value is None else str(value)
