"""What a short command loads, and that its shortcuts give the same results as the whole parser."""

import subprocess
import sys

import pytest
import typer
from support.command_line import runner_for
from support.fake_server import fake_cluster

from ringhold.api.cli import command_line
from ringhold.api.cli.plain_values import PlainValues
from ringhold.node.cli.root import PROGRAM

UNUSED = {
    *("aiohttp", "structlog", "ringhold.node.config", "uhashring", "sqlitedict", "prometheus_client", "prompt_toolkit"),
    *("pydantic", "rich", "importlib.metadata", "ringhold.api.client._async", "ringhold.api.client._collections"),
}

OWN_MODULES_MAX = 168
"""It stands for the time of the start, which depends on the machine."""

VALUES = (
    *("", "text", " 7", "\udcff", "0", "1", "007", "-1", "1.5", "1e3", "1_000", "٣", "65536", "9" * 15, "9" * 30),
    *("5m", "nan", "json", "JSON", "true"),
)


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "module"),
    [
        ("-o plain set k v --ttl 5m --index city=Paris --timeout 30", "records"),
        ("get k -o json", "records"),
        ("ring -o plain", "cluster"),
    ],
)
def test_a_short_command_loads_only_what_it_uses(line, module):
    script = "import sys; from ringhold.node.cli.app import main; main(sys.argv[1:]); print('\\n', *sys.modules)"
    with fake_cluster() as cluster:
        command = [sys.executable, "-c", script, *line.split(), "--endpoints", cluster.endpoints[0]]
        loaded = set(subprocess.run(command, capture_output=True, check=True, text=True).stdout.split())
    assert "grpc" in loaded
    assert not UNUSED & loaded
    assert {name for name in loaded if ".cli.commands." in name} == {f"ringhold.api.cli.commands.{module}"}
    assert sum(name.startswith("ringhold.") for name in loaded) <= OWN_MODULES_MAX


def test_each_command_is_listed_with_its_module():
    """Otherwise it would load all others."""
    for module, names in PROGRAM.names_by_module.items():
        app = PROGRAM.commands_in(module)
        groups = [each.typer_instance.info.name for each in app.registered_groups]
        assert {*(each.name for each in app.registered_commands), *groups} == set(names), module


@pytest.mark.exhaustive
def test_help_and_usage_errors_are_those_of_the_whole_parser(monkeypatch, capsysbinary):
    ringhold = runner_for([], monkeypatch, capsysbinary)
    names = list(PROGRAM.parser_for(None).commands)
    lines = [line for name in names for line in ([name, "--help"], ["-o", "json", name, "--nothing"])]
    alone = [ringhold(*line) for line in lines]
    monkeypatch.setattr(command_line, "command_name", lambda _: None)
    assert [ringhold(*line) for line in lines] == alone


def commands_below(command):
    yield command
    for each in getattr(command, "commands", {}).values():
        yield from commands_below(each)


def outcome_of(converter, value, parameter, context):
    try:
        return repr(converter.coerce(value, param=parameter, ctx=context))
    except typer.BadParameter as error:
        return error.format_message()


@pytest.mark.long
@pytest.mark.skipif(not hasattr(typer.core.TyperOption, "get_runtime_param"), reason="this Typer needs no pydantic")
def test_each_parameter_gets_the_value_or_the_error_that_typer_gives():
    for command in commands_below(PROGRAM.parser_for(None)):
        context = command.context_class(command)
        for parameter in command.get_params(context):
            count = 2 if parameter.multiple or parameter.nargs == -1 else parameter.nargs
            given = VALUES if count == 1 else [(each,) * count for each in VALUES]
            by_typer = type(parameter).get_runtime_param(parameter)
            for value in (None, parameter.get_default(context), *given):
                found, expected = (outcome_of(each, value, parameter, context) for each in (PlainValues(), by_typer))
                assert found == expected, (command.name, parameter.name, value)
