"""Shows the settings of a node."""

from collections.abc import Mapping

from ...api.views.output import OutputView, borderless_table, styled, tab_separated
from ..config import NodeConfig
from .described_settings import described_settings


def config_view(config: NodeConfig, sources: Mapping[str, str]) -> OutputView:
    """The value and the source of each setting. A setting without a source has its default."""
    values, rows = config.model_dump(mode="json"), []  # writes asterisks for a SecretStr
    for name in described_settings():
        section, _, key = name.rpartition(".")
        rows.append((name, (values[section] if section else values)[key], sources.get(name, "default")))
    table = borderless_table("setting", "value", "source")
    for name, value, source in rows:
        table.add_row(name, styled(value_text(value) or described_settings()[name].default), styled(source))
    return OutputView(
        table=lambda: table,
        json=lambda: {name: {"value": value, "source": source} for name, value, source in rows},
        plain=lambda: tab_separated((name, value_text(value) or "-", source) for name, value, source in rows),
    )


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
