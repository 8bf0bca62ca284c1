"""Reads a small file whole. A wrong path may name a huge or endless one, so the size is checked while reading."""

import errno
import os

from .limits import MIB

PEM_BYTES_MAX = 16 * MIB
"""Certificates and keys. The CAs of a system take about 200 KiB."""


def read_at_most(path: str | os.PathLike[str], bytes_max: int) -> bytes:
    """Raises OSError, also if the file is larger."""
    with open(path, "rb") as file:
        content = file.read(bytes_max + 1)
    if len(content) > bytes_max:
        raise OSError(errno.EFBIG, f"it has more than {bytes_max} bytes", os.fspath(path))
    return content
