"""Reads small files. The size is limited: a wrong path may name an endless file."""

import errno
import os
from codecs import BOM_UTF8

from ...api.limits import MIB

PEM_BYTES_MAX = 16 * MIB
"""The limit for files of certificates and keys. The CAs of a system take about 200 KiB."""


def read_at_most(path: str | os.PathLike[str], bytes_max: int) -> bytes:
    """Reads a whole file. Raises OSError, also if it has more than `bytes_max`."""
    with open(path, "rb") as file:
        content = file.read(bytes_max + 1)
    if len(content) > bytes_max:
        raise OSError(errno.EFBIG, f"it has more than {bytes_max} bytes", os.fspath(path))
    return content


def read_utf8(path: str | os.PathLike[str], bytes_max: int) -> str:
    """The text of a file that a person may have edited: see `utf8_text`. Raises OSError."""
    return utf8_text(read_at_most(path, bytes_max), os.fspath(path))


def utf8_text(content: bytes, filename: str | None = None) -> str:
    r"""The text without the byte order mark and the carriage returns of Windows. Raises OSError unless it is UTF-8.

    >>> utf8_text(b"\xef\xbb\xbfa\r\nb")
    'a\nb'
    """
    try:
        return content.decode("utf-8-sig").replace("\r\n", "\n")
    except UnicodeDecodeError as error:
        raise OSError(errno.EILSEQ, "it is not UTF-8; save it as UTF-8", filename) from error


def read_pem(path: str | os.PathLike[str]) -> bytes:
    """Reads certificates or a key. The comments between the blocks may have any encoding. Raises OSError."""
    content = read_at_most(path, PEM_BYTES_MAX)
    if b"-----BEGIN" not in content and not content.isascii():
        raise OSError(errno.EILSEQ, "it is not PEM in UTF-8; convert it from DER, or save it as UTF-8", os.fspath(path))
    return content.replace(BOM_UTF8, b"")  # a bundle has the mark of each of its files, which gRPC does not skip
