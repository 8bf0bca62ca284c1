"""The TOML files that people write: the settings of a node, and the contexts of the client."""

import os
import tempfile
from contextlib import suppress
from pathlib import Path

from fuzz.choices import PLACEHOLDERS, Choices

from ringhold.api.client._transport.contexts import read_contexts
from ringhold.api.errors import InvalidRequest
from ringhold.api.views.errors import CommandFailed
from ringhold.node.cli.settings import make_config, settings_in_file

LINES = (
    *('name = "a"', "partitions = 8", "[limits]", "key_bytes_max = 1", 'seeds = ["a:1"]', 'zone = """', "insecure = 1"),
    *('context = "a"', "[contexts.a]", 'endpoints = "a:1"', 'token = "t"', 'tls_ca_file = "~x/ca"', "a = [", "]"),
    *("a = 1979-05-27T07:32:00", "[[limits]]", "limits.key_bytes_max = 1", "a = {b = {}}", "partitions = 0x", "= 1"),
    *(f"partitions = {text}" for text in PLACEHOLDERS.values()),
)


def check(data: bytes) -> None:
    """A file is read, or refused with an error that names it."""
    choices = Choices(data)
    lines = bytearray()
    while choices.has_more:
        chosen = choices.byte()
        lines += choices.pick(LINES).encode() + b"\n" if chosen % 4 else choices.octets()
    handle, name = tempfile.mkstemp(suffix=".toml")
    path = Path(name)
    try:
        os.write(handle, lines)
        os.close(handle)
        with suppress(CommandFailed):
            make_config(settings_in_file(path))
        with suppress(InvalidRequest):
            read_contexts(path)
    finally:
        path.unlink()
