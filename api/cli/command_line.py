"""Combines the commands into one command line, and defines `shell`, which runs the others.

A command line loads only the module of its command.
Slow imports (grpc, NodeConfig, aiohttp, Rich) are made by the commands that need them. See docs/reference/cli.md.
"""

import math
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, cast

import typer

from ..views.errors import AbortCode, ExitCode, UsageError
from .declarations import Commands, examples, option, with_shared_options
from .notes import warnings_as_notes
from .options import ClientOptions
from .parsers import CommandGroup, command_name

CommandLineError = cast("type[typer.BadParameter]", typer.BadParameter.__mro__[2])
"""The ClickException of the Click that Typer uses, which is either Typer's own copy or the package."""

RECORD_MODULES = {
    "records": ("set", "get", "delete", "incr", "touch", "resolve"),
    "patches": ("patch", "patch-matches", "patch-first"),
    "queries": ("scan", "count", "find", "delete-matches", "indexes"),
    "planned_queries": ("query",),
    "aggregates": ("aggregate",),
    "indexes": ("index",),
    "transactions": ("txn",),
    "watches": ("watch",),
    "bulk": ("import", "export"),
}
CLUSTER_MODULES = {
    "cluster": ("health", "status", "ring", "explain"),
    "top": ("top",),
    "usage": ("du", "quota"),
    "changes": ("plan", "node", "cluster"),
    "access": ("whoami", "user", "role", "token"),
    "continuous_backups": ("backup",),
    "scrub": ("scrub",),
    "purge": ("purge",),
    "bench": ("bench",),
}
"""The modules in commands/ in the order of the help, with the commands and groups of their `app`."""

COMMAND_BY_HABIT = {"put": "set", "del": "delete", "mget": "get", "keys": "scan", "expire": "touch", "dbsize": "count"}
"""Commands of etcdctl and redis-cli, and what an error message suggests for them."""


class CommandLine:
    """The `ringhold` command line: the client commands, followed in the help by those of the `further` modules."""

    def __init__(self, further: Mapping[str, Sequence[str]]) -> None:
        self._shell = Commands("Records")
        lines = ("ringhold shell", "ringhold shell --context production -o json", "ringhold shell < commands.txt")
        self._shell.subcommand("shell", *lines)(self._run_shell)
        self.names_by_module = {
            **{f"{__package__}.commands.{module}": names for module, names in RECORD_MODULES.items()},
            __name__: ("shell",),
            **{f"{__package__}.commands.{module}": names for module, names in CLUSTER_MODULES.items()},
            **further,
        }
        self._modules = {name: module for module, names in self.names_by_module.items() for name in names}
        self._parsers: dict[str | None, Any] = {}

    def commands_in(self, module: str) -> typer.Typer:
        return self._shell if module == __name__ else cast("typer.Typer", import_module(module).app)

    @property
    def app(self) -> typer.Typer:
        """The application with all commands."""
        return application(*map(self.commands_in, self.names_by_module))

    def parser_for(self, name: str | None) -> Any:
        """The parser for the command or group `name`. It has only that one, so that it is built fast."""
        name = name if name in self._modules else None
        if name not in self._parsers:
            self._parsers[name] = typer.main.get_command(self.app if name is None else self._app_with_only(name))
        return self._parsers[name]

    def _app_with_only(self, name: str) -> typer.Typer:
        declared, alone = self.commands_in(self._modules[name]), typer.Typer()
        alone.registered_commands += [each for each in declared.registered_commands if each.name == name]
        groups = declared.registered_groups
        alone.registered_groups += [
            each for each in groups if each.typer_instance and each.typer_instance.info.name == name
        ]
        return application(alone)

    def run(self, arguments: Sequence[str], shell: ClientOptions | None = None) -> int:
        """Run a command line, perhaps that of a `shell`, and return its exit code. Raises UsageError if it is wrong."""
        parser = self.parser_for(command_name(arguments))
        try:
            with warnings_as_notes():
                code = parser.main(list(arguments), prog_name="ringhold", standalone_mode=False, obj=shell)
        except CommandLineError as error:
            message = error.format_message()
            if not arguments or not message:  # the help was printed instead
                return ExitCode.USAGE
            if meant := COMMAND_BY_HABIT.get(arguments[0]):
                raise UsageError(f"there is no command {arguments[0]!r}; use `ringhold {meant}`") from error
            command = error.ctx.command_path if error.ctx else "ringhold"
            raise UsageError(f"{message.rstrip('.')} (see `{command} --help`)") from error
        except typer.Abort as error:
            if isinstance(error.__context__, EOFError):  # a question has found the end of stdin
                return AbortCode.ABORTED
            raise KeyboardInterrupt from error
        return code if isinstance(code, int) else ExitCode.OK

    def _run_shell(
        self,
        options: ClientOptions,
        *,
        history: Annotated[
            Path | None, option("--history FILE", "The history file. Default: ~/.local/state/ringhold/history.")
        ] = None,
        keep_going: Annotated[
            bool, option("--keep-going", "If stdin is not a terminal, continue after a command has failed.")
        ] = False,
    ) -> None:
        """Run many commands over one connection.

        On a terminal there is a history, and Tab completes commands, options, keys and index names. Ctrl-C ends the
        running command, Ctrl-D the shell. Otherwise each line of stdin is a command, and the first that fails ends the
        shell with its exit code. With `--keep-going`, the last failure sets the exit code.

        The shell's common options apply to every command, but a line can have its own `-o` and `--timeout`. There are
        no variables, pipes or redirections. `txn` without a file reads up to the third empty line. Completing an index
        name makes the nodes count all index entries.

        The history is stored under `$XDG_STATE_HOME`, readable only by you. Lines that start with a space are not
        saved, and `--history /dev/null` saves nothing.
        """
        from .shell.session import ShellSession, run_script

        with options.connect() as client:
            session = ShellSession(
                self.parser_for(None), partial(self.run, shell=options._replace(shell_client=client))
            )
            if not sys.stdin.isatty():
                raise typer.Exit(run_script(session, failures_max=math.inf if keep_going else 1))
            from .shell.completion import ClusterNames
            from .shell.terminal import run_interactively

            run_interactively(session, ClusterNames(client, wait_s=options.timeout_s / 5), history)


def show_version(wanted: bool) -> None:
    if wanted:
        from ... import __version__

        typer.echo(f"ringhold {__version__}")
        raise typer.Exit


@with_shared_options
def root_options(
    version: Annotated[
        bool, option("--version", "Show the version and exit.", callback=show_version, is_eager=True)
    ] = False,
) -> None:
    """A sharded, replicated key-value store with secondary indexes."""


def application(*parts: typer.Typer) -> typer.Typer:
    whole = typer.Typer(
        name="ringhold",
        cls=CommandGroup,
        callback=root_options,
        epilog=examples("ringhold dev", "ringhold set hello world", "ringhold get hello"),
        no_args_is_help=True,
        rich_markup_mode="markdown",
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    for part in parts:
        whole.add_typer(part)
    return whole
