"""The settings of a node, from the fields of NodeConfig. Those under `limits` are described in limits.md."""

import re
from itertools import groupby

from ringhold.node.cli.described_settings import Setting, described_settings

from .markdown import code_list, table

UNITS = {"PiB": 2**50, "TiB": 2**40, "GiB": 2**30, "MiB": 2**20}


def settings_tables() -> str:
    settings = [each for each in described_settings().values() if not each.name.startswith("limits.")]
    sections = groupby(settings, lambda setting: setting.shown.section)
    head = ("setting", "default", "meaning")
    return "".join(table(head, map(setting_row, rows), section and f"### {section}") for section, rows in sections)


def setting_row(setting: Setting) -> tuple[str, str, str]:
    _, _, span = setting.allowed.partition(" from ")
    if "bytes" in setting.name:
        span = re.sub(r"[\d,]+", with_unit, span)
    meaning = " ".join(filter(None, (setting.summary, setting.details, span and f"Allowed: {span}.")))
    default = "required" if setting.is_required else setting.default or "none"
    return code_list(filter(None, (setting.name, setting.flag))), default, meaning


def with_unit(number: re.Match[str]) -> str:
    """A number of bytes in the largest unit that divides it."""
    size = int(number[0].replace(",", ""))
    return next((f"{size // unit} {name}" for name, unit in UNITS.items() if size and size % unit == 0), number[0])
