"""The file formats of `import` and `export`, and how one is chosen."""

from enum import StrEnum
from importlib.util import find_spec
from pathlib import Path

from ...core.host.installation import install_advice
from .errors import InvalidOptions


class Format(StrEnum):
    """The value of `--format`. JSON and JSON Lines are read alike."""

    JSONL = "jsonl"
    CSV = "csv"
    PARQUET = "parquet"
    JSON = "json"
    XLSX = "xlsx"


class Quotes(StrEnum):
    """The value of `--quotes`: how a quoted cell of a CSV file has a quote, or that no cell is quoted."""

    DOUBLE = "double"
    BACKSLASH = "backslash"
    NONE = "none"


class ExtendedJson(StrEnum):
    """The value of `--extended-json`: whether MongoDB's objects, such as `{"$date": …}`, become plain JSON or stay."""

    CONVERT = "convert"
    KEEP = "keep"


EXPORT_FORMATS = (Format.JSONL, Format.CSV, Format.PARQUET)
EXTRAS = {Format.PARQUET: ("Parquet", "pyarrow"), Format.XLSX: ("A workbook", "openpyxl")}

STANDARD_STREAM = "-"
PARTIAL_SUFFIX = ".partial"
"""Added to the name of an export until it is finished."""

COMPRESSED_SUFFIXES = (".gz", ".bz2", ".xz", ".zst", ".zip")
OTHER_WORKBOOK_SUFFIXES = (".xls", ".xlsb", ".ods", ".numbers")
SUFFIXES = {
    ".jsonl": Format.JSONL,
    ".ndjson": Format.JSONL,
    ".json": Format.JSON,
    ".csv": Format.CSV,
    ".tsv": Format.CSV,
    ".parquet": Format.PARQUET,
    ".xlsx": Format.XLSX,
    ".xlsm": Format.XLSX,
}

OLD_OFFICE_MARK = b"\xd0\xcf\x11\xe0"
BINARY_MARKS = {
    (b"PK\x03\x04",): "a workbook or a ZIP archive: add --format xlsx, or unpack it",
    (b"PAR1\x15",): "Parquet: add --format parquet",
    (OLD_OFFICE_MARK,): "a workbook in the old format .xls: save it as .xlsx or CSV",
    (b"\x1f\x8b\x08", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ\0", b"BZh91AY&SY"): "compressed: use - and a pipe",
}
"""How files begin that are given as text by mistake."""


def format_of(file: str, given: Format | None, known: tuple[Format, ...] = tuple(Format)) -> Format:
    """The given format, else that of the file name. Raises InvalidOptions if it is not `known` or not installed.

    >>> format_of("users.CSV", None), format_of("-", None)
    (<Format.CSV: 'csv'>, <Format.JSONL: 'jsonl'>)
    """
    if given and given not in tuple(Format):
        raise InvalidOptions(f"unknown format {given!r}: known are {', '.join(known)}")
    suffix = Path(file).suffix.lower()
    form = Format(given) if given else Format.JSONL if file == STANDARD_STREAM else SUFFIXES.get(suffix)
    if form is None and suffix == PARTIAL_SUFFIX:
        raise InvalidOptions(f"{file} is an unfinished export: finish it with `export --resume`")
    if form is None and suffix in COMPRESSED_SUFFIXES:
        raise InvalidOptions(f"{file} is compressed: use - and a pipe to or from the compressor")
    if form is None and suffix in OTHER_WORKBOOK_SUFFIXES and Format.XLSX in known:
        raise InvalidOptions(f"{suffix} can't be read: save the sheet as .xlsx or CSV")
    if form is None or form not in known:
        problem = f"unknown format of {file}" if form is None else f"{form} can only be imported"
        raise InvalidOptions(f"{problem}: add --format {', '.join(known[:-1])} or {known[-1]}")
    if form in EXTRAS and find_spec(EXTRAS[form][1]) is None:
        name, package = EXTRAS[form]
        raise InvalidOptions(f"{name} needs the package {package}: {install_advice(form)}")
    return form
