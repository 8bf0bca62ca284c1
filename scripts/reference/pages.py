"""Lists the generated pages, and puts the output of each generator between the handwritten parts of its page."""

import tomllib
from collections.abc import Callable, Mapping

from . import ROOT
from .calls import product_sources
from .commands import command_sections
from .errors import errors_table
from .grpc_methods import service_sections
from .log_events import MEANINGS, log_event_tables
from .metrics import metrics_table
from .python_api import python_sections
from .rest_routes import rest_sections
from .settings import settings_tables

PAGES = ROOT / "docs" / "reference"
BEGIN, END = "<!-- written by `make reference` -->\n", "<!-- end of what `make reference` writes -->\n"


GENERATORS: Mapping[str, Callable[[], str]] = {
    "python.md": python_sections,
    "cli.md": command_sections,
    "rest.md": rest_sections,
    "grpc.md": service_sections,
    "configuration.md": settings_tables,
    "errors.md": errors_table,
    "metrics.md": lambda: metrics_table(product_sources()),
    "log-events.md": lambda: log_event_tables(product_sources(), tomllib.loads(MEANINGS.read_text())),
}


def fresh_page(name: str) -> str:
    """The page with the current output between BEGIN and END. The text around them is written by hand."""
    before, rest = (PAGES / name).read_text().split(BEGIN)
    _, after = rest.split(END)
    return f"{before}{BEGIN}{GENERATORS[name]()}\n{END}{after}"
