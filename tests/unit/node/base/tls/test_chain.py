"""The time at which the CAs above a certificate stop being valid."""

import ssl
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from ringhold.node.base.tls.chain import authority_expiry
from ringhold.node.base.tls.creation import new_certificate

START = datetime(2030, 1, 1, tzinfo=UTC)


@dataclass
class Owner:
    name: str

    def __post_init__(self) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.subject = x509.Name.from_rfc4514_string(f"CN={self.name}")

    def signed_by(self, issuer: "Owner", days: int) -> bytes:
        builder = new_certificate(self.subject, issuer.subject, self.key, START, START + timedelta(days))
        return builder.sign(issuer.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    def root(self, days: int) -> bytes:
        return self.signed_by(self, days)


NODE, MIDDLE, ROOT, OLD, NAMESAKE = map(Owner, ("node", "middle", "root", "old", "root"))
DIRECT, INDIRECT = NODE.signed_by(ROOT, 365), NODE.signed_by(MIDDLE, 365)
UNREADABLE = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
ODD_NAME = ssl.DER_cert_to_PEM_cert(
    ssl.PEM_cert_to_DER_cert(OLD.root(1).decode()).replace(b"\x0c\x03old", b"\x07\x03old")
).encode()
"""Its name is an ObjectDescriptor instead of a UTF8String, which OpenSSL accepts."""
CASES = {
    "the CA ends first": (DIRECT, ROOT.root(5), 5),
    "the CA ends later": (DIRECT, ROOT.root(900), 900),
    "an old CA is left in the file": (DIRECT, OLD.root(5) + ROOT.root(900), 900),
    "the new CA has not signed yet": (DIRECT, OLD.root(900) + ROOT.root(5), 5),
    "the old CA has the same name": (DIRECT, NAMESAKE.root(5) + ROOT.root(900), 900),
    "the new CA has the same name": (DIRECT, NAMESAKE.root(900) + ROOT.root(5), 5),
    "the CA was renewed with its key": (DIRECT, ROOT.root(900) + ROOT.root(5), 900),
    "the renewed CA comes second": (DIRECT, ROOT.root(5) + ROOT.root(900), 5),
    "the renewed CA is not in the CA file": (DIRECT + ROOT.root(900), ROOT.root(5), 5),
    "an intermediate ends first": (INDIRECT + MIDDLE.signed_by(ROOT, 5), ROOT.root(900), 5),
    "its root ends first": (INDIRECT + MIDDLE.signed_by(ROOT, 900), ROOT.root(5), 5),
    "it is in the CA file": (INDIRECT, ROOT.root(900) + MIDDLE.signed_by(ROOT, 5), 5),
    "two CAs have signed each other": (DIRECT, ROOT.signed_by(OLD, 900) + OLD.signed_by(ROOT, 5), 5),
    "a CA is unreadable": (DIRECT, UNREADABLE + ROOT.root(5), 5),
    "the name of a CA is unreadable": (DIRECT, ODD_NAME + ROOT.root(5), 5),
    "no CA is readable": (DIRECT, UNREADABLE, None),
    "the certificate is unreadable": (UNREADABLE, ROOT.root(5), None),
}


@pytest.mark.parametrize("case", CASES)
def test_only_the_cas_of_the_chain_count(case: str) -> None:
    certificate, authorities, days = CASES[case]
    assert authority_expiry(certificate, authorities) == (days and (START + timedelta(days)).timestamp())
