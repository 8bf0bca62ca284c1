"""Files with which no connection would work are refused, with a sentence that says what is wrong."""

import shutil
import subprocess
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import TypeAlias

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from support.node_certificates import certificates, files_of
from support.nodes import run_ringhold
from support.ports import free_ports

from ringhold.node.base.tls import credentials
from ringhold.node.base.tls.creation import CertificateAuthority, create_authority, new_certificate
from ringhold.node.base.tls.credentials import TlsFiles, current_time, load_credentials
from ringhold.node.base.tls.errors import CertificateError

BreakFiles: TypeAlias = Callable[[Path], object]


def copy(source: str, target: str) -> BreakFiles:
    return lambda folder: shutil.copyfile(folder / source, folder / target)


def write(name: str, text: str) -> BreakFiles:
    return lambda folder: (folder / name).write_text(text)


def expire(folder: Path) -> None:
    CertificateAuthority.load(folder).create_node("n-1", [], days=0, replace=True)


def use_other_authority(folder: Path) -> None:
    created = create_authority(folder / "other", "ringhold")
    shutil.copyfile(created.files.certificate, folder / "ca.crt")


def encrypt_key(folder: Path) -> None:
    key = serialization.load_pem_private_key((folder / "n-1.key").read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"password")
    encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    (folder / "n-1.key").write_bytes(key.private_bytes(encoding, form, encryption))


def sign_with(*extensions: x509.ExtensionType) -> BreakFiles:
    """OpenSSL accepts the common name as the host if there is no alternative DNS name."""

    def sign(folder: Path) -> None:
        authority, now = CertificateAuthority.load(folder), current_time()
        key = serialization.load_pem_private_key((folder / "n-1.key").read_bytes(), None)
        owner = x509.Name.from_rfc4514_string("CN=ringhold.ringhold.internal")
        builder = new_certificate(owner, authority.certificate.subject, key, now, now + timedelta(1))
        for each in extensions:
            builder = builder.add_extension(each, critical=False)
        signed = builder.sign(authority.key, hashes.SHA256())
        (folder / "n-1.crt").write_bytes(signed.public_bytes(serialization.Encoding.PEM))

    return sign


LATIN_1_URI = x509.UnrecognizedExtension(x509.SubjectAlternativeName.oid, b"\x30\x03\x86\x01\xe9")


@pytest.mark.parametrize(
    ("break_files", "problem"),
    [
        (lambda folder: (folder / "n-1.key").unlink(), r"n-1\.key can't be read: No such file or directory"),
        (copy("n-2.key", "n-1.key"), r"n-1\.key is not the key of .*n-1\.crt"),
        (write("n-1.crt", "no certificate"), r"n-1\.crt or .*n-1\.key is not a PEM file"),
        (encrypt_key, "or the key is encrypted"),
        (write("ca.crt", "no certificate"), r"ca\.crt contains no certificate in PEM format"),
        (use_other_authority, r"the CA in .*ca\.crt has not signed .*n-1\.crt"),
        (expire, r"n-1\.crt or its CA has expired; `ringhold certs create-node NAME --replace` renews"),
        (sign_with(), "it needs the alternative name URI:ringhold://ringhold/node/NAME"),
        (sign_with(LATIN_1_URI), r"n-1\.crt has a name that is not valid text"),
    ],
)
def test_unusable_files_are_refused(tmp_path: Path, break_files: BreakFiles, problem: str) -> None:
    """The message names the file and the reason. Nothing asks for a password."""
    folder = certificates(tmp_path / "certs", "n-1", "n-2")
    assert load_credentials(files_of(folder, "n-1"), "ringhold", client_auth=True).subject.name == "n-1"
    break_files(folder)
    with pytest.raises(CertificateError, match=problem):
        load_credentials(files_of(folder, "n-1"), "ringhold", client_auth=True)


@pytest.mark.parametrize("name", ["n-1.crt", "n-1.key", "ca.crt"])
def test_a_file_is_removed_while_it_is_loaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Some tools replace a file that way. Any other exception would stop a running node."""
    folder, make_contexts = certificates(tmp_path / "certs", "n-1"), credentials.make_contexts

    def remove_first(files: TlsFiles) -> object:
        (folder / name).unlink()
        return make_contexts(files)

    monkeypatch.setattr(credentials, "make_contexts", remove_first)
    with pytest.raises(CertificateError, match=f"{name}.* can't be read: No such file"):
        load_credentials(files_of(folder, "n-1"), "ringhold", client_auth=True)


def test_only_nodes_of_the_cluster_serve(tmp_path: Path) -> None:
    """A node can't use the certificate of a user, or that of a node of another cluster."""
    folder = certificates(tmp_path / "certs", "n-1", users=("alice",))
    for name, cluster, problem in (
        ("alice", "ringhold", r"alice\.crt is not the certificate of a node: `ringhold certs create-node"),
        ("n-1", "shop", r"n-1\.crt is not the certificate of a node of the cluster shop"),
    ):
        with pytest.raises(CertificateError, match=problem):
            load_credentials(files_of(folder, name), cluster, client_auth=True)


def test_keys_are_in_no_text(tmp_path: Path) -> None:
    """The key is not in the text of an object, which may get into a log."""
    folder = certificates(tmp_path / "certs", "n-1")
    loaded = load_credentials(files_of(folder, "n-1"), "ringhold", client_auth=False)
    assert b"PRIVATE KEY" in loaded.key
    assert "PRIVATE KEY" not in repr(loaded)


@pytest.mark.long
def test_a_node_with_unusable_files_does_not_start(tmp_path: Path) -> None:
    """`serve` ends with one line, before it creates a node. So does a certificate for another name."""
    folder = certificates(tmp_path / "certs", "n-1", "n-2")

    def serve(files: TlsFiles, *more: str) -> "subprocess.CompletedProcess[str]":
        flags = ["--tls-cert-file", files.certificate, "--tls-key-file", files.key, "--tls-ca-file", files.authority]
        return run_ringhold("serve", "--data-dir", str(tmp_path / "data"), *map(str, flags), *more)

    mixed = serve(TlsFiles(folder / "n-1.crt", folder / "n-2.key", folder / "ca.crt"))
    assert (mixed.returncode, mixed.stderr.count("\n")) == (1, 1)
    assert "is not the key of" in mixed.stderr
    grpc, http = [f"127.0.0.1:{port}" for port in free_ports(2)]
    other = serve(files_of(folder, "n-1"), "--name", "n-2", "--grpc", grpc, "--http", http)
    assert (other.returncode, other.stderr.count("\n")) == (1, 1)
    assert "n-1.crt is for the node n-1, but this node is n-2" in other.stderr
