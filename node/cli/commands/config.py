"""`config`: shows the settings that a node would have, and the JSON schema of the configuration file."""

import json

import typer

from ringhold.api.cli.declarations import Commands
from ringhold.api.cli.options import Output
from ringhold.api.views.output import OutputFormat, show

from ..setting_flags import CommandWithSettings, ConfigFile, given_flags

app = Commands("Nodes")
config = app.group(
    "config",
    "Check the settings of a node.",
    "ringhold config show --config /etc/ringhold.toml",
    "ringhold config schema",
    shared=["output"],
)


@config.subcommand(
    "show",
    "ringhold config show --config /etc/ringhold.toml",
    "ringhold config show --data-dir d --weight 2 -o plain",
    cls=CommandWithSettings,
)
def show_settings(context: typer.Context, config: ConfigFile = None, output: Output = OutputFormat.TABLE) -> None:
    """Show the settings of a node and where each comes from.

    Takes the same options, environment variables and file as `serve`. If a setting is invalid, fails with the same
    message. No node is started.
    """
    from ..config_view import config_view
    from ..settings import given_settings, make_config

    given = given_settings(given_flags(context), config)
    show(output, config_view(make_config(given), {name: setting.source for name, setting in given.items()}))


@config.subcommand("schema", "ringhold config schema > ringhold.schema.json")
def show_schema() -> None:
    """Print the JSON schema of the configuration file.

    Editors use it to complete and check the file. Other tools, such as Helm, can check settings with it.
    """
    from ..described_settings import file_schema

    typer.echo(json.dumps(file_schema(), indent=2, ensure_ascii=False))
