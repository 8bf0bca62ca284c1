"""TLS certificates for test servers, created by `openssl`."""

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

CONFIGURATION = """
[req]
distinguished_name = name
x509_extensions = authority
prompt = no
[name]
CN = authority of a test
[authority]
basicConstraints = critical, CA:true
keyUsage = critical, keyCertSign
authorityKeyIdentifier = none
subjectKeyIdentifier = none
[server]
basicConstraints = critical, CA:false
subjectAltName = IP:127.0.0.1
authorityKeyIdentifier = none
subjectKeyIdentifier = none
"""
"""Without key identifiers, like the authorities of older clusters. Python rejects these by default."""


def has_openssl() -> bool:
    return shutil.which("openssl") is not None


@dataclass(frozen=True)
class Certificates:
    """An authority and a certificate of it for a server on 127.0.0.1, as PEM files."""

    authority: Path
    server: Path
    server_key: Path


def make_certificates(folder: Path) -> Certificates:
    """Create certificates that are valid for a day, in a new folder."""
    folder.mkdir()
    (folder / "configuration").write_text(CONFIGURATION)
    key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1 -config configuration"
    openssl(folder, f"req -x509 {key} -keyout ca.key -out ca.crt")
    openssl(folder, f"req -new {key} -keyout server.key -out server.csr -subj /CN=server")
    signed = "-CA ca.crt -CAkey ca.key -CAcreateserial -days 1 -extfile configuration -extensions server"
    openssl(folder, f"x509 -req -in server.csr {signed} -out server.crt")
    return Certificates(folder / "ca.crt", folder / "server.crt", folder / "server.key")


def openssl(folder: Path, arguments: str) -> None:
    done = subprocess.run(["openssl", *arguments.split()], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
