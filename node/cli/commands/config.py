"""`config`: shows the settings that a node would have, and the JSON schema of the configuration file."""

import json

import typer

from ....api.cli.errors import print_error
from ....api.cli.options import Output, examples
from ....api.cli.output import OutputFormat, show
from ....api.cli.parsers import CommandGroup, SharedOutput
from .. import deprecated
from ..setting_flags import CommandWithSettings, ConfigFile, given_flags


def accept_output(output: SharedOutput = None) -> None:
    """Callback of the group, which passes the option to the subcommand."""


config = typer.Typer(
    name="config",
    cls=CommandGroup,
    callback=accept_output,
    help="Check the settings of a node.",
    epilog=examples("ringhold config show --config /etc/ringhold.toml", "ringhold config schema"),
    no_args_is_help=True,
)
app = typer.Typer()
app.add_typer(config, rich_help_panel="Nodes")


@config.command(
    "show",
    cls=CommandWithSettings,
    epilog=examples(
        "ringhold config show --config /etc/ringhold.toml", "ringhold config show --data-dir d --weight 2 -o plain"
    ),
)
def show_settings(
    context: typer.Context,
    config: ConfigFile = None,
    output: Output = OutputFormat.TABLE,
) -> None:
    """Show the settings of a node and where each comes from.

    Takes the same options, environment variables and file as `serve`. If a setting is invalid, fails with the same
    message. No node is started.
    """
    from ..settings import given_settings, make_config
    from ..views.config import config_view

    given = given_settings(given_flags(context), config)
    for warning in deprecated.warnings_about(given):
        print_error(f"warning: {warning}")
    show(output, config_view(make_config(given), {name: setting.source for name, setting in given.items()}))


@config.command("schema", epilog=examples("ringhold config schema > ringhold.schema.json"))
def show_schema() -> None:
    """Print the JSON schema of the configuration file.

    Editors use it to complete and check the file. Other tools, such as Helm, can check settings with it.
    """
    from ..described_settings import file_schema

    typer.echo(json.dumps(file_schema(), indent=2, ensure_ascii=False))
