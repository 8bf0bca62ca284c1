"""Certificates that `ringhold certs` creates."""

import ssl
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.verification import PolicyBuilder, Store

from ringhold.node.base.tls.creation import (
    CertificateAuthority,
    CertificateFiles,
    CreatedCertificate,
    create_authority,
    key_usage,
    uris_of,
    write_certificate,
)
from ringhold.node.base.tls.credentials import current_time
from ringhold.node.base.tls.errors import CertificateError
from ringhold.node.base.tls.subject import Subject


def load(created: CreatedCertificate) -> x509.Certificate:
    return x509.load_pem_x509_certificate(created.files.certificate.read_bytes())


def verified_names(authority: CreatedCertificate, client: CreatedCertificate) -> list[str]:
    """The URIs in a client's certificate, as verified by the rules of RFC 5280."""
    verifier = PolicyBuilder().store(Store([load(authority)])).build_client_verifier()
    subjects = verifier.verify(load(client), []).subjects or []
    return [name.value for name in subjects if isinstance(name, x509.UniformResourceIdentifier)]


def test_certificates_are_verified(tmp_path: Path) -> None:
    """The CA has signed the certificates of nodes and users, and each names its owner."""
    created = create_authority(tmp_path, "shop")
    authority = CertificateAuthority.load(tmp_path)
    node, user = authority.create_node("n-1", []), authority.create_user("alice")
    assert verified_names(created, node) == ["ringhold://shop/node/n-1"]
    assert Subject.find(verified_names(created, user)) == Subject("shop", "user", "alice")
    assert Subject.find(uris_of(load(created))) is None


@pytest.mark.parametrize(
    "host",
    ["localhost", "127.0.0.1", "::1", "n-1", "10.0.0.1", "db.example.com", "n-1.shop.ringhold.internal"],
)
def test_a_node_is_reached_by_its_hosts(tmp_path: Path, host: str) -> None:
    """A client accepts the certificate of a node for each of its hosts, and for no others."""
    created = create_authority(tmp_path, "shop")
    node = CertificateAuthority.load(tmp_path).create_node("n-1", ["10.0.0.1", "db.example.com"])
    assert handshake_error(created, node, host) == ""
    assert "mismatch" in handshake_error(created, node, "n-2.shop.ringhold.internal")


def handshake_error(authority: CreatedCertificate, server: CreatedCertificate, host: str) -> str:
    """Connect a client to a server in memory. Returns why the client rejects the certificate."""
    server_context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server_context.load_cert_chain(server.files.certificate, server.files.key)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    accepting = server_context.wrap_bio(to_server, to_client, server_side=True)
    connecting = ssl.create_default_context(cafile=authority.files.certificate).wrap_bio(
        to_client, to_server, server_hostname=host
    )
    for side in (connecting, accepting, connecting):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLCertVerificationError as error:
            return error.verify_message
    return ""


def test_only_the_owner_can_read_keys(tmp_path: Path) -> None:
    """The files of keys, and a new folder, are closed to other users. Certificates are public."""
    folder = tmp_path / "certs"
    created = create_authority(folder, "shop")
    node = CertificateAuthority.load(folder).create_node("n-1", [])
    modes = [
        path.stat().st_mode & 0o777 for path in (folder, created.files.key, node.files.key, node.files.certificate)
    ]
    assert modes == [0o700, 0o600, 0o600, 0o644]


def test_nothing_is_overwritten_silently(tmp_path: Path) -> None:
    """Existing files are only replaced on request, and the CA never."""
    create_authority(tmp_path, "shop")
    authority = CertificateAuthority.load(tmp_path)
    authority.create_user("alice")
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(CertificateError, match=r"ca\.crt exists"):
        create_authority(tmp_path, "shop")
    with pytest.raises(CertificateError, match=r"alice\.crt exists: to replace it, add --replace"):
        authority.create_user("alice")
    with pytest.raises(CertificateError, match="certificate of the CA"):
        authority.create_user("ca", replace=True)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_a_replacement_keeps_the_hosts(tmp_path: Path) -> None:
    """A node's certificate that is replaced has a new key and, if none are given, the old hosts."""
    create_authority(tmp_path, "shop")
    authority = CertificateAuthority.load(tmp_path)
    old = load(authority.create_node("n-1", ["db.example.com"]))
    same_hosts = load(authority.create_node("n-1", [], replace=True))
    other_hosts = load(authority.create_node("n-1", ["10.0.0.1"], replace=True))
    assert same_hosts.public_key() != old.public_key()
    assert hosts(same_hosts) == hosts(old)
    assert hosts(other_hosts) ^ hosts(old) == {"10.0.0.1", "db.example.com"}


def hosts(certificate: x509.Certificate) -> set[str]:
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return {str(name.value) for name in names}


def test_no_certificate_outlives_its_authority(tmp_path: Path) -> None:
    """A certificate expires with the CA at the latest. It is valid now, also on a machine whose clock is slow."""
    created = create_authority(tmp_path, "shop", days=2)
    user = load(CertificateAuthority.load(tmp_path).create_user("alice", days=10))
    assert user.not_valid_after_utc == created.expires_at
    assert user.not_valid_before_utc < current_time() - timedelta(minutes=59)


@pytest.mark.parametrize(
    ("name", "host", "problem"),
    [
        ("a" * 64, "localhost", "1 to 63 characters"),
        ("a..b", "localhost", "can't be part of a DNS name"),
        ("n-1", "10.0.0.1:50051", "is not a DNS name or an IP address"),
        ("n-1", "10.0.0.256", "is not a DNS name or an IP address"),
    ],
)
def test_unusable_names_are_refused(tmp_path: Path, name: str, host: str, problem: str) -> None:
    """Names that no certificate can have are refused, before a file is written."""
    create_authority(tmp_path, "shop")
    with pytest.raises(CertificateError, match=problem):
        CertificateAuthority.load(tmp_path).create_node(name, [host])
    assert len(list(tmp_path.iterdir())) == 2


def test_other_authorities_are_refused(tmp_path: Path) -> None:
    """A folder without a CA, with a foreign one, or with the key of another one is refused with the reason."""
    with pytest.raises(CertificateError, match=r"ca\.crt does not exist: run `ringhold certs create-ca`"):
        CertificateAuthority.load(tmp_path)
    created, other = create_authority(tmp_path, "shop"), create_authority(tmp_path / "other", "shop")
    user = CertificateAuthority.load(tmp_path).create_user("alice")
    for source, problem in ((other, "is not the key of"), (user, "was not created by `ringhold certs create-ca`")):
        created.files.key.write_bytes(source.files.key.read_bytes())
        if source is user:
            created.files.certificate.write_bytes(user.files.certificate.read_bytes())
        with pytest.raises(CertificateError, match=problem):
            CertificateAuthority.load(tmp_path)
    created.files.key.write_text("no key")
    with pytest.raises(CertificateError, match="is not an unencrypted PEM file"):
        CertificateAuthority.load(tmp_path)


@pytest.mark.long
def test_a_ca_of_another_tool_signs_for_a_given_cluster(tmp_path: Path) -> None:
    """With an RSA key and a key identifier of its own kind. Neither a user nor the CA of another cluster can."""
    key, now = rsa.generate_private_key(65537, 2048), current_time()
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "other tool")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier(b"its own"), critical=False)
    builder = builder.add_extension(key_usage(signs_certificates=True), critical=True)  # Python requires it
    authority = write_certificate(CertificateFiles.of(tmp_path, "ca"), builder.sign(key, hashes.SHA256()), key)
    node = CertificateAuthority.load(tmp_path, "shop").create_node("a", [])
    assert not handshake_error(authority, node, "a.shop.ringhold.internal")
    create_authority(tmp_path / "own", "shop")
    with pytest.raises(CertificateError, match="is the CA of the cluster shop, not of other"):
        CertificateAuthority.load(tmp_path / "own", "other")
    node.files.key.replace(authority.files.key)
    node.files.certificate.replace(authority.files.certificate)
    with pytest.raises(CertificateError, match="is not the certificate of a CA"):
        CertificateAuthority.load(tmp_path, "shop")
