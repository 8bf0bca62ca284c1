"""Certificates of nodes and users, created as `ringhold certs` does."""

from datetime import timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from ringhold.node.base.tls.creation import CertificateAuthority, create_authority, new_certificate
from ringhold.node.base.tls.credentials import TlsFiles, current_time
from ringhold.node.base.tls.node_tls import NodeTls

CLUSTER = "ringhold"


def certificates(folder: Path, *nodes: str, users: tuple[str, ...] = (), cluster: str = CLUSTER) -> Path:
    """Create a CA with certificates for these nodes and users. Returns the folder."""
    create_authority(folder, cluster)
    authority = CertificateAuthority.load(folder)
    for node in nodes:
        authority.create_node(node, [])
    for user in users:
        authority.create_user(user)
    return folder


def shorten_authority(folder: Path, days: float) -> None:
    """Sign the CA's certificate again, so that it ends before those that it has signed, as other tools allow."""
    authority, now = CertificateAuthority.load(folder), current_time()
    old = authority.certificate
    builder = new_certificate(old.subject, old.subject, authority.key, now, now + timedelta(days))
    for each in old.extensions:
        if not isinstance(each.value, x509.SubjectKeyIdentifier):
            builder = builder.add_extension(each.value, each.critical)
    signed = builder.sign(authority.key, hashes.SHA256())
    (folder / "ca.crt").write_bytes(signed.public_bytes(serialization.Encoding.PEM))


def files_of(folder: Path, name: str) -> TlsFiles:
    """The files of a node or user in such a folder."""
    return TlsFiles(folder / f"{name}.crt", folder / f"{name}.key", folder / "ca.crt")


def tls_of(folder: Path, name: str, *, client_auth: bool = True) -> NodeTls:
    """The TLS of a node with a certificate in such a folder."""
    return NodeTls(files=files_of(folder, name), cluster=CLUSTER, client_auth=client_auth)
