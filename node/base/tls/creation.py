"""Creates the certificates of a cluster: that of its certificate authority (CA), and those that the CA signs.

All keys that it creates are on the curve P-256, which every TLS library supports, and whose handshakes cost little.
The files are PEM.
"""

import ipaddress
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Self

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ringhold.core.host.durability import make_directory, write_durably
from ringhold.core.host.files import read_pem
from ringhold.core.text.addresses import is_host

from .credentials import current_time
from .errors import CertificateError
from .subject import AUTHORITY_URI, Subject, authority_uri, cluster_server_name, node_server_name

AUTHORITY_DAYS = 3_650
CERTIFICATE_DAYS = 365
CLOCK_SKEW = timedelta(hours=1)
"""A certificate is valid from this time before its creation, because the clocks of machines differ."""

LABEL_LENGTH_MAX = 63
"""The longest part of a DNS name between two dots."""

LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")

Key = ec.EllipticCurvePrivateKey


@dataclass(frozen=True, slots=True)
class CertificateFiles:
    """A certificate with its key, as PEM files."""

    certificate: Path
    key: Path

    @classmethod
    def of(cls, directory: Path, name: str) -> Self:
        return cls(directory / f"{name}.crt", directory / f"{name}.key")


@dataclass(frozen=True, slots=True)
class CreatedCertificate:
    files: CertificateFiles
    expires_at: datetime


def create_authority(directory: Path, cluster: str, days: int = AUTHORITY_DAYS) -> CreatedCertificate:
    """Create the CA of a cluster in `directory`, as ca.crt and ca.key. Raises CertificateError."""
    check_labels(cluster)
    files, key, now = CertificateFiles.of(directory, "ca"), ec.generate_private_key(ec.SECP256R1()), current_time()
    check_absent(files, "another CA needs another directory")
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"Ringhold CA {secrets.token_hex(4)}")])
    builder = (
        new_certificate(name, name, key, now, now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(key_usage(signs_certificates=True), critical=True)
        .add_extension(
            x509.SubjectAlternativeName([x509.UniformResourceIdentifier(authority_uri(cluster))]), critical=False
        )
    )
    return write_certificate(files, builder.sign(key, hashes.SHA256()), key)


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    """The CA of a cluster, with its key. `directory` gets the certificates that it signs."""

    directory: Path
    cluster: str
    certificate: x509.Certificate
    key: Key | rsa.RSAPrivateKey

    @classmethod
    def load(cls, directory: Path, cluster: str | None = None) -> Self:
        """The CA in `directory`. `cluster` is needed unless `create_authority` has created it.

        Raises CertificateError.
        """
        files = CertificateFiles.of(directory, "ca")
        try:
            certificate = x509.load_pem_x509_certificate(read_pem(files.certificate))
            key = serialization.load_pem_private_key(read_pem(files.key), password=None)
        except FileNotFoundError as error:
            raise CertificateError(
                f"{error.filename} does not exist: run `ringhold certs create-ca`, or set --dir to the CA's directory"
            ) from error
        except OSError as error:
            raise CertificateError(f"{error.filename} can't be read: {error.strerror}") from error
        except (ValueError, TypeError) as error:
            raise CertificateError(f"{files.certificate} or {files.key} is not an unencrypted PEM file") from error
        named = next((found[1] for found in map(AUTHORITY_URI.fullmatch, uris_of(certificate)) if found), None)
        cluster = cluster or named
        if cluster is None:
            raise CertificateError(f"{files.certificate} was not created by `ringhold certs create-ca`: set --cluster")
        if named not in (None, cluster):
            raise CertificateError(f"{files.certificate} is the CA of the cluster {named}, not of {cluster}")
        check_labels(cluster)
        constraints = extension_of(certificate, x509.BasicConstraints)
        if not (constraints and constraints.ca and isinstance(key, Key | rsa.RSAPrivateKey)):
            raise CertificateError(f"{files.certificate} is not the certificate of a CA with an RSA or ECDSA key")
        if key.public_key() != certificate.public_key():
            raise CertificateError(f"{files.key} is not the key of {files.certificate}")
        return cls(directory, cluster, certificate, key)

    def create_node(
        self, name: str, hosts: Sequence[str], days: int = CERTIFICATE_DAYS, *, replace: bool = False
    ) -> CreatedCertificate:
        """Create the certificate of a node, with which it accepts and opens connections.

        Clients reach the node by one of the `hosts`: DNS names or IP addresses. The name of the node and the names of
        the loopback interface are always included. A replacement without hosts keeps those of the old certificate.
        Raises CertificateError.
        """
        check_labels(name)
        names = [cluster_server_name(self.cluster), node_server_name(self.cluster, name), *LOCAL_HOSTS]
        if is_host(name, in_brackets=False):
            names.append(name)
        kept = hosts_in(CertificateFiles.of(self.directory, name).certificate) if replace and not hosts else []
        alternatives = list(dict.fromkeys([*map(general_name, (*names, *hosts)), *kept]))
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        return self._create(Subject(self.cluster, "node", name), alternatives, usages, days, replace=replace)

    def create_user(self, name: str, days: int = CERTIFICATE_DAYS, *, replace: bool = False) -> CreatedCertificate:
        """Create the certificate of a user, with which clients open connections. Raises CertificateError."""
        return self._create(
            Subject(self.cluster, "user", name), [], [ExtendedKeyUsageOID.CLIENT_AUTH], days, replace=replace
        )

    def _create(
        self,
        subject: Subject,
        alternatives: Sequence[x509.GeneralName],
        usages: Sequence[x509.ObjectIdentifier],
        days: int,
        *,
        replace: bool,
    ) -> CreatedCertificate:
        files = CertificateFiles.of(self.directory, subject.name)
        if subject.name == "ca":
            raise CertificateError(f"{files.certificate} is the certificate of the CA: choose another name")
        if not replace:
            check_absent(files, "to replace it, add --replace")
        now, key = current_time(), ec.generate_private_key(ec.SECP256R1())
        authority_end = self.certificate.not_valid_after_utc
        if authority_end <= now:
            raise CertificateError(
                f"the CA in {self.directory} has expired on {authority_end:%Y-%m-%d}: create a new one"
            )
        names = [x509.UniformResourceIdentifier(subject.uri), *alternatives]
        key_id = extension_of(self.certificate, x509.SubjectKeyIdentifier)  # tools derive it in different ways
        authority_key = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(
            key_id or x509.SubjectKeyIdentifier.from_public_key(self.key.public_key())
        )
        owner = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject.name[:64])])  # X.509 allows 64 characters
        end = min(now + timedelta(days=days), authority_end)
        builder = (
            new_certificate(owner, self.certificate.subject, key, now, end)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(authority_key, critical=False)
        )
        return write_certificate(files, builder.sign(self.key, hashes.SHA256()), key)


def new_certificate(
    owner: x509.Name, issuer: x509.Name, key: Key, now: datetime, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(owner)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def extension_of[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension]
) -> Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def uris_of(certificate: x509.Certificate) -> Sequence[str]:
    names = extension_of(certificate, x509.SubjectAlternativeName)
    return names.get_values_for_type(x509.UniformResourceIdentifier) if names else []


def hosts_in(path: Path) -> Sequence[x509.GeneralName]:
    """The DNS names and IP addresses in a certificate. Empty if the file does not exist. Raises CertificateError."""
    try:
        certificate = x509.load_pem_x509_certificate(read_pem(path))
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except FileNotFoundError:
        return []
    except (OSError, ValueError, x509.ExtensionNotFound) as error:
        raise CertificateError(f"{path} is not the certificate of a node: {error}") from error
    return [name for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]


def general_name(host: str) -> x509.GeneralName:
    """An alternative name for a DNS name, which may start with `*.`, or an IP address. Raises CertificateError."""
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        if not is_host(host.removeprefix("*."), in_brackets=False):
            raise CertificateError(f"{host!r} is not a DNS name or an IP address (without a port)") from None
        return x509.DNSName(host.removesuffix("."))


def check_labels(name: str) -> None:
    """Check that a name can be part of a DNS name, whose labels are limited. Raises CertificateError."""
    if not all(1 <= len(label) <= LABEL_LENGTH_MAX for label in name.split(".")):
        raise CertificateError(f"{name!r} can't be part of a DNS name: 1 to {LABEL_LENGTH_MAX} characters between dots")


def check_absent(files: CertificateFiles, advice: str) -> None:
    for path in (files.certificate, files.key):
        if path.exists():
            raise CertificateError(f"{path} exists: {advice}")


def write_certificate(files: CertificateFiles, certificate: x509.Certificate, key: Key) -> CreatedCertificate:
    """Write both files, each at once. Only this user can read the key. Raises CertificateError."""
    encoded = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    try:
        make_directory(files.key.parent)
        write_durably(files.key, encoded)
        write_durably(files.certificate, certificate.public_bytes(serialization.Encoding.PEM))
        files.certificate.chmod(0o644)
    except OSError as error:
        raise CertificateError(f"can't write {files.key.parent}: {error.strerror}") from error
    return CreatedCertificate(files, certificate.not_valid_after_utc)
