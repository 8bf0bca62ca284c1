"""The certificate of this node with its key, and the CA that signs the certificates of the cluster, as read from files.

`load_credentials` accepts only files with which connections work in both directions. It tries that in memory.
"""

import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ringhold.core.host.files import read_pem

from .errors import CertificateError
from .subject import Subject, cluster_server_name, node_server_name

HANDSHAKE_STEPS = 4
"""More than a handshake needs, if both sides take turns."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files. The certificate is followed by those of intermediate CAs, if there are any."""

    certificate: Path
    key: Path
    authority: Path


@dataclass(frozen=True, slots=True)
class Credentials:
    """What the files of a node contain. The times are in seconds since 1970; see chain.py for that of the CA."""

    certificate: bytes
    key: bytes = field(repr=False)
    authority: bytes
    subject: Subject
    expires_at: float
    authority_expires_at: float | None
    server_context: ssl.SSLContext
    client_context: ssl.SSLContext
    grpc_context: ssl.SSLContext

    @property
    def files(self) -> tuple[bytes, bytes, bytes]:
        """The contents of the files, as `read_files` returns them."""
        return self.certificate, self.key, self.authority


def current_time() -> datetime:
    """The wall clock, because certificates are valid from one date to another."""
    return datetime.now(UTC)


def load_credentials(files: TlsFiles, cluster: str, *, client_auth: bool) -> Credentials:
    """Load a node's credentials. With `client_auth`, servers ask for client certificates. Raises CertificateError."""
    from .chain import authority_expiry  # nodes without TLS save the memory of `cryptography`

    contents = read_files(files)
    server, client = make_contexts(files)
    server.verify_mode = ssl.CERT_OPTIONAL if client_auth else ssl.CERT_NONE
    grpc_server, _ = make_contexts(files)  # a separate one, or browsers would choose HTTP/2 on the HTTP port
    grpc_server.verify_mode = ssl.CERT_REQUIRED if client_auth else ssl.CERT_NONE
    grpc_server.set_alpn_protocols(["h2"])
    certificate = try_handshake(server, client, files, cluster)
    names = certificate.get("subjectAltName", ())
    subject = Subject.find(value for kind, value in names if kind == "URI")
    if subject is None or subject.kind != "node" or subject.cluster != cluster:
        raise CertificateError(
            f"{files.certificate} is not the certificate of a node of the cluster {cluster}: it needs the alternative "
            f"name URI:{Subject(cluster, 'node', 'NAME').uri}"
        )
    if ("DNS", node_server_name(cluster, subject.name)) not in names:
        raise CertificateError(
            f"{files.certificate} needs the alternative name DNS:{node_server_name(cluster, subject.name)}"
        )
    if read_files(files) != contents:
        raise CertificateError(f"{files.certificate} or its key was replaced while it was read")
    expires_at = ssl.cert_time_to_seconds(certificate["notAfter"])
    authority_expires_at = authority_expiry(certificate_file=contents[0], authority_file=contents[2])
    return Credentials(*contents, subject, expires_at, authority_expires_at, server, client, grpc_server)


def read_files(files: TlsFiles) -> tuple[bytes, bytes, bytes]:
    """The contents of the certificate, the key and the CA. Raises CertificateError."""
    try:
        return read_pem(files.certificate), read_pem(files.key), read_pem(files.authority)
    except OSError as error:
        raise CertificateError(f"{error.filename} can't be read: {error.strerror}") from error


def make_contexts(files: TlsFiles) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """The settings of connections that this node accepts, and of those that it opens. Raises CertificateError."""
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in contexts:
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            context.load_cert_chain(files.certificate, files.key, password="")  # never ask for one on a terminal
        except (ssl.SSLError, ValueError) as error:
            if getattr(error, "reason", "") == "KEY_VALUES_MISMATCH":
                raise CertificateError(f"{files.key} is not the key of {files.certificate}") from error
            raise CertificateError(
                f"{files.certificate} or {files.key} is not a PEM file, or the key is encrypted"
            ) from error
        except OSError as error:  # it was removed after `read_files`
            raise CertificateError(f"{files.certificate} or {files.key} can't be read: {error.strerror}") from error
        try:
            context.load_verify_locations(files.authority)
        except ssl.SSLError as error:
            raise CertificateError(f"{files.authority} contains no certificate in PEM format") from error
        except OSError as error:
            raise CertificateError(f"{files.authority} can't be read: {error.strerror}") from error
    return contexts


def try_handshake(server: ssl.SSLContext, client: ssl.SSLContext, files: TlsFiles, cluster: str) -> Mapping[str, Any]:
    """Connect to itself in memory, and return the certificate's fields. Raises CertificateError if it is rejected."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    accepting = server.wrap_bio(to_server, to_client, server_side=True)
    opening = client.wrap_bio(to_client, to_server, server_hostname=cluster_server_name(cluster))
    try:
        shake_hands(accepting, opening)
        return opening.getpeercert() or {}
    except ssl.SSLCertVerificationError as error:
        raise CertificateError(describe_rejection(error, files, cluster)) from error
    except ssl.SSLError as error:
        raise CertificateError(f"{files.certificate} can't be used: {error.reason}") from error
    except UnicodeDecodeError as error:
        raise CertificateError(f"{files.certificate} has a name that is not valid text") from error


def is_valid_for(credentials: Credentials, host: str) -> bool:
    """Whether clients that connect to this host accept the certificate."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        shake_hands(
            credentials.server_context.wrap_bio(to_server, to_client, server_side=True),
            credentials.client_context.wrap_bio(to_client, to_server, server_hostname=host),
        )
    except ssl.SSLCertVerificationError:
        return False
    return True


def shake_hands(accepting: ssl.SSLObject, opening: ssl.SSLObject) -> None:
    """Run the handshake of two connected sides. Raises SSLError."""
    for _ in range(HANDSHAKE_STEPS):
        for side in (opening, accepting):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()


def describe_rejection(error: ssl.SSLCertVerificationError, files: TlsFiles, cluster: str) -> str:
    match error.verify_code:
        case 9:  # X509_V_ERR_CERT_NOT_YET_VALID
            return f"{files.certificate} is not valid yet: check the clock of this machine"
        case 10:  # X509_V_ERR_CERT_HAS_EXPIRED
            return (
                f"{files.certificate} or its CA has expired; `ringhold certs create-node NAME --replace` renews the "
                "certificate, and docs/operate/security.md says how to replace the CA"
            )
        case 7 | 18 | 19 | 20 | 21:  # the signature is wrong, or the issuer is unknown
            return f"the CA in {files.authority} has not signed {files.certificate}"
        case 26:  # X509_V_ERR_INVALID_PURPOSE
            return (
                f"{files.certificate} is not the certificate of a node: `ringhold certs create-node NAME` creates one"
            )
        case 62:  # X509_V_ERR_HOSTNAME_MISMATCH
            return (
                f"{files.certificate} is not the certificate of a node of the cluster {cluster}: it needs the "
                f"alternative name DNS:{cluster_server_name(cluster)}"
            )
        case _:
            return f"{files.certificate} is not accepted: {error.verify_message}"


def uris_in(certificate: Mapping[str, Any] | None) -> Sequence[str]:
    """The URIs in the certificate of the other side, as Python's ssl module describes it. Empty if it has none."""
    return [value for kind, value in (certificate or {}).get("subjectAltName", ()) if kind == "URI"]
