"""Checks the endpoints before a command starts, so that a wrong address is reported within two seconds.

The client itself retries until its deadline, because applications have to survive the restart of a node. See
docs/reference/cli.md.
"""

import ssl
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING

from ...core.text.addresses import parse_address
from ..connecting.connection_failures import CANNOT_CONNECT, IS_HTTP_PORT, REFUSES_CONNECTIONS, endpoint_advice
from ..connecting.dialer import Dialer
from ..errors import Reason, Unavailable

if TYPE_CHECKING:
    from ..client import Tls

RETRY_S_MAX = 1.8
"""Long enough for a cluster that was started just before to listen. Higher: wrong addresses are reported later."""

ANSWER_S_MAX = 0.2
"""How much longer the check waits for an endpoint that accepts connections but is silent."""

RETRY_INTERVAL_S = 0.1
"""Pause between connection attempts to an endpoint that refuses connections."""


NOT_TLS_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
"""What OpenSSL reports, depending on its version, if the server answers without TLS."""

OTHER_HOST_CODES = (62, 64)
"""X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""
EXPIRED_CODE = 10
"""X509_V_ERR_CERT_HAS_EXPIRED."""

PROXY_ADVICE = "If it is a tunnel or proxy, check that the node behind it is running"


@dataclass(frozen=True, slots=True)
class Problem:
    """Why no node can be used at an address.

    `is_about_tls` means that the options for TLS or the certificates may be the cause, and the text says what to do.
    `is_permanent` means that the server has answered in a way that waiting can't change.
    """

    text: str
    is_about_tls: bool = False
    is_permanent: bool = False


class UnusableEndpoints(Unavailable):
    """Every endpoint has a permanent problem, so the command's options or the certificates must change."""


def check_endpoints(addresses: Sequence[str], timeout_s: float, tls: "Tls | None" = None) -> None:
    """Return as soon as one of the addresses may be a node's gRPC port. Raises Unavailable if none can be."""
    deadline = time.monotonic() + min(timeout_s, RETRY_S_MAX)
    context = client_context(tls) if tls else None
    found: SimpleQueue[tuple[str, Problem | None]] = SimpleQueue()
    for address in addresses:
        Thread(target=lambda at=address: found.put((at, find_problem(at, deadline, context, tls))), daemon=True).start()
    problems: dict[str, Problem] = {}
    for _ in addresses:
        try:
            address, problem = found.get(timeout=max(0.0, deadline - time.monotonic()) + ANSWER_S_MAX)
        except Empty:
            return  # an endpoint that does not answer may be a node that is stalled
        if problem is None:
            return
        problems[address] = problem
    advice = "" if any(problem.is_about_tls for problem in problems.values()) else f". {endpoint_advice()}"
    described = "; ".join(problems[address].text for address in dict.fromkeys(addresses))
    kind = UnusableEndpoints if all(problem.is_permanent for problem in problems.values()) else Unavailable
    raise kind(Reason.NO_ENDPOINT, f"{CANNOT_CONNECT}: {described}{advice}")


def client_context(tls: "Tls") -> ssl.SSLContext:
    """Raises InvalidRequest if the files can't be used."""
    from ..client._transport.tls import make_grpc_context

    return make_grpc_context(tls)


def find_problem(address: str, deadline: float, context: ssl.SSLContext | None, tls: "Tls | None") -> Problem | None:
    """Why no node can be at an address; None if there may be one. Refused connections are retried until `deadline`."""
    previous = None
    try:
        while problem := try_once(address, context, tls):
            if problem.is_permanent and problem == previous:  # twice, because a node that is stopping may look the same
                return problem
            if time.monotonic() >= deadline:
                return replace(problem, is_permanent=False)
            previous = problem
            time.sleep(RETRY_INTERVAL_S)
    except TimeoutError:
        return None  # a node that is stalled
    except ssl.SSLError as error:
        return describe_tls_error(address, error)
    except ConnectionResetError:
        return Problem(f"{address} resets the connection. {PROXY_ADVICE}")
    except OSError as error:
        return Problem(f"{address} is unreachable ({error.strerror})")
    return None


def try_once(address: str, context: ssl.SSLContext | None, tls: "Tls | None") -> Problem | None:
    """Connect, send an HTTP/2 preface, and look at the answer. Raises OSError if no attempt should follow."""
    try:
        with closing(Dialer(RETRY_S_MAX)) as dialer:
            connect(dialer, address, context)
            answer = answer_to_preface(dialer)
    except ConnectionRefusedError:
        return Problem(f"{address} {REFUSES_CONNECTIONS}")
    if answer.startswith(b"HTTP/1."):
        return Problem(f"{address} {IS_HTTP_PORT}", is_permanent=True)
    return None if answer else describe_closed_connection(address, tls)


def connect(dialer: Dialer, address: str, context: ssl.SSLContext | None) -> None:
    """Open a connection, and complete the TLS handshake if there is a context. Raises OSError."""
    host, port = parse_address(address)
    dialer.connect_to_host(host, port)
    if context is not None:
        dialer.start_tls(context, host)


def answer_to_preface(dialer: Dialer) -> bytes:
    """The beginning of the answer to an HTTP/2 preface; empty if the connection is closed. Raises TimeoutError."""
    try:
        return dialer.exchange_prefaces()
    except TimeoutError:
        raise
    except OSError:
        return b""


def describe_closed_connection(address: str, tls: "Tls | None") -> Problem:
    """A node does that if the client lacks TLS or a certificate, but so does a proxy whose node has yet to start."""
    if tls:
        advice = "If it asks for a certificate, set --tls-cert-file and --tls-key-file"
        is_permanent = rejects_client(address, tls)
    else:
        advice = "If the cluster uses TLS, set --tls-ca-file"
        is_permanent = uses_tls(address)
    if not is_permanent:  # nothing shows that TLS is the cause
        advice = f"{PROXY_ADVICE}. {advice}"
    return Problem(f"{address} closes the connection. {advice}", is_about_tls=True, is_permanent=is_permanent)


def uses_tls(address: str) -> bool:
    """Whether the server presents a certificate."""
    trusting_nobody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return isinstance(handshake_error(address, trusting_nobody), ssl.SSLCertVerificationError)


def rejects_client(address: str, tls: "Tls") -> bool:
    """Whether the server needs a client certificate, or another one. Only up to TLS 1.2 does the handshake show it."""
    context = client_context(tls)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    error = handshake_error(address, context)
    if isinstance(error, ssl.SSLError):
        return error.reason != "TLSV1_ALERT_PROTOCOL_VERSION"
    return isinstance(error, ConnectionResetError)


def handshake_error(address: str, context: ssl.SSLContext) -> OSError | None:
    try:
        with closing(Dialer(RETRY_S_MAX)) as dialer:
            connect(dialer, address, context)
    except OSError as error:
        return error
    return None


def describe_tls_error(address: str, error: ssl.SSLError) -> Problem:
    if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code in OTHER_HOST_CODES:
        text = (
            f"the certificate of {address} is for other hosts. Use one of them, or renew it with `ringhold certs "
            "create-node NAME HOST --replace`"
        )
    elif isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == EXPIRED_CODE:
        text = (
            f"the certificate of {address} has expired, or its CA has. Renew the certificate with `ringhold certs "
            "create-node NAME --replace`, or rotate the CA as docs/operate/security.md describes"
        )
    elif isinstance(error, ssl.SSLCertVerificationError):
        text = f"the certificate of {address} is not accepted ({error.verify_message}). Set --tls-ca-file to its CA"
    elif error.reason in NOT_TLS_REASONS:
        text = f"{address} does not use TLS. Omit --tls-ca-file and RINGHOLD_TLS_CA_FILE"
    else:  # for example, a proxy has closed the connection
        return Problem(f"the TLS handshake with {address} failed ({error.reason}). {PROXY_ADVICE}", is_about_tls=True)
    return Problem(text, is_about_tls=True, is_permanent=True)
