"""The Typer application with all subcommands.

Slow imports (grpc, NodeConfig, aiohttp, Rich) are made by the commands that need them. See docs/cli.md.
"""

from collections.abc import Sequence
from functools import cache
from typing import Annotated, Any, cast

import typer

from .commands import (
    access,
    certs,
    changes,
    cluster,
    config,
    dev,
    exporting,
    importing,
    queries,
    records,
    recover,
    scrub,
    serve,
    transactions,
    watches,
)
from .errors import CommandFailed, ExitCode
from .groups import CommandGroup, with_shared_options
from .options import examples

CommandLineError = cast("type[typer.BadParameter]", typer.BadParameter.__mro__[2])
"""The ClickException of the Click that Typer uses, which is either Typer's own copy or the package."""

MODULES = (
    records,
    queries,
    transactions,
    watches,
    importing,
    exporting,
    cluster,
    changes,
    access,
    scrub,
    serve,
    config,
    certs,
    dev,
    recover,
)
"""In the order of the help."""


def show_version(wanted: bool) -> None:
    if wanted:
        from ... import __version__

        typer.echo(f"ringhold {__version__}")
        raise typer.Exit


@with_shared_options
def options(
    version: Annotated[
        bool, typer.Option("--version", callback=show_version, is_eager=True, help="Show the version and exit.")
    ] = False,
) -> None:
    """A sharded, replicated key-value store with secondary indexes."""


def application(*parts: typer.Typer) -> typer.Typer:
    whole = typer.Typer(
        name="ringhold",
        cls=CommandGroup,
        callback=options,
        epilog=examples("ringhold dev", "ringhold set hello world", "ringhold get hello"),
        no_args_is_help=True,
        rich_markup_mode="markdown",
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    for part in parts:
        whole.add_typer(part)
    return whole


app = application(*(module.app for module in MODULES))


@cache
def parser_for(name: str | None) -> Any:
    """The parser for command lines that start with `name`. Typer takes a millisecond for each command that it has."""
    for module in MODULES:
        for command in module.app.registered_commands:
            if name is not None and command.name == name:
                alone = typer.Typer()
                alone.registered_commands.append(command)
                return typer.main.get_command(application(alone))
    return typer.main.get_command(app) if name is None else parser_for(None)


def run_command(arguments: Sequence[str]) -> int:
    """Run a command line and return its exit code. Raises CommandFailed if the command line is wrong."""
    try:
        code = parser_for(arguments[0] if arguments else None).main(
            list(arguments), prog_name="ringhold", standalone_mode=False
        )
    except CommandLineError as error:
        return raise_usage_error(error, arguments)
    except typer.Abort as error:
        raise KeyboardInterrupt from error
    return code if isinstance(code, int) else ExitCode.OK


def raise_usage_error(error: typer.BadParameter, arguments: Sequence[str]) -> int:
    message = error.format_message()
    if not arguments or not message:  # the help was printed instead
        return ExitCode.USAGE
    command = error.ctx.command_path if error.ctx else "ringhold"
    raise CommandFailed(f"{message.rstrip('.')} (see `{command} --help`)", ExitCode.USAGE) from error
