"""The secrets by which the nodes of a cluster recognise each other.

A node proves that it knows a secret by a keyed hash, and never sends the secret itself. The proofs of gossip messages
are in authentication.py, those of other connections in node/cluster/peers/authentication.py.
"""

import hmac
from collections.abc import Sequence


class NotAuthenticated(Exception):
    """The other side has not proved that it knows a secret of this cluster. The message says what is wrong."""


class ClusterSecrets:
    """The secrets of a cluster. This node uses the first one for what it begins, and accepts all of them.

    So a secret can be replaced while the cluster runs: the nodes learn the new one before any node uses it. HashiCorp's
    memberlist and MongoDB's key files work in the same way.
    """

    def __init__(self, secrets: Sequence[bytes]) -> None:
        self.replace(secrets)

    def replace(self, secrets: Sequence[bytes]) -> None:
        """Use these secrets from now on. There must be at least one."""
        assert secrets, "a cluster has at least one secret"
        self._secrets = tuple(secrets)

    @property
    def all(self) -> tuple[bytes, ...]:
        return self._secrets

    @property
    def first(self) -> bytes:
        return self._secrets[0]

    def find(self, proof: bytes, *parts: bytes) -> bytes | None:
        """The secret by which the other side has proved these parts; None if it is none of this cluster."""
        return next((secret for secret in self._secrets if is_proof(proof, secret, *parts)), None)


def prove(secret: bytes, *parts: bytes) -> bytes:
    """The HMAC-SHA256 of the parts. Each is preceded by its length, so different parts never have the same proof.

    >>> prove(b"secret", b"a", b"bc") == prove(b"secret", b"ab", b"c")
    False
    """
    proof = hmac.new(secret, digestmod="sha256")
    for part in parts:
        proof.update(len(part).to_bytes(8, "big"))
        proof.update(part)
    return proof.digest()


def is_proof(proof: bytes, secret: bytes, *parts: bytes) -> bool:
    """Whether `prove` has returned this proof. Takes the same time for all wrong proofs."""
    return hmac.compare_digest(proof, prove(secret, *parts))
