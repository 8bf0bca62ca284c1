"""The options that client commands share, the client that is made from them, and the input that they name."""

import os
import sys
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Annotated, Any, BinaryIO, NamedTuple, TypeVar, cast

from ...core.host.files import utf8_text
from ...core.language.arguments import parse_endpoints
from ..limits import MIB
from ..views.errors import UsageError, cannot_read
from ..views.output import OutputFormat, OutputView, show
from .endpoints import check_endpoints
from .local_directory import LocalDirectory
from .parsers import checked_output, seconds_parser, shared_option

if TYPE_CHECKING:
    from ..client import AsyncClient, Client, ClientConfig
    from ..client._transport.contexts import ConnectionSettings

AnyClient = TypeVar("AnyClient", "Client", "AsyncClient")

INPUT_BYTES_MAX = 8 * MIB  # above every default limit of a node

Output = Annotated[OutputFormat, shared_option("output", callback=checked_output)]

CONNECTION_SETTINGS = ("endpoints", "tls_ca_file", "tls_cert_file", "tls_key_file", "token_file")
CONNECTION_OPTIONS = (*CONNECTION_SETTINGS, "context", "local")


class ClientOptions(NamedTuple):
    """The options that all client commands have. docs/reference/python.md says how contexts work.

    Each field is an option, except `shell_client`, which the commands of a shell share, the `directory` of `local`, and
    `is_output_given`, which tells `-o table` from the default.
    """

    endpoints: Annotated[str | None, shared_option("endpoints", envvar="RINGHOLD_ENDPOINTS")] = None
    local: Annotated[str | None, shared_option("local")] = None
    output: Output = OutputFormat.TABLE
    timeout_s: Annotated[float, shared_option("timeout", parser=seconds_parser(0.001))] = 10.0
    context: Annotated[str | None, shared_option("context", envvar="RINGHOLD_CONTEXT")] = None
    tls_ca_file: Annotated[str | None, shared_option("tls_ca_file", envvar="RINGHOLD_TLS_CA_FILE")] = None
    tls_cert_file: Annotated[str | None, shared_option("tls_cert_file", envvar="RINGHOLD_TLS_CERT_FILE")] = None
    tls_key_file: Annotated[str | None, shared_option("tls_key_file", envvar="RINGHOLD_TLS_KEY_FILE")] = None
    token_file: Annotated[str | None, shared_option("token_file", envvar="RINGHOLD_TOKEN_FILE")] = None
    shell_client: "Client | None" = None
    directory: LocalDirectory | None = None
    is_output_given: bool = False

    def connection(self) -> "ConnectionSettings":
        """How to connect. The token is never an option, which other users could see. Raises InvalidRequest."""
        from ..client._transport.contexts import ConnectionSettings, connection_settings

        if self.directory is not None:
            lease = self.directory.lease()
            token = None if self.token_file else lease.token()
            return ConnectionSettings(lease.endpoint, token_file=self.token_file, token=token)
        given = {name: getattr(self, name) for name in CONNECTION_SETTINGS}
        token = None if self.token_file else os.environ.get("RINGHOLD_TOKEN")
        return connection_settings({**given, "token": token}, self.context)

    def connect(self) -> "AbstractContextManager[Client]":
        """A client for the endpoints. Raises InvalidRequest for a wrong one, Unavailable if none of them is a node."""
        if self.shell_client is not None:
            return nullcontext(self.shell_client)
        from ..client import Client, ClientConfig

        client, settings = self.new_client(Client, ClientConfig(diagnostics=True)), self.connection()
        check_endpoints(addresses_of(settings), self.timeout_s, settings.tls)
        return client

    def new_client(self, kind: type[AnyClient], config: "ClientConfig | None" = None) -> AnyClient:
        """A client whose endpoints are not checked. Raises InvalidRequest."""
        settings = self.connection()
        if self.directory is not None:
            from ..client._blocking.sender import sender_of

            lease = self.directory.lease()
            token = settings.token_source() if self.token_file else lease.token
            client = kind(lease.endpoint, token=token, timeout=self.timeout_s, config=config)
            sender_of(cast("Any", client)).use_directory(lease)  # `Client.local` would always create and upgrade
            return client
        tls = settings.tls or False
        return kind(
            addresses_of(settings), tls=tls, token=settings.token_source(), timeout=self.timeout_s, config=config
        )

    def check_context_applies(self) -> None:
        """Raises UsageError if the variable with endpoints would send the command for `--context` to other nodes."""
        from ..client._transport.contexts import read_context

        if self.endpoints and read_context(self.context).get("endpoints", self.endpoints) != self.endpoints:
            raise UsageError(
                f"--context {self.context} has other endpoints than RINGHOLD_ENDPOINTS: unset that variable, "
                "or choose the nodes with --endpoints"
            )

    def in_directory(self, directory: LocalDirectory, typed: Mapping[str, Any]) -> "ClientOptions":
        """The options for `--local`, which ignore the environment's connection settings. Raises CommandFailed."""
        for name in sorted(set(CONNECTION_OPTIONS).intersection(typed) - {"local", "token_file"}):
            raise UsageError(f"--local can't be combined with --{name.replace('_', '-')}")
        return self._replace(directory=directory, token_file=typed.get("token_file"))

    def in_shell(self, typed: Mapping[str, Any]) -> "ClientOptions":
        """The shell's options, overridden by those typed for one of its commands. Raises CommandFailed."""
        if self.local and "local" in typed and os.path.realpath(typed["local"]) == os.path.realpath(self.local):
            typed = {name: value for name, value in typed.items() if name != "local"}  # a suggested command has it
        for name in set(CONNECTION_OPTIONS).intersection(typed):
            message = f"--{name.replace('_', '-')} is an option of `ringhold shell` itself, which keeps its connection"
            raise UsageError(message)
        return self._replace(**typed, shell_client=None if "timeout_s" in typed else self.shell_client)

    def show(self, view: OutputView) -> None:
        show(self.output, view)


def addresses_of(settings: "ConnectionSettings") -> tuple[str, ...]:
    """The addresses of the endpoints. Raises InvalidRequest."""
    return parse_endpoints([each for each in settings.endpoints.split(",") if each.strip()] or settings.endpoints)


def as_bytes(argument: str) -> bytes:
    """The bytes of a command-line argument, which need not be valid text."""
    return os.fsencode(argument)


def without_wildcard(prefix: str | None) -> str | None:
    """Check the --prefix of an index or a deletion. The client gets it as bytes, which it takes literally."""
    if prefix:  # `--help` calls this too, and is faster without the client
        from ...core.language.keys import check_no_wildcard

        check_no_wildcard(prefix)
    return prefix


def read_input(path: str, what: str) -> bytes:
    """The content of a file, or of stdin for `-`. `what` names it in an error. Raises CommandFailed."""
    with open_input(path) as file:
        content = file.read(INPUT_BYTES_MAX + 1)
    if len(content) > INPUT_BYTES_MAX:
        name = "stdin" if path == "-" else path
        raise UsageError(f"{what} in {name} is larger than {INPUT_BYTES_MAX // MIB} MiB")
    return content


def edited_text(content: bytes, what: str) -> bytes:
    """Text that a person may have edited, as plain UTF-8. `what` names it in an error. Raises CommandFailed."""
    try:
        return utf8_text(content).encode()
    except OSError as error:
        raise cannot_read(what, error) from error


def open_input(path: str) -> AbstractContextManager[BinaryIO]:
    """Open a file, or stdin for `-`, to read bytes. Raises CommandFailed."""
    if path == "-":
        return nullcontext(sys.stdin.buffer)
    try:
        return open(path, "rb")
    except OSError as error:
        raise cannot_read(path, error) from error
