"""The commands, options, settings and exit codes of the `ringhold` that is imported."""

import dataclasses
import tempfile
from enum import Enum, EnumType
from pathlib import Path

import typer.main

from ringhold.api.limits import Limits
from ringhold.node.cli.root import PROGRAM
from ringhold.node.cli.settings import given_settings, settings_in_environment
from ringhold.node.config import NodeConfig

try:
    from ringhold.api.views.errors import CommandFailed, ExitCode
except ModuleNotFoundError:  # this module also runs in the releases up to 0.11.0
    from ringhold.api.cli.errors import CommandFailed, ExitCode

KINDS = ("command", "exit")


def command_surface():
    surface = {"exit codes": {f"{code.name}={code.value}" for code in ExitCode}}
    waiting = [(["ringhold"], typer.main.get_command(PROGRAM.app))]
    while waiting:
        path, command = waiting.pop()
        subject, context = f"command {' '.join(path)}", typer.Context(command, info_name=path[-1])
        surface[subject] = parameter_words(command.get_params(context))
        names = command.list_commands(context) if hasattr(command, "commands") else ()
        waiting += [([*path, name], command.resolve_command(context, [name])[1]) for name in names]
    return surface


def parameter_words(parameters):
    """`1` is the first argument, `--limit=` takes a value, `--rate=0` has a default, `$NAME` is a variable."""
    words, position = set(), 0
    for each in parameters:
        position += each.param_type_name == "argument"
        names = [str(position)] if each.param_type_name == "argument" else [*each.opts, *each.secondary_opts]
        words |= {f"!{names[0]}"} if each.required else set()
        words |= {f"{names[0]}..."} if each.multiple or each.nargs == -1 else set()
        words |= {f"${each.envvar}"} if each.envvar else set()
        if isinstance(choices := each.type_descriptor.annotation, EnumType):
            words |= {f"{names[0]}:{choice.value}" for choice in choices}
        words |= {f"{name}=" if name[0] == "-" and not each.is_flag else name for name in names}
        default = each.default.value if isinstance(each.default, Enum) else each.default
        if isinstance(each.default, Enum) or type(default) in (int, float):
            words.add(f"{names[0]}={default}")
    return words


def declared_settings():
    """The settings that a release lists."""
    config = NodeConfig(data_dir=Path("data"))
    defaults = {name: getattr(config, name) for name in NodeConfig.model_fields if name != "limits"}
    defaults |= {f"limits.{name}": value for name, value in dataclasses.asdict(Limits()).items()}
    return {f"setting {name}": {"file", "variable", default_word(name, value)} for name, value in defaults.items()}


def default_word(name, value):
    return f"default={value if value and name != 'data_dir' else ''}"


def accepted_settings(release):
    """Which settings of `release` this version reads from the file and from a variable, with their defaults."""
    declared, surface = declared_settings(), {}
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "settings.toml")
        for subject in release:
            name = subject.split()[1]
            file.write_text(f"{name} = 1")
            try:
                given_settings({}, file)
                settings_in_environment({f"RINGHOLD_{name.replace('.', '__').upper()}": "1"})
            except CommandFailed:
                continue
            surface[subject] = declared[subject]
    return surface
