"""The TLS of a client: which files it uses, and what a failed handshake says about its settings."""

import errno
import os
import ssl
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Self, TypeAlias

import grpc

from ringhold.core.host.files import read_pem
from ringhold.core.host.forks import FORKS
from ringhold.core.language.arguments import wrong_type
from ringhold.core.text.wording import worded
from ringhold.core.wire.channels import ChannelTls

from ...errors import InvalidRequest, Reason, RingholdError, error_for

FilePath: TypeAlias = str | os.PathLike[str]
Contents: TypeAlias = tuple[bytes | None, bytes | None, bytes | None]

SYSTEM_ROOTS = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Alpine
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora, Red Hat
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # macOS, BSD
)

SHARED_CONTEXTS_MAX = 4
"""How many different TLS settings a process keeps loaded. One with the system's CAs takes about 1 MB."""


@dataclass(frozen=True, slots=True)
class Tls:
    """A client's TLS settings. All files are in PEM format."""

    ca_file: FilePath | None = None
    """The certificate of the CA that signed the nodes' certificates. The default is the system's CAs."""

    cert_file: FilePath | None = None
    """The client certificate, for nodes that require mutual TLS."""

    key_file: FilePath | None = None
    """The private key for `cert_file`."""


@dataclass(frozen=True, slots=True)
class ClientTls:
    """Loaded TLS settings: the contents of the files, and the objects that gRPC and Python's own TLS need."""

    files: Tls
    contents: Contents = field(repr=False)
    channel: ChannelTls
    context: ssl.SSLContext
    """For probes and direct connections."""

    @classmethod
    def load(cls, tls: Tls | bool) -> Self | None:
        """Reads the files, or returns None for False. Raises InvalidRequest for unusable files, or TypeError."""
        if not isinstance(tls, Tls | bool):
            raise wrong_type("tls", "a Tls, True or False", tls)
        if tls is False:
            return None
        files = Tls() if tls is True else tls
        try:
            contents = read_contents(files)
        except OSError as error:
            if error.errno not in (errno.EFBIG, errno.EILSEQ):
                make_context(files)  # its errors say what the file is for
            raise unusable(f"{error.filename} can't be used: {error.strerror}") from error
        paths = (path and os.fspath(path) for path in (files.ca_file, files.cert_file, files.key_file))
        context = shared_context(Tls(*paths), contents)
        return cls(files, contents, ChannelTls(grpc.ssl_channel_credentials(*contents)), context)

    def changed(self) -> "ClientTls | None":
        """Reloads the files if they have changed. Returns None if they are the same, or can't be used."""
        try:
            return None if read_contents(self.files) == self.contents else self.load(self.files)
        except OSError, InvalidRequest:
            return None

    def renewed(self) -> "ClientTls":
        """The settings for the next connection of a background thread, after one has failed."""
        with FORKS.postponed():
            return self.changed() or self


def read_contents(files: Tls) -> Contents:
    """The CAs, the key and the certificate. Raises OSError."""
    paths = (root_file(files), files.key_file, files.cert_file)
    roots, key, certificate = (None if path is None else read_pem(path) for path in paths)
    return roots, key, certificate


def root_file(files: Tls) -> FilePath | None:
    """The file with the CAs. None if the system has none in a known place; then gRPC uses its own list."""
    system = (ssl.get_default_verify_paths().cafile, *SYSTEM_ROOTS)
    return files.ca_file or next((path for path in system if path and Path(path).is_file()), None)


def make_context(files: Tls) -> ssl.SSLContext:
    """Builds the context for Python's own TLS. Raises InvalidRequest if the files can't be used."""
    if (files.cert_file is None) != (files.key_file is None):
        kind = "key" if files.key_file is None else "cert"
        missing = worded(python=f"{kind}_file", command=f"--tls-{kind}-file")
        raise unusable(f"a client's certificate and its key are used together: {missing} is missing")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if (roots := root_file(files)) is not None:
            context.load_verify_locations(roots)
        else:
            context.load_default_certs()  # Windows has them in a store, not in a file
    except OSError as error:
        reason = "it has no certificate in PEM format" if isinstance(error, ssl.SSLError) else error.strerror
        raise unusable(f"the CA file {files.ca_file} can't be used: {reason}") from error
    if files.cert_file is not None and files.key_file is not None:
        try:
            context.load_cert_chain(files.cert_file, files.key_file, password="")
        except (OSError, ValueError) as error:
            reason = getattr(error, "reason", None) or getattr(error, "strerror", None) or str(error)
            if reason == "KEY_VALUES_MISMATCH":
                reason = "the key does not belong to the certificate"
            raise unusable(f"{files.cert_file} with the key {files.key_file} can't be used: {reason}") from error
    return context


def make_grpc_context(files: Tls) -> ssl.SSLContext:
    """A context that offers HTTP/2, as gRPC servers require. A node's HTTP port ignores the offer."""
    context = make_context(files)
    context.set_alpn_protocols(["h2"])
    return context


@lru_cache(maxsize=SHARED_CONTEXTS_MAX)
def shared_context(files: Tls, _contents: Contents) -> ssl.SSLContext:
    """The context of all clients whose files have these contents. Loading the system's CAs takes about 25 ms."""
    return make_grpc_context(files)


def unusable(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.ARGUMENT_INVALID, message)


def explain_failure(error: RingholdError, tls: ClientTls | None) -> RingholdError:
    """Adds what is wrong with `tls` to an error, if the connection failed because of it.

    >>> failed = error_for("NO_ENDPOINT", "can't connect to the node: ... last error: UNAVAILABLE: ...: Socket closed")
    >>> explain_failure(failed, None).message.partition(":")[0]
    'the endpoint may require TLS, and the client has no `tls`, or it is a tunnel or proxy whose node is down'
    """
    advice = advice_for(error.message, tls) if error.reason == Reason.NO_ENDPOINT else ""
    return error_for(error.reason, f"{advice}: {error.message}", error.details) if advice else error


def advice_for(message: str, tls: ClientTls | None) -> str:
    """What gRPC's message about a failed connection means; empty if it has nothing to do with TLS."""
    was_closed = "Socket closed" in message or "Connection reset" in message
    other_cause = "or it is a tunnel or proxy whose node is down"
    if tls is None:
        return f"the endpoint may require TLS, and the client has no `tls`, {other_cause}" if was_closed else ""
    if "WRONG_VERSION_NUMBER" in message:
        return "the endpoint does not use TLS, and the client has `tls`"
    if "Hostname Verification" in message:
        return "the certificate of the endpoint is not valid for its address"
    if "CERTIFICATE_VERIFY_FAILED" in message:
        authority = f"the CA in {tls.files.ca_file} has not" if tls.files.ca_file else "no CA of this machine has"
        return f"{authority} signed the certificate of the endpoint"
    if was_closed and tls.files.cert_file is None:
        return f"the endpoint may accept only clients with a certificate, and `tls` has no `cert_file`, {other_cause}"
    return ""
