"""Tells which of the distributions `ringhold` and `ringhold-client` is installed. Both provide this package.

It looks at the files, because `importlib.metadata` is slow to import.
See docs/reference/python.md, "Installing only the client".
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PACKAGE = Path(__file__).parents[3]


def install_command(extra: str) -> str:
    """The command that adds an extra to the distribution that is installed."""
    is_whole = (PACKAGE / "node" / "__init__.py").exists()
    return f"pip install '{'ringhold' if is_whole else 'ringhold-client'}[{extra}]'"


@contextmanager
def imports_of_extra(extra: str) -> Iterator[None]:
    """If an import in the block finds no module, its error says how to install the extra."""
    try:
        yield
    except ModuleNotFoundError as missing:
        raise ModuleNotFoundError(f"{missing}: {install_command(extra)}", name=missing.name) from missing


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
