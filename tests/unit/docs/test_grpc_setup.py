"""What the manual tells the users of plain gRPC to compile and to configure."""

import re
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PROTO = ROOT / "api" / "proto"
REFERENCE = (ROOT / "docs" / "reference" / "grpc.md").read_text()
NEEDS_A_NEW_PROTOC = "ringhold/v1/cluster.proto"


def conflicts(source: str) -> list[list[str]]:
    """The fields that protoc 3.21 rejects, because their names are equal without underscores and case."""
    blocks = [defaultdict(list)]
    open_blocks = [blocks[0]]
    for line in re.sub(r"//.*", "", source).splitlines():
        if line.rstrip().endswith("{"):
            is_oneof = line.split()[0] == "oneof"  # its fields belong to the message
            if not is_oneof:
                blocks.append(defaultdict(list))
            open_blocks.append(open_blocks[-1] if is_oneof else blocks[-1])
        elif line.strip() == "}":
            open_blocks.pop()
        elif field := re.search(r"(\w+) = \d+", line):
            open_blocks[-1][field[1].replace("_", "").lower()].append(field[1])
    return [names for block in blocks for names in block.values() if len(names) > 1]


def test_only_one_file_needs_a_new_protoc() -> None:
    """Two released field names conflict for protoc 3.21 and grpc-java 1.68, and no others do."""
    found = {path.relative_to(PROTO).as_posix(): conflicts(path.read_text()) for path in PROTO.rglob("*.proto")}
    rejected = {name: fields for name, fields in found.items() if fields}
    assert rejected == {NEEDS_A_NEW_PROTOC: [["slow_requests", "slow_request_s"]]}


def test_the_protoc_command_is_complete_without_that_file() -> None:
    """The command names every file that its files import, and not the file that protoc 3.21 rejects."""
    (command,) = re.findall(r"^protoc .*", REFERENCE, re.MULTILINE)
    names = {word for word in command.split() if word.endswith(".proto")}
    sources = "".join((PROTO / name).read_text() for name in names)
    imports = set(re.findall(r'^import "(.*)";', sources, re.MULTILINE))
    assert "ringhold/v1/kv.proto" in names
    assert NEEDS_A_NEW_PROTOC not in names
    assert imports <= names
