"""Maps the old names of commands and of JSON keys to the present ones. See docs/reference/deprecated.md."""

from collections.abc import Mapping
from typing import Any, TypeAlias

from .errors import print_error

OldKeys: TypeAlias = Mapping[str, str]
"""The old key of a JSON object by the present one."""

COMMANDS = {("node", "keep"): "recommission"}
"""The present name of a subcommand by its group and its old name."""

NODE_STATUS: OldKeys = {"leadership_blockers": "reluctant_for"}
RESOLUTION: OldKeys = {"outcome": "fate"}


def present_command(group: str, name: str) -> str:
    """The present name of a subcommand. Says on stderr if the given one is old."""
    present = COMMANDS.get((group, name), name)
    if present != name:
        print_error(f"warning: `{group} {name}` is deprecated: use `{group} {present}`")
    return present


def with_old_keys(document: Any, old_keys: OldKeys) -> Any:
    """A copy of a JSON value in which each renamed key, at any depth, is followed by its old name.

    >>> with_old_keys([{"outcome": "applied", "key": "k"}], RESOLUTION)
    [{'outcome': 'applied', 'fate': 'applied', 'key': 'k'}]
    """
    if isinstance(document, list | tuple):
        return [with_old_keys(each, old_keys) for each in document]
    if not isinstance(document, dict):
        return document
    copy = {}
    for key, value in document.items():
        copy[key] = copy[old_keys.get(key, key)] = with_old_keys(value, old_keys)
    return copy
