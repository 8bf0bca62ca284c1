"""Finds the nodes of local directories, which are not children of the process that has started them."""

from pathlib import Path

import psutil
from support.nodes import wait_until


def nodes_of(path: Path) -> list[psutil.Process]:
    words = {"ringhold.node.local", str(path)}
    return [each for each in psutil.process_iter(["cmdline"]) if words <= set(each.info["cmdline"] or ())]


def wait_until_stopped(path: Path) -> None:
    wait_until(lambda: not nodes_of(path), f"the node of {path} has ended")
