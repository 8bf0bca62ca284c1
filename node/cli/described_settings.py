"""Describes the settings of a node for help, documentation and error messages, from the fields of NodeConfig.

Importing NodeConfig takes longer than many commands, so only commands that need the settings import this module.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from functools import cache
from typing import Any, TypeAlias

from pydantic.json_schema import GenerateJsonSchema

from ...core.text.durations import DURATION, duration_of
from ..config import Help, NodeConfig

Schema: TypeAlias = dict[str, Any]

PREFIX = "RINGHOLD_"


@dataclass(frozen=True, slots=True)
class Setting:
    """The description of a setting. The name of a limit is `limits.…`."""

    name: str
    shown: Help
    summary: str
    details: str
    default: str
    allowed: str
    is_required: bool = False
    is_switch: bool = False
    """Whether the setting is on or off. Its flag has no value."""

    @property
    def flag(self) -> str:
        """The command-line flag. Empty if the setting has none."""
        return "--" + self.name.replace("_", "-") if self.shown.placeholder or self.is_switch else ""

    @property
    def variable(self) -> str:
        return PREFIX + self.name.replace(".", "__").upper()

    @property
    def help_text(self) -> str:
        """The help of the flag."""
        default = f"Default: {self.default}." if self.default else ""
        return f"{self.summary} {'Required.' if self.is_required else default}".rstrip()


@dataclass(frozen=True, slots=True)
class Given:
    """The value of a setting and its source: a flag, a variable, or a line of the file, which then has the `key`."""

    value: object
    source: str
    key: str = ""

    @property
    def origin(self) -> str:
        """The beginning of an error message about the value."""
        return f"{self.source}: {self.key}" if self.key else self.source


def time_unit_of(name: str) -> timedelta | None:
    """The unit in the name of a setting that is a duration.

    >>> [str(time_unit_of(name)) for name in ("drain_timeout_s", "sync_wait_ms_max", "scrub_bytes_per_s")]
    ['0:00:01', '0:00:00.001000', 'None']
    """
    found = re.search(r"(?<!_per)_(s|ms)(_max)?$", name)
    return duration_of(f"1{found[1]}") if found else None


class FileSchema(GenerateJsonSchema):
    """Generates the schema of the TOML file: no nulls, and no required keys, since flags or variables can set them."""

    def nullable_schema(self, schema: Any) -> Schema:
        return self.generate_inner(schema["schema"])

    def default_schema(self, schema: Any) -> Schema:
        return (
            self.generate_inner(schema["schema"]) if schema.get("default") is None else super().default_schema(schema)
        )

    def field_is_required(self, field: Any, total: bool) -> bool:
        return False

    def field_title_should_be_set(self, schema: Any) -> bool:
        return False


def file_schema() -> Schema:
    """The JSON schema of the configuration file. It is valid in all drafts from 4 on, because tools differ."""
    schema = NodeConfig.model_json_schema(schema_generator=FileSchema)
    for part in (schema, schema["$defs"]["Limits"]):
        for name, setting in part["properties"].items():
            setting["description"] = without_links(setting["description"])
            if time_unit_of(name):
                setting.update(type=["number", "string"], pattern=f"^{DURATION}$")
    return {
        **schema,
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Ringhold",
        "description": "The settings of a node of Ringhold.",
    }


def without_links(markdown: str) -> str:
    """Text without the targets of links, which are relative to the documentation.

    >>> without_links("See [disk full](../operate/troubleshoot.md#a-disk-is-full).")
    'See disk full.'
    """
    return re.sub(r"\[([^\]]+)\]\([^)]+\)", r"\1", one_line(markdown))


@cache
def described_settings() -> Mapping[str, Setting]:
    """All settings by name, in the order of NodeConfig."""
    schema = NodeConfig.model_json_schema(schema_generator=FileSchema)
    settings = []
    for name, field in NodeConfig.model_fields.items():
        shown = next(mark for mark in field.metadata if isinstance(mark, Help))
        if name == "limits":
            for limit, of_limit in schema["$defs"]["Limits"]["properties"].items():
                settings.append(describe_setting(f"{name}.{limit}", shown, of_limit))
        else:
            settings.append(describe_setting(name, shown, schema["properties"][name], is_required=field.is_required()))
    return {setting.name: setting for setting in settings}


def describe_setting(name: str, shown: Help, schema: Schema, *, is_required: bool = False) -> Setting:
    summary, _, details = schema["description"].partition("\n\n")
    return Setting(
        name=name,
        shown=shown,
        summary=one_line(summary),
        details=one_line(details),
        default=shown.default or default_text(schema.get("default")),
        allowed=allowed_values(schema),
        is_required=is_required,
        is_switch=schema["type"] == "boolean",
    )


def one_line(text: str) -> str:
    return " ".join(text.split())


def default_text(default: object) -> str:
    """A default as help and documentation show it. Empty if there is none.

    >>> default_text(4096), default_text(4.0), default_text("sqlite"), default_text(False), default_text(None)
    ('4,096', '4', 'sqlite', 'false', '')
    """
    if isinstance(default, bool):
        return str(default).lower()
    if isinstance(default, int | float):
        return f"{default:,g}" if isinstance(default, float) else f"{default:,}"
    return str(default or "")


def allowed_values(schema: Schema) -> str:
    """The values that a setting can have.

    >>> allowed_values({"type": "integer", "minimum": 1, "maximum": 256})
    'a whole number from 1 to 256'
    >>> allowed_values({"type": "string", "enum": ["restart", "leave", "kubernetes"]})
    'restart, leave or kubernetes'
    """
    if choices := schema.get("enum"):
        return f"{', '.join(choices[:-1])} or {choices[-1]}"
    kinds = {
        "integer": "a whole number",
        "number": "a number",
        "string": "a string",
        "array": "a list of strings",
        "boolean": "true or false",
    }
    kind = "auto or a whole number" if schema.get("pattern") == "^auto$" else kinds[schema["type"]]
    if "maxLength" in schema:
        return f"{kind} of at most {schema['maxLength']} characters"
    if "maximum" in schema:
        return f"{kind} from {schema['minimum']:,} to {schema['maximum']:,}"
    return f"{kind}, at least {schema['minimum']}" if "minimum" in schema else kind
