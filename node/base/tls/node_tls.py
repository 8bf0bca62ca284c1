"""TLS of one node: what its servers and its connections to other nodes use.

Each new handshake uses the newest credentials, so files can be replaced while the node runs. Open connections go on.
All processes of a machine show the certificate of the first one.
"""

import asyncio
import ssl
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

from ringhold.core.wire.channels import ChannelTls, open_channel
from ringhold.gossip.http import HttpTls
from ringhold.ring.node import first_process_name

from ..runtime.clock import Clock
from ..runtime.events import EventLog
from .credentials import Credentials, TlsFiles, current_time, is_valid_for, load_credentials, read_files
from .errors import CertificateError
from .subject import Subject, cluster_server_name, node_server_name

TRIAL_S_MAX = 30.0
"""A handshake fails or succeeds within milliseconds, unless the machine is starved."""


READ_EVERY_S = 2.0
"""How often a running node reads the files again."""

DAY_S = 86_400
EXPIRY_WARNING_DAYS = 30


class NewestContext(ssl.SSLContext):
    """Begins each handshake with the context that `replace` was called with last.

    A context can replace its certificate, but not its CAs, and is unusable between the calls for a new certificate and
    its key.
    """

    _newest: ssl.SSLContext

    def replace(self, context: ssl.SSLContext) -> None:
        self._newest = context

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """Called by asyncio for each connection."""
        return self._newest.wrap_bio(*args, **options)


class NodeTls:
    """The credentials of this node. Raises CertificateError if the files can't be used."""

    def __init__(self, *, files: TlsFiles, cluster: str, client_auth: bool) -> None:
        self.client_auth = client_auth
        """Whether clients need a certificate of the cluster's CA. Other nodes then show theirs."""
        self.lacks_host = False
        """Whether the certificate lacks the host that `follow_files` was given."""
        self.reload_error = ""
        """Why the files can't be used since they have changed; empty if they can."""
        self._files = files
        self.cluster = cluster
        self.server_context = NewestContext(ssl.PROTOCOL_TLS_SERVER)
        """For the HTTP server."""
        self.grpc_context = NewestContext(ssl.PROTOCOL_TLS_SERVER)
        """For the gRPC server."""
        self._client_context = NewestContext(ssl.PROTOCOL_TLS_CLIENT)
        credentials = load_credentials(files, cluster, client_auth=client_auth)
        try_with_grpc(credentials, files, client_auth=client_auth)
        self._use(credentials)

    async def follow_files(self, host: str, *, clock: Clock, log: EventLog, warn: EventLog) -> None:
        """Use changed files for new connections. Keeps the last ones while the files can't be used.

        Warns once a day if the certificate or its CA expires soon, and if the certificate is not valid for the `host`
        that clients connect to.
        """
        self._check_host(host, warn)
        warned_days = EXPIRY_WARNING_DAYS
        while True:
            expires_at, file = self._first_expiry()
            days = days_until(expires_at)
            if days < warned_days:
                warn("certificate_expires", days=days, file=str(file))
            warned_days = min(days, EXPIRY_WARNING_DAYS)
            await clock.sleep(READ_EVERY_S)
            try:
                credentials = await asyncio.to_thread(self._load_changed)
            except CertificateError as error:
                if str(error) != self.reload_error:
                    warn("certificate_unusable", reason=str(error))
                self.reload_error = str(error)
                continue
            self.reload_error = ""
            if credentials is not None:
                self._use(credentials)
                log("certificate_changed", expires_in_days=days_until(self._first_expiry()[0]))
                self._check_host(host, warn)

    def _first_expiry(self) -> tuple[float, Path]:
        """When connections begin to fail, and the file that has to change. Renewing does not outlast the CA."""
        own, authority = self.credentials.expires_at, self.credentials.authority_expires_at
        if authority is not None and authority <= own:
            return authority, self._files.authority
        return own, self._files.certificate

    def _check_host(self, host: str, warn: EventLog) -> None:
        self.lacks_host = not is_valid_for(self.credentials, host)
        if self.lacks_host:
            warn("certificate_lacks_host", host=host, file=str(self._files.certificate))

    def _load_changed(self) -> Credentials | None:
        """The credentials in the files; None if they are unchanged, or still changing. Raises CertificateError."""
        contents = read_files(self._files)
        if contents == self.credentials.files:
            return None
        try:
            credentials = load_credentials(self._files, self.cluster, client_auth=self.client_auth)
        except CertificateError:
            if read_files(self._files) != contents:
                return None
            raise
        check_name(self._files, credentials, self.name)
        try_with_grpc(credentials, self._files, client_auth=self.client_auth)
        return credentials

    def _use(self, credentials: Credentials) -> None:
        self.credentials = credentials
        self.server_context.replace(credentials.server_context)
        self.grpc_context.replace(credentials.grpc_context)
        self._client_context.replace(credentials.client_context)

    def http_to_cluster(self) -> HttpTls:
        return HttpTls(self._client_context, cluster_server_name(self.cluster))

    def http_to_node(self, name: str) -> HttpTls:
        return HttpTls(self._client_context, node_server_name(self.cluster, first_process_name(name)))

    def grpc_to_node(self, name: str) -> ChannelTls:
        own = self.credentials
        credentials = grpc.ssl_channel_credentials(own.authority, own.key, own.certificate)
        return ChannelTls(credentials, node_server_name(self.cluster, first_process_name(name)))

    @property
    def name(self) -> str:
        """The name of the node for which the certificate is."""
        return self.credentials.subject.name

    def check_name(self, name: str) -> None:
        """Raises CertificateError if the certificate is for a node with another name."""
        check_name(self._files, self.credentials, first_process_name(name))

    @property
    def expires_in_s(self) -> float:
        """Seconds until the certificate expires. Negative if it has expired."""
        return self.credentials.expires_at - current_time().timestamp()

    @property
    def authority_expires_in_s(self) -> float | None:
        """Seconds until a CA in the certificate's chain expires. None if that is unknown."""
        expires_at = self.credentials.authority_expires_at
        return None if expires_at is None else expires_at - current_time().timestamp()

    def is_node(self, subject: Subject | None, name: str) -> bool:
        """Whether the owner of a certificate is the node with this name."""
        return subject == Subject(self.cluster, "node", first_process_name(name))


def days_until(time: float) -> int:
    return int((time - current_time().timestamp()) // DAY_S)


def check_name(files: TlsFiles, credentials: Credentials, name: str) -> None:
    if credentials.subject.name != name:
        raise CertificateError(
            f"{files.certificate} is for the node {credentials.subject.name}, but this node is {name}"
        )


def subject_of_caller(auth_context: Mapping[str, Iterable[bytes]]) -> Subject | None:
    """The owner of a gRPC call's certificate, or None. The connection was accepted, so the cluster's CA signed it."""
    return Subject.find(uri.decode(errors="replace") for uri in auth_context.get("peer_uri", ()))


def try_with_grpc(credentials: Credentials, files: TlsFiles, *, client_auth: bool) -> None:
    """Try the files with gRPC's TLS library, which accepts fewer kinds of keys than Python's. Raises CertificateError.

    gRPC has no handshake in memory, so this blocks while it connects to a server without methods on a loopback port.
    """
    key, certificate, authority = credentials.key, credentials.certificate, credentials.authority
    name = node_server_name(credentials.subject.cluster, credentials.subject.name)
    tls = ChannelTls(grpc.ssl_channel_credentials(authority, key, certificate), name)
    problem = f"gRPC can't use {files.certificate}: it and its CAs need keys of the kinds RSA, P-256 or P-384"
    if credentials.authority_expires_at is not None and days_until(credentials.authority_expires_at) < 0:
        problem = f"gRPC can't use {files.authority}: remove the expired copy of the renewed CA from it"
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
