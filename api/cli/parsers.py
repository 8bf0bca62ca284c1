"""Command groups that accept the common options before the subcommand, too, as kubectl and etcdctl do."""

import inspect
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup

from .deprecated import present_command
from .terminal_encoding import as_shown

PANEL = "Common options, also accepted after the command"


def shared_option(*names: str, metavar: str, text: str) -> Any:
    return typer.Option(*names, metavar=metavar, help=text, rich_help_panel=PANEL)


SHARED_OPTIONS: Mapping[str, Any] = {
    "endpoints": shared_option("--endpoints", metavar="HOST:PORT,…", text="gRPC addresses of one or more nodes."),
    "output": shared_option("--output", "-o", metavar="FORMAT", text="Output format: table, json or plain."),
    "timeout": shared_option("--timeout", metavar="SECONDS", text="Time limit, including retries."),
    "tls_ca_file": shared_option("--tls-ca-file", metavar="FILE", text="Connect with TLS. Certificate of the CA."),
    "tls_cert_file": shared_option(
        "--tls-cert-file", metavar="FILE", text="Your certificate, if the nodes ask for one."
    ),
    "tls_key_file": shared_option("--tls-key-file", metavar="FILE", text="Key of your certificate."),
    "token_file": shared_option("--token-file", metavar="FILE", text="File with the token of a user."),
    "context": shared_option("--context", metavar="NAME", text="A context in your configuration file."),
}
"""Options that a group passes to the subcommand. A subcommand without such an option rejects it."""

SharedOutput = Annotated[str | None, SHARED_OPTIONS["output"]]


class CommandGroup(TyperGroup):
    """Passes its shared options to the subcommand, before the subcommand's own options, which take precedence."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        name, command, rest = super().resolve_command(ctx, [present_command(ctx.info_name, args[0]), *args[1:]])
        if command is not None:
            prepare_help(command, ctx)
        return name, command, [*shared_arguments(ctx.params), *rest]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        prepare_help(self, ctx)
        super().format_help(ctx, formatter)


def prepare_help(command: Any, ctx: Any) -> None:
    """Typer shows `<bool>` next to a flag as if it took a value, and aligns columns before text is escaped."""
    for parameter in command.get_params(ctx):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
        parameter.metavar = parameter.metavar and as_shown(parameter.metavar)
        parameter.help = parameter.help and as_shown(parameter.help)


def shared_arguments(options: Mapping[str, str | None]) -> list[str]:
    """Options of the group as arguments for the subcommand.

    >>> shared_arguments({"endpoints": "a:1,b:1", "output": None, "tls_ca_file": "ca.crt"})
    ['--endpoints=a:1,b:1', '--tls-ca-file=ca.crt']
    """
    return [f"--{name.replace('_', '-')}={options[name]}" for name in SHARED_OPTIONS if options.get(name) is not None]


class SplitArguments(NamedTuple):
    """The words of a command: options with their values, and the others. `missing` values of `last_option` follow."""

    options: list[str]
    positional: list[str]
    last_option: Any
    missing: int


def split_arguments(command: Any, words: Sequence[str]) -> SplitArguments:
    """Sort the words of a command as its parser does, except that a negative number is not an option."""
    valued = {
        name: each
        for each in command.params
        if each.param_type_name == "option" and not each.is_flag
        for name in each.opts
    }
    options: list[str] = []
    positional: list[str] = []
    option, missing, rest = None, 0, iter(words)
    for word in rest:
        if missing:
            options.append(word)
            missing -= 1
        elif word == "--":
            positional += rest
        elif re.match(r"-[^0-9]", word):
            options.append(word)
            name, sign, _ = word.partition("=")
            option = valued.get(name)
            missing = option.nargs - len(sign) if option else 0
        else:
            positional.append(word)
    return SplitArguments(options, positional, option, missing)


class RecordCommand(TyperCommand):
    """A command whose arguments may be negative numbers, without `--` before them."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        split = split_arguments(self, args)
        return super().parse_args(ctx, split.options if split.missing else [*split.options, "--", *split.positional])


def set_options(run: Callable[..., None], command: Callable[..., None], options: Sequence[inspect.Parameter]) -> None:
    """Make Typer see `run` as a command with these options and the help text of `command`."""
    run.__doc__ = command.__doc__
    run.__signature__ = inspect.Signature(options)  # type: ignore[attr-defined] # Typer reads it
    run.__annotations__ = {each.name: each.annotation for each in options}


def with_shared_options(callback: Callable[..., None]) -> Callable[..., None]:
    """Add the shared options to the callback of a group, after its own. `CommandGroup` handles them."""
    own = inspect.signature(callback).parameters
    shared = [
        inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=Annotated[str | None, option])
        for name, option in SHARED_OPTIONS.items()
    ]

    def run(**given: Any) -> None:
        callback(**{name: given[name] for name in own})

    set_options(run, callback, [*own.values(), *shared])
    return run


@with_shared_options
def accept_shared_options() -> None:
    """Callback for groups that have only the shared options."""
