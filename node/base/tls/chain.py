"""Finds out until when the certificate authorities (CAs) above a certificate are valid.

A *chain* leads from the certificate through any intermediate CAs to a root in the CA file, and ends when one of its
members expires. The file may hold CAs that are not in the chain, such as the old one after a rotation. If it has
several copies of a CA that was renewed with the same key, the first counts: gRPC uses it even after it has expired.
"""

import re
import warnings
from collections.abc import Iterator, Sequence

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

PEM_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


def authority_expiry(certificate_file: bytes, authority_file: bytes) -> float | None:
    """The Unix time at which the first CA of the chain expires. None if `cryptography` finds no CA."""
    with warnings.catch_warnings(action="ignore"):  # about old roots in the bundles of operating systems
        presented, trusted = list(certificates_in(certificate_file)), list(certificates_in(authority_file))
        if not presented:
            return None
        own, *intermediates = presented
        chain = chain_above(own, [*trusted, *intermediates])
        return min((each.not_valid_after_utc.timestamp() for each in chain), default=None)


def chain_above(certificate: x509.Certificate, candidates: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """The CAs from the one that has signed `certificate` up to the root."""
    chain: list[x509.Certificate] = []
    while certificate.issuer != certificate.subject:
        issuer = next((each for each in candidates if each not in chain and has_signed(each, certificate)), None)
        if issuer is None:
            break
        chain.append(issuer)
        certificate = issuer
    return chain


def has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:  # another name, kind of key, or key
        return False
    return True


def certificates_in(pem: bytes) -> Iterator[x509.Certificate]:
    """Skips those that only OpenSSL can read, because they must not keep a node from starting."""
    for block in PEM_CERTIFICATE.findall(pem):
        try:
            certificate = x509.load_pem_x509_certificate(block)
            _ = certificate.issuer, certificate.subject  # names are parsed on first use
        except ValueError, TypeError, KeyError, x509.InvalidVersion:  # KeyError: a name, in cryptography 46
            continue
        yield certificate
