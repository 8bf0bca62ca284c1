"""The command-line reference, from the Typer declarations that also produce `--help`."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from ringhold.api.cli.parsers import PANEL as COMMON_PANEL
from ringhold.node.cli.root import PROGRAM
from ringhold.node.cli.setting_flags import CommandWithSettings

from . import Undescribed
from .markdown import paragraphs, table
from .shared_rows import Row, shared_rows

PANELS = ("Records", "Cluster", "Access", "Nodes")
OFFLINE_OUTPUT = "`backup verify`, `backup list` and `backup prune` need no cluster, and accept only `-o`."


@dataclass(frozen=True, kw_only=True)
class Command:
    name: str
    panel: str
    usage: str
    description: str
    arguments: list[Row]
    options: list[Row]
    common_options: list[Row]
    takes_settings: bool


def option_row(option: Any) -> Row:
    flags = ", ".join((*option.opts, *option.secondary_opts))
    if not option.help:
        raise Undescribed(f"the option {flags} needs a help text")
    sentences = [option.help]
    if option.required:
        sentences.append("Required.")
    elif option.default and not option.is_flag:
        sentences.append(f"Default: `{option.default}`.")
    if option.envvar:
        sentences.append(f"Variable: `{option.envvar}`.")
    usage = f"{flags} {option.metavar}" if option.metavar else flags
    return Row(f"`{usage}`", " ".join(sentences))


def argument_usage(argument: Any) -> str:
    name: str = argument.metavar.removesuffix("...") + ("…" if argument.nargs == -1 else "")
    return name if argument.required else f"[{name}]"


def described_command(name: str, panel: str, parser: Any) -> Command:
    arguments = [each for each in parser.params if each.param_type_name == "argument"]
    options = [each for each in parser.params if each.param_type_name == "option" and not each.hidden]
    common = [each for each in options if str(each.rich_help_panel).startswith(COMMON_PANEL)]
    return Command(
        name=name,
        panel=panel,
        usage=" ".join(("ringhold", name, *map(argument_usage, arguments))),
        description=parser.help,
        arguments=[Row(f"`{each.metavar}`", each.help) for each in arguments],
        options=[option_row(each) for each in options if each not in common],
        common_options=[option_row(each) for each in common],
        takes_settings=isinstance(parser, CommandWithSettings),
    )


def all_commands() -> Iterator[Command]:
    """Every command that can be run. Most groups only hold subcommands, but `recover` is a command as well."""
    for name, parser in PROGRAM.parser_for(None).commands.items():
        if getattr(parser, "invoke_without_command", True):
            yield described_command(name, parser.rich_help_panel, parser)
        for subcommand, subparser in getattr(parser, "commands", {}).items():
            yield described_command(f"{name} {subcommand}", parser.rich_help_panel, subparser)


def without_placeholder(usage: str) -> str:
    """The flags of an option alone, because the table of shared options shows its value."""
    return re.sub(r" [A-Z][^`]*", "", usage)


def command_section(command: Command, shared: Sequence[Row]) -> str:
    text = paragraphs(f"### {command.name}", f"`{command.usage}`", command.description)
    if own := [row for row in command.arguments + command.options if row not in shared]:
        text += table(("argument", "description"), own)
    if names := [without_placeholder(row.name) for row in command.options if row in shared]:
        text += paragraphs(f"[Shared options](#shared-options): {', '.join(names)}.")
    if command.takes_settings:
        text += paragraphs("This command also accepts the flags of all [settings](configuration.md#settings).")
    return text


def command_sections() -> str:
    commands = sorted(all_commands(), key=lambda command: (PANELS.index(command.panel), command.name))
    common = shared_rows(row for command in commands for row in command.common_options)
    shared = shared_rows(row for command in commands for row in command.options)
    arguments = shared_rows(row for command in commands for row in command.arguments)
    text = paragraphs(
        "## Common options", "Every command that connects to a cluster accepts these options.", OFFLINE_OUTPUT
    )
    text += table(("option", "description"), common)
    text += paragraphs("## Shared options", "Each command below lists which of these options it accepts.")
    text += table(("option", "description"), shared)
    text += paragraphs("## Shared arguments", "Unless a command describes them, its arguments have these meanings.")
    text += table(("argument", "description"), arguments)
    for panel, members in groupby(commands, lambda command: command.panel):
        text += paragraphs(f"## Commands: {panel.lower()}")
        text += "".join(command_section(command, shared + arguments) for command in members)
    return text
