"""The steps of a rolling upgrade under load (P14)."""

import sys
from pathlib import Path

from support.nodes import run_ringhold


def load_program(release):
    """The command that runs load_program.py with the client of a release, or of this one for None."""
    variables = [f"{name}={value}" for name, value in release.environment.items()] if release else []
    return ["env", *variables, sys.executable, "-P", str(Path(__file__).with_name("load_program.py"))]


def replace_nodes(cluster, release):
    """Upgrades three nodes, one of which goes back to `release` in between.

    After each restart, yields the release that was stopped, or None for this one, and the times of its stop.
    """
    first, second, third = cluster.nodes
    for node, version in ((first, None), (second, None), (first, release), (third, None), (first, None)):
        stopped, node.release = node.release, version
        yield stopped, cluster.restart(node)


def run_command(cluster, *arguments):
    ended = run_ringhold(*arguments, "--endpoints", cluster.nodes[1].grpc)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    cluster.wait_for_load()
    return ended.stdout
