"""The deprecated names and their replacements, from the deprecated.py modules and the .proto files."""

import re
from collections import defaultdict
from collections.abc import Iterator
from inspect import getclosurevars
from typing import TypeAlias

import ringhold
from ringhold.api import client, errors
from ringhold.api.cli import deprecated as client_commands
from ringhold.api.client.deprecated import INTERNALS
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.node.cli import deprecated as node_commands
from ringhold.node.server.deprecated import OLD_METRICS

from . import Undescribed
from .markdown import code_list, table
from .protos import definitions

Rename: TypeAlias = tuple[str, str, str]
"""The old name, its replacement, and where it occurs."""

COMMON_KEYWORDS = {"timeout_s"}
"""Old arguments of many methods, which are listed once instead of for each method."""


def member_renames(kind: type) -> Iterator[tuple[str, str]]:
    """The aliases that api/_internal/deprecated.py has added to a class."""
    internal = {name for kinds, names in INTERNALS.items() if kind in kinds for name in names}
    old_members = getattr(kind, "_old_members", ())
    for name, member in sorted(vars(kind).items()):
        if name in internal:
            yield name, ""
        elif name in old_members:
            yield name, member.__doc__.removeprefix("Deprecated: use ").strip("`.")
        else:
            keywords = getattr(member, "old_keywords", {})
            for old, new in keywords.items():
                if old in COMMON_KEYWORDS:
                    yield f"{old}=", f"{new}="
                elif old not in old_members:
                    yield f"{name}({old}=…)", f"{name}({new}=…)"


def python_renames() -> Iterator[Rename]:
    for place, module in {"ringhold": client, "ringhold.api.errors": errors, "cluster_pb2": cluster_pb2}.items():
        aliases = getclosurevars(vars(module)["__getattr__"]).nonlocals["names"]
        yield from ((old, new, place) for old, new in aliases.items())
    for name in sorted(set(client.__all__).intersection(dir(ringhold))):
        if isinstance(kind := getattr(ringhold, name), type) and not name.startswith("Async"):
            yield from ((old, new, name) for old, new in member_renames(kind))


def command_renames() -> Iterator[Rename]:
    for (group, old), new in client_commands.COMMANDS.items():
        yield old, new, f"ringhold {group}"
    yield from ((old, new, "ringhold serve") for old, new in node_commands.SETTINGS.items())


def json_renames() -> Iterator[Rename]:
    keys_by_place = {
        "status": client_commands.NODE_STATUS,
        "resolve": client_commands.RESOLUTION,
        "POST /v1/resolve": client_commands.RESOLUTION,
        "recover": node_commands.RECOVERY,
    }
    return ((old, new, place) for place, keys in keys_by_place.items() for new, old in keys.items())


def grpc_renames() -> Iterator[Rename]:
    for definition in (*definitions("message"), *definitions("enum")):
        marks = re.findall(r"(?:(\w+) = \d+ \[|option )deprecated = true\]?;(?: // Use (\w+)\.)?", definition.body)
        for field, new in marks:
            if not new:
                raise Undescribed(f"a deprecation in {definition.name} needs the comment `// Use NAME.`")
            yield (field, new, definition.name) if field else (definition.name, new, definition.package)


def replacement_text(old: str, new: str) -> str:
    if not new:
        return "none; it is internal"
    if new == f"client.admin.{old}":
        return "the same name in `client.admin`"
    return new if " " in new else f"`{new}`"


def rename_table(heading: str, renames: Iterator[Rename]) -> str:
    """Names share a row if they have the same replacement in the same places."""
    places = defaultdict(list)
    for old, new, place in renames:
        places[old, replacement_text(old, new)].append(place)
    old_names = defaultdict(list)
    for (old, replacement), names in places.items():
        old_names[replacement, code_list(names)].append(old)
    rows = [(code_list(names), replacement, where) for (replacement, where), names in old_names.items()]
    return table(("deprecated", "replacement", "in"), rows, f"### {heading}")


def rename_tables() -> str:
    metrics = [[f"`{name.removeprefix('ringhold_')}`" for name in (old, new)] for new, old in OLD_METRICS.items()]
    return (
        rename_table("Python", python_renames())
        + rename_table("Commands and settings", command_renames())
        + rename_table("JSON keys", json_renames())
        + rename_table("gRPC fields and types", grpc_renames())
        + table(("deprecated", "replacement"), sorted(metrics), "### Renamed metrics")
    )
