"""Reads a node's settings. Flags beat variables, which beat the file. See docs/reference/configuration.md."""

import difflib
import os
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from ...api.views.errors import CommandFailed, UsageError
from ...core.host.files import read_utf8
from ...core.text.durations import duration_of
from ...core.text.escaping import invisible_note, toml_problem
from ..config import ConfigError, NodeConfig
from .described_settings import PREFIX, Given, described_settings, time_unit_of

OTHER_VARIABLES = (
    "RINGHOLD_CONFIG",
    "RINGHOLD_CONTEXT",
    "RINGHOLD_CONTEXTS_FILE",
    "RINGHOLD_ENDPOINTS",
    "RINGHOLD_TOKEN",
    "RINGHOLD_TOKEN_FILE",
    "RINGHOLD_BACKUP_KEY_FILE",
)
"""Variables with the prefix that are not settings of a node."""

FILE_BYTES_MAX = 64 * 1024

STATEMENT_END = re.compile("|".join(('"""', "'''", "]", "}")))
"""A statement of several lines ends with one of these."""

SERVICE_LINK = re.compile(r"RINGHOLD_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_\w+)?)?)")
"""Service links: variables that Kubernetes sets in every pod for a Service whose name starts with `ringhold`."""


def given_settings(flags: Mapping[str, str], file: Path | None) -> Mapping[str, Given]:
    """The settings from all sources, by name. Raises CommandFailed if the file can't be read or a name is unknown.

    `flags` has the flags by the names of their settings. `file` overrides RINGHOLD_CONFIG.
    """
    environment = {name.upper(): value for name, value in os.environ.items() if value}
    file = file or (Path(environment["RINGHOLD_CONFIG"]) if "RINGHOLD_CONFIG" in environment else None)
    given = {
        **(settings_in_file(file) if file else {}),
        **settings_in_environment(environment),
        **{name: Given(value, f"--{name.replace('_', '-')}") for name, value in flags.items()},
    }
    api = api_server_in(environment)
    if api and "on_sigterm" in given and given["on_sigterm"].value == "kubernetes":
        given.setdefault("kubernetes_api", Given(api, "KUBERNETES_SERVICE_HOST"))
    return given


def settings_in_file(file: Path) -> dict[str, Given]:
    try:
        text = read_utf8(file, FILE_BYTES_MAX)
        document, lines = tomllib.loads(text), key_lines(text)
    except OSError as error:
        raise UsageError(f"{file} can't be read: {error.strerror}") from error
    except (ValueError, RecursionError) as error:  # tomllib doesn't convert the error of a number that is too long
        raise UsageError(f"{file} is not TOML: {toml_problem(error)}") from error
    given = {key: Given(value, f"{file}:{lines[key]}", key) for key, value in flattened(document)}
    for key, setting in given.items():
        check_is_setting(key, setting.origin, described_settings())
    return given


def key_lines(text: str) -> dict[str, int]:
    """The line on which each key of a valid TOML document begins.

    tomllib reports no positions, so each statement is parsed alone, after the header of its table.

    >>> key_lines('a = 1\\n\\n[b]\\nc = [\\n2]\\nd = 3')
    {'a': 1, 'b.c': 4, 'b.d': 6}
    """
    lines: dict[str, int] = {}
    table = statement = ""
    start = 1
    for number, line in enumerate(text.split("\n"), 1):
        statement += f"{line}\n"
        if number > start and not STATEMENT_END.search(line):
            continue  # parsing a long value again for each of its lines would take quadratic time
        try:
            part = tomllib.loads(table + statement)
        except tomllib.TOMLDecodeError:
            continue  # the statement has further lines
        for key, _ in flattened(part):
            lines.setdefault(key, start)
        if statement.lstrip().startswith("["):
            table = statement
        statement, start = "", number + 1
    return lines


def flattened(document: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """The keys and values of a document. The keys of a table are `table.key`."""
    for name, value in document.items():
        if isinstance(value, dict):
            yield from ((f"{name}.{key}", inner) for key, inner in value.items())
        else:
            yield name, value


def settings_in_environment(environment: Mapping[str, str]) -> dict[str, Given]:
    names = {setting.variable: setting.name for setting in described_settings().values()}
    given = {}
    for variable in sorted(environment):
        if variable in OTHER_VARIABLES or not variable.startswith(PREFIX) or SERVICE_LINK.fullmatch(variable):
            continue
        check_is_setting(variable, variable, [*names, *OTHER_VARIABLES])
        given[names[variable]] = Given(environment[variable], variable)
    return given


def check_is_setting(name: str, origin: str, known: Iterable[str]) -> None:
    if name.removeprefix(PREFIX).lower() == "require_users":  # the closest name is no substitute for it
        raise UsageError(f"{origin} is not a setting: remove it. If it was on, set trust to host instead")
    if name not in known:
        close = difflib.get_close_matches(name, list(known), n=1) or [each for each in known if each.startswith(name)]
        advice = f", did you mean {close[0]}?" if close else ""
        raise UsageError(f"{origin} is not a setting{invisible_note(name)}{advice}")


def api_server_in(environment: Mapping[str, str]) -> str | None:
    """The address of the Kubernetes API server from the pod's environment. None outside of a pod.

    >>> api_server_in({"KUBERNETES_SERVICE_HOST": "fd00::1", "KUBERNETES_SERVICE_PORT": "6443"})
    'https://[fd00::1]:6443'
    """
    host, port = environment.get("KUBERNETES_SERVICE_HOST"), environment.get("KUBERNETES_SERVICE_PORT") or "443"
    if not host:
        return None
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


def make_config(given: Mapping[str, Given]) -> NodeConfig:
    """Validate the settings. Raises CommandFailed with the first invalid one and what is allowed."""
    values: dict[str, Any] = {"limits": {}}
    for name, setting in given.items():
        if isinstance(setting.value, bool) and not described_settings()[name].is_switch:  # else it would be 0 or 1
            raise invalid_value(name, setting)
        table, _, key = name.rpartition(".")
        (values[table] if table else values)[key] = in_own_unit(name, setting.value)
    try:
        return NodeConfig.model_validate(values).within_memory(given)
    except ValidationError as error:
        raise first_problem(error, given) from error


def in_own_unit(name: str, value: object) -> object:
    """Convert a duration with a unit to the number that its setting takes. Other values stay as they are.

    >>> in_own_unit("slow_request_ms", "2s"), in_own_unit("slow_request_ms", "2"), in_own_unit("name", "2s")
    (2000.0, '2', '2s')
    """
    unit = time_unit_of(name)
    duration = duration_of(str(value))
    return value if unit is None or duration is None else duration / unit


def first_problem(error: ValidationError, given: Mapping[str, Given]) -> CommandFailed:
    problem = error.errors(include_url=False)[0]
    cause = problem.get("ctx", {}).get("error")
    name = cause.field if isinstance(cause, ConfigError) else ".".join(p for p in problem["loc"] if isinstance(p, str))
    setting = described_settings()[name]
    if problem["type"] == "missing":
        return UsageError(f"{name} is missing: set {setting.flag}, {setting.variable} or {name} in the file")
    if cause:
        origin = given[name].origin if name in given else setting.flag or name
        return UsageError(f"{origin}: {cause}{invisible_note(str(given[name].value)) if name in given else ''}")
    return invalid_value(name, given[name])


def invalid_value(name: str, given: Given) -> CommandFailed:
    allowed = described_settings()[name].allowed
    return UsageError(f"{given.origin}: must be {allowed}, not {given.value!r}{invisible_note(str(given.value))}")
