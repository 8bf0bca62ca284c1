"""The Typer application with all subcommands, and `shell`, which runs the others.

Slow imports (grpc, NodeConfig, aiohttp, Rich) are made by the commands that need them. See docs/cli.md.
"""

import math
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import chain
from pathlib import Path
from typing import Annotated, Any, cast

import typer

from ...api.cli.commands import (
    access,
    bench,
    bulk,
    changes,
    cluster,
    queries,
    records,
    scrub,
    transactions,
    watches,
)
from ...api.cli.errors import CommandFailed, ExitCode
from ...api.cli.options import ClientOptions, examples, with_client_options
from ...api.cli.parsers import CommandGroup, with_shared_options
from .commands import certs, config, dev, recover, serve, upgrade

CommandLineError = cast("type[typer.BadParameter]", typer.BadParameter.__mro__[2])
"""The ClickException of the Click that Typer uses, which is either Typer's own copy or the package."""

COMMAND_BY_HABIT = {"put": "set", "del": "delete", "mget": "get", "keys": "scan", "expire": "touch", "dbsize": "count"}
"""Commands of etcdctl and redis-cli, and what an error message suggests for them."""

shell_app = typer.Typer()


@shell_app.command(
    "shell",
    rich_help_panel=records.PANEL,
    epilog=examples("ringhold shell", "ringhold shell --context production -o json", "ringhold shell < commands.txt"),
)
@with_client_options
def run_shell(
    options: ClientOptions,
    history: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="The file of the history. Default: ~/.local/state/ringhold/history."),
    ] = None,
    keep_going: Annotated[
        bool, typer.Option("--keep-going", help="If stdin is not a terminal, continue after a command has failed.")
    ] = False,
) -> None:
    """Run many commands over one connection.

    On a terminal there is a history, and Tab completes commands, options, keys and index names. Ctrl-C ends the running
    command, Ctrl-D the shell. Otherwise each line of stdin is a command, and the first that fails ends the shell.
    """
    from ...api.cli.shell.session import ShellSession, run_script

    with options.connect() as client:
        session = ShellSession(parser_for(None), partial(run_command, shell=replace(options, shell_client=client)))
        if not sys.stdin.isatty():
            raise typer.Exit(run_script(session, failures_max=math.inf if keep_going else 1))
        from ...api.cli.shell.completion import ClusterNames
        from ...api.cli.shell.terminal import run_interactively

        run_interactively(session, ClusterNames(client, wait_s=options.timeout_s / 5), history)


PARTS = (
    *(module.app for module in (records, queries, transactions, watches, bulk)),
    shell_app,
    *(module.app for module in (cluster, changes, access, scrub, bench, serve, config, certs, dev, recover, upgrade)),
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


app = application(*PARTS)


@cache
def parser_for(name: str | None) -> Any:
    """The parser for command lines that start with `name`. It has only this command, so that it is built fast."""
    for command in chain.from_iterable(part.registered_commands for part in PARTS):
        if name is not None and command.name == name:
            alone = typer.Typer()
            alone.registered_commands.append(command)
            return typer.main.get_command(application(alone))
    return typer.main.get_command(app) if name is None else parser_for(None)


def run_command(arguments: Sequence[str], shell: ClientOptions | None = None) -> int:
    """Run a command line, perhaps that of a `shell`, and return its exit code. Raises CommandFailed if it is wrong."""
    parser = parser_for(arguments[0] if arguments else None)
    try:
        code = parser.main(list(arguments), prog_name="ringhold", standalone_mode=False, obj=shell)
    except CommandLineError as error:
        return raise_usage_error(error, arguments)
    except typer.Abort as error:
        raise KeyboardInterrupt from error
    return code if isinstance(code, int) else ExitCode.OK


def raise_usage_error(error: typer.BadParameter, arguments: Sequence[str]) -> int:
    message = error.format_message()
    if not arguments or not message:  # the help was printed instead
        return ExitCode.USAGE
    if meant := COMMAND_BY_HABIT.get(arguments[0]):
        raise CommandFailed(f"there is no command {arguments[0]!r}; use `ringhold {meant}`", ExitCode.USAGE) from error
    command = error.ctx.command_path if error.ctx else "ringhold"
    raise CommandFailed(f"{message.rstrip('.')} (see `{command} --help`)", ExitCode.USAGE) from error
