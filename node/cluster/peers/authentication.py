"""Proves at the beginning of each stream between nodes that both know the cluster secret.

The node that accepts the stream sends a challenge. Then each side sends its hello with a proof that covers both
challenges and all hellos so far, so a recorded proof, or one that was made for another node, is worthless. This is
three-pass mutual authentication by a keyed hash (ISO/IEC 9798-4; Bellare and Rogaway, 1993, protocol MAP1). See
docs/internals/network.md, "Authentication".

    acceptor  challenge
    opener    challenge | proof | hello
    acceptor  proof | hello

A proof (`prove`) covers OPENING or ACCEPTANCE, the kind of the stream, the acceptor's and the opener's challenge, the
opener's hello, and in the acceptor's proof its own.
"""

import secrets
from collections.abc import Callable
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Hello
from ringhold.gossip.cluster_secrets import ClusterSecrets, NotAuthenticated, is_proof, prove

from ...base.tls.node_tls import NodeTls, subject_of_caller
from .learned_addresses import LearnedAddresses
from .peer_websocket import FRAME_BYTES_MAX
from .streams import AcceptedStream, ByteStream, read_in_handshake

CHALLENGE_BYTES = 32
PROOF_BYTES = 32
HELLO_BYTES_MAX = 1_024
"""Limit for the hello of a node. It has about 150 bytes."""

OPENING = b"ringhold stream opened"
ACCEPTANCE = b"ringhold stream accepted"
"""The first parts of the proofs. They differ, so that neither side accepts a proof that it has made itself."""


@dataclass(frozen=True, slots=True)
class Opening:
    """The hello of a node that has opened a stream and knows `secret`. `proved` is what its proof covers."""

    hello: Hello
    secret: bytes
    proved: tuple[bytes, ...]

    async def answer(self, stream: ByteStream, hello: Hello) -> None:
        """Send this node's hello. Raises one of STREAM_ERRORS."""
        encoded = hello.SerializeToString()
        await stream.write(prove(self.secret, ACCEPTANCE, *self.proved, encoded) + encoded)


class Authenticator:
    """Exchanges hellos on new streams. `report_refusal` gets the address of a caller without the secret, and why."""

    def __init__(
        self,
        *,
        cluster_secrets: ClusterSecrets,
        report_refusal: Callable[[str, str], None],
        tls: NodeTls | None = None,
        addresses: LearnedAddresses | None = None,
        timeout_factor: float = 1.0,
        frame_bytes_max: int = FRAME_BYTES_MAX,
    ) -> None:
        self._secrets = cluster_secrets
        self._report_refusal = report_refusal
        self.tls = tls
        """With TLS, the nodes also recognise each other by their certificates."""
        self.addresses = addresses
        """Where authenticated calls have shown the peers to be."""
        self.timeout_factor = timeout_factor
        """How much longer than by default a stream may take to open. With TLS and hellos it needs five round trips."""
        self.frame_bytes_max = frame_bytes_max
        """The largest frame that a peer may send once it is authenticated."""

    def check_certificate(self, stream: AcceptedStream, name: str) -> None:
        """With client certificates, check that the caller's is for the node `name`. Raises NotAuthenticated."""
        if self.tls is None or not self.tls.client_auth:
            return
        subject = subject_of_caller(stream.auth_context())
        if not self.tls.is_node(subject, name):
            reason = f"node {name} has shown the certificate of {subject.uri if subject else 'nobody'}"
            self._report_refusal(stream.peer(), reason)
            raise NotAuthenticated(reason)

    async def receive_opening(self, stream: AcceptedStream, kind: str) -> Opening | None:
        """Challenge the node that has opened a stream of this kind. None if the stream ends.

        Raises NotAuthenticated, before anything is parsed, and one of STREAM_ERRORS.
        """
        challenge = secrets.token_bytes(CHALLENGE_BYTES)
        await stream.write(challenge)
        message = await stream.read()
        if not isinstance(message, bytes):
            return None
        try:
            peer_challenge, proof_and_hello = split(message, CHALLENGE_BYTES)
            proof, encoded = split(proof_and_hello, PROOF_BYTES)
            proved = (kind.encode(), challenge, peer_challenge, encoded)
            secret = self._secrets.find(proof, OPENING, *proved)
            if secret is None:
                raise NotAuthenticated("the node that opened the stream does not know the cluster secret")
            return Opening(parse_hello(encoded), secret, proved)
        except NotAuthenticated as error:
            self._report_refusal(stream.peer(), str(error))
            raise

    async def open_stream(self, stream: ByteStream, kind: str, hello: Hello) -> Hello:
        """Send this node's hello on a stream that it has opened, and return that of the peer.

        Raises NotAuthenticated, before anything is parsed, and NoHello or one of STREAM_ERRORS if the stream ends.
        """
        peer_challenge = await read_in_handshake(stream)
        if len(peer_challenge) != CHALLENGE_BYTES:
            raise NotAuthenticated("the peer has not sent a challenge")
        secret, encoded = self._secrets.first, hello.SerializeToString()
        challenge = secrets.token_bytes(CHALLENGE_BYTES)
        proved = (kind.encode(), peer_challenge, challenge, encoded)
        await stream.write(challenge + prove(secret, OPENING, *proved) + encoded)
        proof, peer_encoded = split(await read_in_handshake(stream), PROOF_BYTES)
        if not is_proof(proof, secret, ACCEPTANCE, *proved, peer_encoded):
            raise NotAuthenticated("the node that accepted the stream does not know the cluster secret")
        return parse_hello(peer_encoded)


def split(message: bytes, length: int) -> tuple[bytes, bytes]:
    """The first `length` bytes and the rest. Raises NotAuthenticated if the message is too short or too long."""
    if not length <= len(message) <= CHALLENGE_BYTES + PROOF_BYTES + HELLO_BYTES_MAX:
        raise NotAuthenticated(f"a message of {len(message)} bytes is not a hello")
    return message[:length], message[length:]


def parse_hello(encoded: bytes) -> Hello:
    """Decode a hello. Raises NotAuthenticated."""
    try:
        return Hello.FromString(encoded)
    except DecodeError as error:
        raise NotAuthenticated(f"the hello can't be read: {error}") from error
