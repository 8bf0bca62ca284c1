"""Commands that accept a flag for each setting of a node. The flags are made from the fields of NodeConfig."""

import inspect
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Annotated, Any

import typer

from ...api.cli.declarations import option, with_signature
from ...api.cli.parsers import Command

ConfigFile = Annotated[Path | None, option("--config FILE", "TOML file with settings.")]


class CommandWithSettings(Command):
    """A command with a flag for each setting. Its function gets the given ones by `given_flags`.

    The flags are made when the command is used, because NodeConfig is slow to import.
    """

    def get_params(self, ctx: Any) -> Any:
        return [*setting_flags(), *super().get_params(ctx)]

    def parse_args(self, ctx: Any, args: list[str]) -> Any:
        unparsed = super().parse_args(ctx, args)
        values = {flag.name: ctx.params.pop(flag.name) for flag in setting_flags()}
        ctx.obj = {name: str(value) for name, value in values.items() if value is not None}
        return unparsed


def given_flags(context: typer.Context) -> Mapping[str, str]:
    """The settings that the command line of a CommandWithSettings sets, by name."""
    flags: Mapping[str, str] = context.obj
    return flags


@cache
def setting_flags() -> list[Any]:
    """An option for each setting that has a flag. The values are text, which settings.py parses."""
    from .described_settings import described_settings

    flags = []
    for setting in (each for each in described_settings().values() if each.flag):
        usage, panel = f"{setting.flag} {setting.shown.placeholder}", setting.shown.section or None
        kind = bool | None if setting.is_switch else str | None
        annotation = Annotated[kind, option(usage, setting.help_text, rich_help_panel=panel)]  # type: ignore[valid-type]
        flags.append(
            inspect.Parameter(setting.name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation)
        )
    app = typer.Typer(add_completion=False)  # a throwaway command, so that typer builds the options
    app.command()(with_signature(lambda: None, setting_flags, flags))
    return typer.main.get_command(app).params
