"""How command lines are parsed: common options may precede the command, as in kubectl, and numbers may be negative."""

import re
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup

from ...core.text.durations import duration_of
from .plain_values import convert_plain_values

PANEL = "Common options"


class SharedOption(NamedTuple):
    """The help of a common option. A group shows the `summary`, and a command the `details` if there are any."""

    metavar: str
    summary: str
    details: str = ""


SHARED_OPTIONS = {
    "endpoints": SharedOption(
        "HOST:PORT,…",
        "gRPC addresses of one or more nodes.",
        "gRPC addresses of nodes. One is enough; more are used if it is down. Default: 127.0.0.1:50051.",
    ),
    "local": SharedOption(
        "DIR",
        "A local directory instead of a cluster.",
        "A directory of `Client.local` instead of a cluster. The variables for connections are then ignored.",
    ),
    "output": SharedOption(
        "FORMAT", "Output format: table, json or plain.", "Output format: table, json (one object per line) or plain."
    ),
    "timeout": SharedOption("TIME", "Time limit, including retries, in seconds or with a unit."),
    "tls_ca_file": SharedOption(
        "FILE",
        "Connect with TLS. Certificate of the CA.",
        "Connect with TLS. Certificate of the CA of the nodes, or `system` for the CAs of this machine.",
    ),
    "tls_cert_file": SharedOption("FILE", "Your certificate, if the nodes ask for one."),
    "tls_key_file": SharedOption("FILE", "Key of your certificate."),
    "token_file": SharedOption(
        "FILE",
        "File with the token of a user.",
        "File with the token of a user. If omitted, the token is RINGHOLD_TOKEN.",
    ),
    "context": SharedOption(
        "NAME",
        "A context in your configuration file.",
        "A context in your configuration file, which names endpoints, certificates and a token.",
    ),
}
"""The options of all client commands. A group passes them to its subcommand, which rejects one that it lacks."""

OVERRIDABLE = ("--output", "--timeout", "--log-level", "--log-format")
"""These neither select nor name anything, so a later value may replace an earlier one, such as that of an alias."""


def flags_of(name: str) -> list[str]:
    return [f"--{name.replace('_', '-')}", *(["-o"] if name == "output" else [])]


def command_name(arguments: Sequence[str]) -> str | None:
    """The first word of a command line that is neither a common option nor its value.

    >>> command_name(["-o", "json", "--timeout=5", "get", "k"]), command_name(["--local", "get"])
    ('get', None)
    """
    flags = {flag for name in SHARED_OPTIONS for flag in flags_of(name)}
    words = iter(arguments)
    for word in words:
        if word in flags:
            next(words, None)
        elif word.partition("=")[0] not in flags:
            return word
    return None


def shared_option(name: str, **more: Any) -> Any:
    """The option of a command. `more` are arguments of `typer.Option`."""
    metavar, summary, details = SHARED_OPTIONS[name]
    return typer.Option(*flags_of(name), metavar=metavar, help=details or summary, rich_help_panel=PANEL, **more)


def group_option(name: str) -> Any:
    metavar, summary, _ = SHARED_OPTIONS[name]
    panel = f"{PANEL}, also accepted after the command"
    return typer.Option(*flags_of(name), metavar=metavar, help=summary, rich_help_panel=panel)


def seconds_parser(minimum: float, maximum: float = inf) -> Callable[[str | float], float]:
    """Returns the parser of an option that takes a duration, or a plain number of seconds.

    >>> [seconds_parser(0)(text) for text in ("90", "1m30s", "500ms", "0s")]
    [90.0, 90.0, 0.5, 0.0]
    """

    def parse(given: str | float) -> float:
        duration = duration_of(str(given))
        try:
            seconds = float(given) if duration is None else duration.total_seconds()
        except ValueError:
            raise typer.BadParameter(f"{given!r} is not a number of seconds or a time such as 500ms or 5m") from None
        if seconds < minimum:
            raise typer.BadParameter(f"{given} is less than {minimum:g}s")
        if seconds > maximum:
            raise typer.BadParameter(f"{given} is more than {maximum:g}s")
        return seconds

    return parse


class CommandGroup(TyperGroup):
    """Passes the common options to the subcommand, before the subcommand's own options."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        convert_plain_values(self.get_params(ctx))
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        name, command, own = super().resolve_command(ctx, args)
        if command is not None:
            prepare_help(command, ctx)
        shared = [f"{flags_of(each)[0]}={value}" for each in SHARED_OPTIONS for value in ctx.params.get(each) or ()]
        return name, command, [*shared, *own]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        prepare_help(self, ctx)
        super().format_help(ctx, formatter)


def prepare_help(command: Any, ctx: Any) -> None:
    """Remove the `<bool>` that Typer shows next to flags."""
    for parameter in command.get_params(ctx):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""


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
    option, missing, remaining = None, 0, iter(words)
    for word in remaining:
        if missing:
            options.append(word)
            missing -= 1
        elif word == "--":
            positional += remaining
        elif re.match(r"-[^0-9]", word):
            options.append(word)
            name, sign, _ = word.partition("=")
            option = valued.get(name)
            missing = option.nargs - len(sign) if option else 0
        else:
            positional.append(word)
    return SplitArguments(options, positional, option, missing)


class Command(TyperCommand):
    """Refuses different values for an option that takes one. Typer would keep the last, and drop a filter or a name."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        convert_plain_values(self.get_params(ctx))
        parser = self.make_parser(ctx)
        options: list[Any] = [each for each in self.get_params(ctx) if each.param_type_name == "option"]
        single = [each for each in options if not (each.is_flag or each.multiple or each.opts[0] in OVERRIDABLE)]
        for each in single:
            parser.add_option(each, each.opts, each.name, action="append", nargs=each.nargs)
        given = parser.parse_args(list(args))[0]
        for each in single:
            if len(set(given.get(each.name, ()))) > 1 and not ctx.resilient_parsing:
                ctx.fail(repetition_text(each.opts[0]))
        return super().parse_args(ctx, args)


def repetition_text(flag: str) -> str:
    """Why a repeated option is refused, and what to write instead.

    >>> repetition_text("--seeds")
    '--seeds is given several times, but takes one value: separate the addresses by commas'
    """
    remedies = {
        "--filter": """combine the filters, as in '{"$and": [A, B]}'""",
        "--endpoints": "separate the addresses by commas",
        "--seeds": "separate the addresses by commas",
    }
    return f"{flag} is given several times, but takes one value: {remedies.get(flag, 'give it once')}"


class RecordCommand(Command):
    """A command whose arguments may be negative numbers, without `--` before them."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        split = split_arguments(self, args)
        return super().parse_args(ctx, split.options if split.missing else [*split.options, "--", *split.positional])


class CsvCommand(RecordCommand):
    """A command that also has `-o csv`."""


def has_output(command: object, form: str) -> bool:
    return form != "csv" or isinstance(command, CsvCommand)


def checked_output(ctx: typer.Context, form: str) -> str:
    """Refuse `-o csv` for a command that lacks it, before that command changes anything."""
    if not has_output(ctx.command, form):
        raise typer.BadParameter("csv is for `query` and `aggregate`; use table, json or plain")
    return form
