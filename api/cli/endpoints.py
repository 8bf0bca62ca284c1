"""Checks the endpoints before a command starts, so that a wrong address is reported within two seconds.

The client itself retries until its deadline, because programs have to survive the restart of a node. See
docs/reference/cli.md.
"""

import socket
import ssl
import time
from collections.abc import Sequence
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING

from .._internal.wire.addresses import parse_address
from ..errors import Reason, Unavailable

if TYPE_CHECKING:
    from ..client import Tls

RETRY_S_MAX = 1.8
"""Long enough for a cluster that was started just before to listen. Higher: wrong addresses are reported later."""

ANSWER_S_MAX = 0.2
"""How much longer the check waits for an endpoint that accepts connections but is silent."""

RETRY_INTERVAL_S = 0.1
"""Pause between connection attempts to an endpoint that refuses connections."""

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"
"""The connection preface of an HTTP/2 client (RFC 9113, section 3.4) with an empty SETTINGS frame."""

ENDPOINT_ADVICE = (
    ". Set --endpoints or RINGHOLD_ENDPOINTS to the gRPC addresses of its nodes, or start a local cluster with "
    "`ringhold dev`"
)
NOT_TLS_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
"""What OpenSSL reports, depending on its version, if the server answers without TLS."""

OTHER_HOST_CODES = (62, 64)
"""X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""


class TlsProblem(str):
    """A problem that the options for TLS or the certificates cause. The text says what to do."""

    __slots__ = ()


def check_endpoints(addresses: Sequence[str], timeout_s: float, tls: "Tls | None" = None) -> None:
    """Return as soon as one of the addresses may be a node's gRPC port. Raises Unavailable if none can be."""
    deadline = time.monotonic() + min(timeout_s, RETRY_S_MAX)
    context = None
    if tls:
        from ..client._transport.tls import make_context

        context = make_context(tls)
        context.set_alpn_protocols(["h2"])
    found: SimpleQueue[tuple[str, str]] = SimpleQueue()
    for address in addresses:
        Thread(target=lambda at=address: found.put((at, find_problem(at, deadline, context))), daemon=True).start()
    problems: dict[str, str] = {}
    for _ in addresses:
        try:
            address, problem = found.get(timeout=max(0.0, deadline - time.monotonic()) + ANSWER_S_MAX)
        except Empty:
            return  # an endpoint that does not answer may be a node that is stalled
        if not problem:
            return
        problems[address] = problem
    advice = "" if any(isinstance(problem, TlsProblem) for problem in problems.values()) else ENDPOINT_ADVICE
    described = "; ".join(map(problems.__getitem__, dict.fromkeys(addresses)))
    raise Unavailable(Reason.NO_ENDPOINT, f"can't connect to the cluster: {described}{advice}")


def find_problem(address: str, deadline: float, context: ssl.SSLContext | None) -> str:
    """Why no node can be at an address; empty if there may be one. Refused connections are retried until `deadline`."""
    while True:
        try:
            host, port = parse_address(address)
            plain = socket.create_connection((host, port), RETRY_S_MAX)
            with plain if context is None else context.wrap_socket(plain, server_hostname=host) as connection:
                problem = find_protocol_problem(connection, address)
        except TimeoutError:
            return ""
        except ConnectionRefusedError:
            problem = f"{address} refuses connections"
        except ssl.SSLError as error:
            return describe_tls_error(address, error)
        except OSError as error:
            return f"{address} is unreachable ({error.strerror})"
        if not problem or time.monotonic() >= deadline:
            return problem
        time.sleep(RETRY_INTERVAL_S)


def find_protocol_problem(connection: socket.socket, address: str) -> str:
    """Send an HTTP/2 preface, and look at the answer."""
    try:
        connection.sendall(HTTP2_PREFACE)
        answer = connection.recv(16)
    except TimeoutError:
        return ""  # a node that is stalled
    except OSError:
        answer = b""
    if answer.startswith(b"HTTP/1."):
        return f"{address} is an HTTP port, not a node's gRPC port"
    if answer:
        return ""
    if not isinstance(connection, ssl.SSLSocket):
        return TlsProblem(f"{address} closes the connection. If the cluster uses TLS, set --tls-ca-file")
    return TlsProblem(
        f"{address} closes the connection. If it asks for a certificate, set --tls-cert-file and --tls-key-file"
    )


def describe_tls_error(address: str, error: ssl.SSLError) -> TlsProblem:
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in OTHER_HOST_CODES:
            return TlsProblem(
                f"the certificate of {address} is for other hosts. Use one of them, or renew it with `ringhold certs "
                "create-node NAME HOST --replace`"
            )
        return TlsProblem(
            f"the certificate of {address} is not accepted ({error.verify_message}). Set --tls-ca-file to its CA"
        )
    if error.reason in NOT_TLS_REASONS:
        return TlsProblem(f"{address} does not use TLS. Omit --tls-ca-file and RINGHOLD_TLS_CA_FILE")
    return TlsProblem(f"the TLS handshake with {address} failed ({error.reason})")
