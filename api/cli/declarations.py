"""Declares commands for Typer, which makes an option of each parameter of their functions."""

import inspect
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import cache
from typing import Annotated, Any, TypeVar

import typer
from typer.core import HAS_RICH

from .local_directory import local_directory
from .options import ClientOptions
from .parsers import SHARED_OPTIONS, Command, CommandGroup, group_option

Function = TypeVar("Function", bound=Callable[..., None])

BY_NAME = inspect.Parameter.KEYWORD_ONLY
FIELDS_WITHOUT_OPTION = ("shell_client", "directory", "is_output_given")


class Commands(typer.Typer):
    """The commands of a module, which the help lists in a `panel`, or those of a group."""

    def __init__(self, panel: str | None = None, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._panel = panel

    def subcommand(self, name: str, *lines: str, cls: type[Command] = Command) -> Callable[[Function], Function]:
        """Decorates the function of a command, whose help ends with `lines` as examples. See `with_option_groups`."""

        def declare(function: Function) -> Function:
            add = self.command(name, cls=cls, rich_help_panel=self._panel, epilog=examples(*lines))
            add(with_option_groups(function))
            return function

        return declare

    def group(self, name: str, summary: str, *lines: str, shared: Iterable[str] = SHARED_OPTIONS) -> "Commands":
        """A new group of commands, which accepts the `shared` options before its subcommand."""
        callback = with_shared_options(lambda: None, shared)
        group = Commands(
            name=name, cls=CommandGroup, callback=callback, help=summary, epilog=examples(*lines), no_args_is_help=True
        )
        self.add_typer(group, rich_help_panel=self._panel)
        return group


def option(usage: str, text: str, **more: Any) -> Any:
    """An option as the help shows it, such as `--yes -y` or `--ttl TIME`. `more` are arguments of `typer.Option`."""
    flags = [word for word in usage.split() if word.startswith("-")]
    return typer.Option(*flags, metavar=" ".join(usage.split()[len(flags) :]) or None, help=text, **more)


def argument(metavar: str, text: str, **more: Any) -> Any:
    return typer.Argument(metavar=metavar, help=text, **more)


def with_option_groups(command: Callable[..., None]) -> Callable[..., None]:
    """Replace each parameter whose type is a named tuple by an option for each field, and pass it their values.

    The options of `ClientOptions` are shown last. In a shell, those that are not typed are the shell's.
    """
    own = inspect.signature(command).parameters
    groups = {name: each.annotation for name, each in own.items() if hasattr(each.annotation, "_fields")}
    if not groups:
        return command

    def run(ctx: Any, **given: Any) -> None:
        with ExitStack() as stack:
            for name, kind in groups.items():
                values = {each.name: given.pop(each.name) for each in fields_of(kind)}
                given[name] = client_options(ctx, values, stack) if kind is ClientOptions else kind(**values)
            command(**given)

    shown = sorted(own.values(), key=lambda each: each.annotation is ClientOptions)
    options = [field for each in shown for field in (fields_of(each.annotation) if each.name in groups else [each])]
    return with_signature(run, command, [*options, inspect.Parameter("ctx", BY_NAME, annotation=typer.Context)])


def client_options(ctx: Any, values: dict[str, Any], stack: ExitStack) -> ClientOptions:
    """The options of one command. `stack` closes its local directory."""
    typed = {name: value for name, value in values.items() if ctx.get_parameter_source(name).name == "COMMANDLINE"}
    if "output" in typed:
        values["is_output_given"] = typed["is_output_given"] = True
    shell: ClientOptions | None = ctx.obj
    if shell is not None:
        return shell.in_shell(typed)
    options = ClientOptions(**values)
    if options.local is None:
        if "context" in typed and "endpoints" not in typed:
            options.check_context_applies()
        return options
    command = ctx.command_path.partition(" ")[2]
    return options.in_directory(stack.enter_context(local_directory(options.local, command)), typed)


@cache
def fields_of(group: type) -> list[inspect.Parameter]:
    fields = inspect.signature(group).parameters.values()
    return [each.replace(kind=BY_NAME) for each in fields if each.name not in FIELDS_WITHOUT_OPTION]


def with_shared_options(callback: Callable[..., None], names: Iterable[str] = SHARED_OPTIONS) -> Callable[..., None]:
    """Add common options to the callback of a group, after its own. `CommandGroup` handles them."""
    own = inspect.signature(callback).parameters
    shared = [
        inspect.Parameter(name, BY_NAME, default=None, annotation=Annotated[list[str] | None, group_option(name)])
        for name in names
    ]

    def run(**given: Any) -> None:
        callback(**{name: given[name] for name in own})

    return with_signature(run, callback, [*own.values(), *shared])


def with_signature(run: Function, command: object, options: list[inspect.Parameter]) -> Function:
    """Make Typer see `run` as a command with these options and the help text of `command`."""
    run.__doc__ = command.__doc__
    run.__signature__ = inspect.Signature(options)  # type: ignore[attr-defined]
    run.__annotations__ = {each.name: each.annotation for each in options}
    return run


def examples(*lines: str) -> str:
    """Command lines at the end of a help text, not re-wrapped: Markdown if Rich renders it, else Click's `\\b`."""
    if not HAS_RICH:
        return "\n".join(["\b", "Examples:", *(f"  {line}" for line in lines)])
    return "\n".join(["Examples:", "", "```shell", *lines, "```"])
