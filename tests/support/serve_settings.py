"""The settings that result from a command line of `ringhold serve`."""

from collections.abc import Sequence
from typing import Any

import typer.main

from ringhold.node.cli.root import PROGRAM
from ringhold.node.cli.setting_flags import given_flags
from ringhold.node.cli.settings import given_settings, make_config
from ringhold.node.config import NodeConfig


def load_config(flags, file):
    """The settings from these flags, the environment and the file. Raises CommandFailed."""
    return make_config(given_settings(flags, file))


def node_config(command_line: Sequence[str]) -> NodeConfig:
    """The validated configuration of a command line. Raises for unknown or malformed options."""
    group: Any = typer.main.get_command(PROGRAM.app)
    name, *rest = command_line
    return load_config(given_flags(group.commands[name].make_context(name, list(rest))), None)
