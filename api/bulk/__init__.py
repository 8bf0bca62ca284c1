"""Imports a file into a cluster, and exports its records to one. See docs/guide/import-and-export.md.

    with Client("127.0.0.1:50051") as client:
        import_file(client, "cities.csv", FileLayout(keys=["name"], indexes=["people:number"]))
        export_file(client, "all.jsonl")

Nothing is printed, and no signal handler is installed. Messages call the options what the commands `import` and
`export` call them. The names are loaded on first use, because the help of every command needs `Format`.

Start at importing.py or exporting.py. formats.py lists the file formats. Each has a reader that yields the rows of
rows.py, such as csv_rows.py or xlsx.py, and importing.py chooses among them. layout.py says which options fit a format.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from .errors import BulkError, ExportInterrupted, ExportStopped, ImportCounts, ImportStopped, InvalidOptions
from .formats import ExtendedJson, Format, Quotes

if TYPE_CHECKING:
    from .exporting import ExportCounts, export_file
    from .importing import ImportEvents, ImportStop, import_file
    from .layout import FileLayout
    from .rows import BadRow

__all__ = [
    "BadRow",
    "BulkError",
    "ExportCounts",
    "ExportInterrupted",
    "ExportStopped",
    "ExtendedJson",
    "FileLayout",
    "Format",
    "ImportCounts",
    "ImportEvents",
    "ImportStop",
    "ImportStopped",
    "InvalidOptions",
    "Quotes",
    "export_file",
    "import_file",
]


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(".exporting" if name.lower().startswith("export") else ".importing", __name__), name)
