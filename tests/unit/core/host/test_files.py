"""A file that should be small is refused for its size before it is read whole."""

import tracemalloc

import pytest

from ringhold import Client, Tls
from ringhold.api.client._transport.contexts import read_text
from ringhold.api.limits import MIB
from ringhold.node.base.tls.creation import hosts_in
from ringhold.node.base.tls.credentials import TlsFiles, read_files
from ringhold.node.cli.settings import settings_in_file

READERS = {
    "configuration": settings_in_file,
    "token or contexts": lambda path: read_text(path, 1_000),
    "CA of a client": lambda path: Client("127.0.0.1:1", tls=Tls(ca_file=path)),
    "certificate of a node": lambda path: read_files(TlsFiles(path, path, path)),
    "certificate to renew": hosts_in,
}


@pytest.mark.parametrize("kind", READERS)
def test_a_huge_file_takes_little_memory(kind, tmp_path):
    """The error names the file and the limit."""
    with (path := tmp_path / "huge").open("wb") as file:
        file.truncate(200 * MIB)
    tracemalloc.start()
    try:
        with pytest.raises(Exception, match=r"huge.* more than [\d,]+ (bytes|characters)"):
            READERS[kind](path)
        assert tracemalloc.get_traced_memory()[1] < 50 * MIB
    finally:
        tracemalloc.stop()
