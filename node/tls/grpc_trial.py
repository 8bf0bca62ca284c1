"""Tries the files of a node with gRPC's own TLS library, which accepts fewer kinds of keys than Python's.

gRPC has no handshake in memory, so the trial uses a server without methods on a loopback port.
"""

from concurrent.futures import ThreadPoolExecutor

import grpc

from ...api._internal.wire.channels import ChannelTls, open_channel
from .credentials import Credentials, TlsFiles
from .errors import CertificateError
from .subject import node_server_name

TRIAL_S_MAX = 30.0
"""A handshake fails or succeeds within milliseconds, unless the machine is starved."""


def try_with_grpc(credentials: Credentials, files: TlsFiles, *, client_auth: bool) -> None:
    """Connect as one node does to another. Blocks. Raises CertificateError if that fails."""
    key, certificate, authority = credentials.key, credentials.certificate, credentials.authority
    name = node_server_name(credentials.subject.cluster, credentials.subject.name)
    tls = ChannelTls(grpc.ssl_channel_credentials(authority, key, certificate), name)
    problem = f"gRPC can't use {files.certificate}: it and its CAs need keys of the kinds RSA, P-256 or P-384"
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, options=[("grpc.so_reuseport", 0)])
        try:
            served = grpc.ssl_server_credentials([(key, certificate)], authority, client_auth)
            port = server.add_secure_port("127.0.0.1:0", served)
        except RuntimeError as error:
            raise CertificateError(f"{problem} ({error})") from error
        server.start()
        try:
            with open_channel(f"127.0.0.1:{port}", tls=tls) as channel:
                call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/ringhold.Trial/Connect")
                call(b"", timeout=TRIAL_S_MAX)
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.UNIMPLEMENTED:  # which only a connected server can answer
                # Without gRPC's text, whose port differs each time: a node logs each new reason.
                raise CertificateError(f"{problem} (a trial connection ended with {error.code().name})") from error
        finally:
            server.stop(None).wait()
