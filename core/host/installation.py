"""Tells which of the distributions `ringhold` and `ringhold-client` is installed. Both provide this package.

It looks at the files, because `importlib.metadata` is slow to import.
See docs/reference/python.md, "Installing only the client".
"""

from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path

PACKAGE = Path(__file__).parents[2]


def has_nodes() -> bool:
    """Whether the full distribution is installed. In ringhold-client, `ringhold.node` is a module, not a package."""
    spec = find_spec("ringhold.node")
    return spec is not None and spec.submodule_search_locations is not None


def install_advice(extra: str) -> str:
    """How to install an extra. It names a directory, because Ringhold is on no package index."""
    directory = "." if has_nodes() else "./ringhold-client"
    return f"run `pip install '{directory}[{extra}]'` in a clone of Ringhold"


@contextmanager
def imports_of_extra(extra: str) -> Iterator[None]:
    """Adds how to install an extra to any ModuleNotFoundError in the block."""
    try:
        yield
    except ModuleNotFoundError as missing:
        raise ModuleNotFoundError(f"{missing}: {install_advice(extra)}", name=missing.name) from missing


def version_conflict(site: Path = PACKAGE.parent) -> str | None:
    """What is wrong if both distributions are installed with different versions, so that their files are mixed."""
    versions = dict(path.stem.split("-", 1) for path in site.glob("ringhold*-*.dist-info"))
    whole, client = versions.get("ringhold"), versions.get("ringhold_client")
    if whole is None or client is None or whole == client:
        return None
    return (
        f"ringhold {whole} and ringhold-client {client} have overwritten each other's files: "
        "run pip uninstall ringhold ringhold-client, and install only ringhold"
    )
