"""The file formats of `import` and `export`, and how one is chosen."""

from enum import StrEnum
from importlib.util import find_spec
from pathlib import Path

from ..errors import CommandFailed, ExitCode


class Format(StrEnum):
    """The value of `--format`."""

    JSONL = "jsonl"
    CSV = "csv"
    PARQUET = "parquet"


STANDARD_STREAM = "-"
PARTIAL_SUFFIX = ".partial"
"""Added to the name of an export until it is finished."""

COMPRESSED_SUFFIXES = (".gz", ".bz2", ".xz", ".zst")
SUFFIXES = {
    ".jsonl": Format.JSONL,
    ".ndjson": Format.JSONL,
    ".csv": Format.CSV,
    ".tsv": Format.CSV,
    ".parquet": Format.PARQUET,
}


def format_of(file: str, given: Format | None) -> Format:
    """The given format, else that of the file name. Raises CommandFailed if it is unknown or not installed.

    >>> format_of("users.CSV", None), format_of("-", None)
    (<Format.CSV: 'csv'>, <Format.JSONL: 'jsonl'>)
    """
    suffix = Path(file).suffix.lower()
    form = given or (Format.JSONL if file == STANDARD_STREAM else SUFFIXES.get(suffix))
    if form is None and suffix == PARTIAL_SUFFIX:
        raise CommandFailed(f"{file} is an unfinished export: finish it with `export --resume`", ExitCode.USAGE)
    if form is None and suffix in COMPRESSED_SUFFIXES:
        raise CommandFailed(f"{file} is compressed: use - and a pipe to or from the compressor", ExitCode.USAGE)
    if form is None:
        raise CommandFailed(f"unknown format of {file}: add --format jsonl, csv or parquet", ExitCode.USAGE)
    if form is Format.PARQUET and find_spec("pyarrow") is None:
        raise CommandFailed("Parquet needs the package pyarrow: pip install 'ringhold[parquet]'", ExitCode.USAGE)
    return form
