"""Reads a small file, however an editor has saved it. The size is limited: a wrong path may name an endless file."""

import errno
import json
import os
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE

from ...limits import MIB

PEM_BYTES_MAX = 16 * MIB
"""The limit for files of certificates and keys. The CAs of a system take about 200 KiB."""

UTF_16_MARKS = (BOM_UTF16_LE, BOM_UTF16_BE)
"""How a file begins that Windows PowerShell has written with `>`."""


def read_at_most(path: str | os.PathLike[str], bytes_max: int) -> bytes:
    """Reads a whole file. Raises OSError, also if it has more than `bytes_max`."""
    with open(path, "rb") as file:
        content = file.read(bytes_max + 1)
    if len(content) > bytes_max:
        raise OSError(errno.EFBIG, f"it has more than {bytes_max} bytes", os.fspath(path))
    return content


def read_plain_utf8(path: str | os.PathLike[str], bytes_max: int) -> bytes:
    """The text of a file that a person may have edited: see `plain_utf8`. Raises OSError."""
    return plain_utf8(read_at_most(path, bytes_max))


def plain_utf8(content: bytes) -> bytes:
    r"""The text in UTF-8, without byte order marks and with line feeds. Raises OSError if it is damaged UTF-16.

    Bytes that are not UTF-8 stay as they are. A later line has a mark if files were concatenated.

    >>> plain_utf8(b"\xef\xbb\xbfa\r\nb"), plain_utf8("a\r\nb".encode("utf-16"))
    (b'a\nb', b'a\nb')
    """
    encoding = json.detect_encoding(content)
    if not encoding.startswith("utf-8"):
        try:
            content = content.decode(encoding).encode()
        except UnicodeError as error:
            raise OSError(errno.EILSEQ, f"it begins like {encoding.upper()}, but is not; save it as UTF-8") from error
    line_end = b"\r\n" if b"\n" in content else b"\r"
    return content.replace(line_end, b"\n").removeprefix(BOM_UTF8).replace(b"\n" + BOM_UTF8, b"\n")


def read_pem(path: str | os.PathLike[str]) -> bytes:
    """Reads certificates or a key, and strips byte order marks, which gRPC does not skip. Raises OSError."""
    content = read_at_most(path, PEM_BYTES_MAX)
    if content.startswith(UTF_16_MARKS):  # not converted, because Python's TLS reads the file itself
        raise OSError(errno.EILSEQ, "it is in UTF-16; save it as UTF-8", os.fspath(path))
    return content.replace(BOM_UTF8, b"")
