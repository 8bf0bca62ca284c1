"""Records the public surface of a release in last_release.txt: `python -m surface COMMIT`.

The release describes itself: the modules of this package run in a process that imports it as `ringhold`.
"""

import json
import sys
import tempfile
from pathlib import Path

from support.nodes import node_processes, running_nodes
from support.releases import Release

from .contracts import openapi_surface, proto_lines
from .facts import RECORDING, parse, text_of

HEADER = "# What release {0} offers to programs. Written by `make surface RELEASE={0}`; see facts.py.\n"
PROGRAM = """
import sys
sys.path.append({tests!r})
from surface import commands, facts, outputs, python_api, tuples
print(facts.text_of({surface}), end="")
"""


def described_by(release, surface):
    """The value of an expression that returns a surface."""
    done = release.python("-c", PROGRAM.format(tests=str(RECORDING.parents[1]), surface=surface))
    if done.returncode:
        sys.exit(done.stderr)
    return parse(done.stdout)


def record(release):
    package = release.unpack() / "ringhold"
    static = "python_api.python_surface() | commands.command_surface() | commands.declared_settings()"
    surface = described_by(release, f"{static} | tuples.tuple_surface()")
    with tempfile.TemporaryDirectory() as folder:
        (node,) = node_processes(Path(folder), 1, ["--partitions", "2"])
        node.release = release
        with running_nodes([node]):
            running = f"outputs.output_surface({node.grpc!r}, {folder!r}) | outputs.http_surface({node.http!r})"
            surface |= described_by(release, f"outputs.with_problems({running}, {node.grpc!r})")
            node.terminate()
        surface |= described_by(release, f"outputs.stopped_surface({str(node.data_dir)!r})")
    surface |= openapi_surface(json.loads((package / "api" / "openapi.json").read_text()))
    text = HEADER.format(release.commit) + text_of(surface) + proto_lines(package)
    RECORDING.write_text(text)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("name the commit of the release: make surface RELEASE=COMMIT")
    record(Release(sys.argv[1]))
