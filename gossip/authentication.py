"""Proves that gossip requests and answers come from nodes that know the cluster secret. Does no I/O.

A request is signed for one process of its receiver: the proof covers a challenge that this process has chosen, and a
nonce that it accepts only once. So nobody can repeat a recorded request, not even after a restart, and the clocks of
the nodes need not agree. A sender learns the challenge from the first answer. HTTP Digest (RFC 7616) works in the same
way. See docs/internals/network.md, "Authentication".

A proof (`prove`) covers REQUEST or ANSWER, the challenge, the nonce, the route or the status, and the body.
"""

import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import dataclass
from typing import Self, TypeAlias

from .cluster_secrets import ClusterSecrets, NotAuthenticated, is_proof, prove

AUTHENTICATION_HEADER = "Ringhold-Authentication"
"""Its value is the base64 encoding of a challenge, a nonce and a proof."""

NONCE_BYTES = 16
"""The length of a challenge and of a nonce."""
SIGNATURE_BYTES = 2 * NONCE_BYTES + 32

REQUESTS_PER_CHALLENGE_MAX = 10_000
"""After this number of requests, the receiver chooses a new challenge and forgets the nonces. A higher value costs
memory, a lower one makes senders repeat their requests more often."""

RECEIVERS_MAX = 10_000
"""Addresses whose challenges a sender remembers."""

UNKNOWN_CHALLENGE = bytes(NONCE_BYTES)
REQUEST = b"ringhold gossip request"
ANSWER = b"ringhold gossip answer"

RandomBytes: TypeAlias = Callable[[int], bytes]


@dataclass(frozen=True, slots=True)
class Signature:
    """The content of the header."""

    challenge: bytes
    nonce: bytes
    proof: bytes

    @classmethod
    def parse(cls, header: str) -> Self:
        """Parses the header. Raises NotAuthenticated."""
        try:
            content = b64decode(header, validate=True)
        except ValueError:
            content = b""
        if len(content) != SIGNATURE_BYTES:
            raise NotAuthenticated(f"the header {AUTHENTICATION_HEADER} is {'malformed' if header else 'missing'}")
        return cls(content[:NONCE_BYTES], content[NONCE_BYTES : 2 * NONCE_BYTES], content[2 * NONCE_BYTES :])

    def __str__(self) -> str:
        return b64encode(self.challenge + self.nonce + self.proof).decode()


@dataclass(frozen=True, slots=True)
class ReceivedRequest:
    """A request from a node that knows the cluster secret.

    If it was signed for an earlier challenge, `is_current` is False. It may then be a repetition, and the sender must
    sign it again, for `challenge`.
    """

    secret: bytes
    nonce: bytes
    challenge: bytes
    is_current: bool

    def sign(self, status: int, body: bytes) -> str:
        """The header of the answer."""
        proof = prove(self.secret, ANSWER, self.challenge, self.nonce, str(status).encode(), body)
        return str(Signature(self.challenge, self.nonce, proof))


class RequestReceiver:
    """Checks the requests that arrive at this process."""

    def __init__(self, cluster_secrets: ClusterSecrets, random_bytes: RandomBytes = secrets.token_bytes) -> None:
        self._secrets = cluster_secrets
        self._random_bytes = random_bytes
        self._challenge = random_bytes(NONCE_BYTES)
        self._nonces: set[bytes] = set()

    def check(self, signature: Signature, route: str, body: bytes) -> ReceivedRequest:
        """Raises NotAuthenticated if no node of this cluster has signed the request, or if it was received before."""
        challenge, nonce = signature.challenge, signature.nonce
        secret = self._secrets.find(signature.proof, REQUEST, challenge, nonce, route.encode(), body)
        if secret is None:
            raise NotAuthenticated("it was signed with another cluster secret")
        if challenge != self._challenge:
            return ReceivedRequest(secret, nonce, self._challenge, is_current=False)
        if nonce in self._nonces:
            raise NotAuthenticated("it was received before")
        self._nonces.add(nonce)
        if len(self._nonces) >= REQUESTS_PER_CHALLENGE_MAX:
            self._challenge = self._random_bytes(NONCE_BYTES)
            self._nonces = set()
        return ReceivedRequest(secret, nonce, self._challenge, is_current=True)


@dataclass(frozen=True, slots=True)
class SentRequest:
    """A signed request whose answer has not been checked yet."""

    address: str
    secret: bytes
    signature: Signature


class RequestSender:
    """Signs the requests of this process, and checks the answers."""

    def __init__(self, cluster_secrets: ClusterSecrets, random_bytes: RandomBytes = secrets.token_bytes) -> None:
        self._secrets = cluster_secrets
        self._random_bytes = random_bytes
        self._challenges: dict[str, bytes] = {}
        """The last challenge of the receiver at each address."""

    def sign(self, address: str, route: str, body: bytes) -> SentRequest:
        """Sign a request to `address`. Its header is the text of the signature."""
        secret, nonce = self._secrets.first, self._random_bytes(NONCE_BYTES)
        challenge = self._challenges.get(address, UNKNOWN_CHALLENGE)
        proof = prove(secret, REQUEST, challenge, nonce, route.encode(), body)
        return SentRequest(address, secret, Signature(challenge, nonce, proof))

    def check_answer(self, request: SentRequest, signature: Signature, status: int, body: bytes) -> None:
        """Raises NotAuthenticated unless a node of this cluster has signed the answer, and for this very request."""
        parts = (ANSWER, signature.challenge, request.signature.nonce, str(status).encode(), body)
        if not is_proof(signature.proof, request.secret, *parts):
            raise NotAuthenticated("it was signed with another cluster secret, or for another request")
        if len(self._challenges) >= RECEIVERS_MAX:
            self._challenges.clear()
        self._challenges[request.address] = signature.challenge
