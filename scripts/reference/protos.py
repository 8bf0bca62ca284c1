"""Reads the comments of the public .proto files, which the compiled descriptors do not contain."""

import re
from collections.abc import Iterator
from itertools import takewhile
from typing import NamedTuple

from . import ROOT

PROTO = ROOT / "api" / "proto"
COMMENT = r"^((?: *//.*\n)*)"


class Definition(NamedTuple):
    """A service, message or enum at the top level of a file."""

    package: str
    name: str
    comment: str
    body: str


def first_paragraph(comment: str) -> str:
    """The first paragraph. Later ones have details for readers of the file, and permissions, which have a column."""
    lines = [line.strip().removeprefix("//").strip() for line in comment.splitlines()]
    return " ".join(line for line in takewhile(bool, lines) if not line.startswith("buf:"))


def definitions(keyword: str) -> Iterator[Definition]:
    for path in sorted([*PROTO.glob("ringhold/v1/*.proto"), *PROTO.glob("api/*.proto")]):
        package = ".".join(path.parent.relative_to(PROTO).parts)
        pattern = rf"{COMMENT}{keyword} (\w+) \{{\n((?s:.*?))^\}}"
        for comment, name, body in re.findall(pattern, path.read_text(), re.MULTILINE):
            yield Definition(package, name, first_paragraph(comment), body)


def method_comments(service: Definition) -> dict[str, str]:
    found = re.findall(rf"{COMMENT} *rpc (\w+)", service.body, re.MULTILINE)
    return {name: first_paragraph(comment) for comment, name in found}
