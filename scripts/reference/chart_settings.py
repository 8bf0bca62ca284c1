"""Describes the settings of a node for the Helm chart, which refuses those with which no pod could start."""

import json
from datetime import timedelta

from ringhold.node.cli.described_settings import PREFIX, described_settings, file_schema, time_unit_of
from ringhold.node.cli.settings import OTHER_VARIABLES

from . import ROOT

CHART_SETTINGS = ROOT / "manifests" / "chart" / "settings.json"


def chart_settings() -> str:
    """A JSON object with a line for each name that a node accepts as a variable, with its range, unit or choices."""
    schema = file_schema()
    limits = {f"limits.{name}": each for name, each in schema["$defs"]["Limits"]["properties"].items()}
    properties = schema["properties"] | limits
    rules: dict[str, dict[str, object]] = {}
    for name, setting in described_settings().items():
        bounds = {key: value for key, value in properties[name].items() if key in ("minimum", "maximum", "enum")}
        rules[name] = {**bounds, "allowed": setting.allowed} if bounds else {}
        if unit := time_unit_of(name):
            rules[name]["unit_ms"] = unit // timedelta(milliseconds=1)
    for variable in OTHER_VARIABLES:
        rules[variable.removeprefix(PREFIX).lower()] = {}
    lines = ",\n".join(f"  {json.dumps(name)}: {json.dumps(rule)}" for name, rule in sorted(rules.items()))
    return f"{{\n{lines}\n}}\n"
