"""The options that client commands share, the client that is made from them, and the examples in the help."""

import inspect
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Annotated, Any, BinaryIO, Concatenate, ParamSpec, TypeVar

import typer
from typer.core import HAS_RICH

from ..files import plain_utf8
from ..limits import MIB
from .endpoints import check_endpoints
from .errors import CommandFailed, ExitCode, cannot_read
from .output import OutputFormat, OutputView, show
from .parsers import set_options

if TYPE_CHECKING:
    from ..client import AsyncClient, Client
    from ..client._transport.contexts import ConnectionSettings

OwnOptions = ParamSpec("OwnOptions")
AnyClient = TypeVar("AnyClient", "Client", "AsyncClient")

PANEL = "Common options"
INPUT_BYTES_MAX = 8 * MIB  # above every default limit of a node

Endpoints = Annotated[
    str | None,
    typer.Option(
        "--endpoints",
        envvar="RINGHOLD_ENDPOINTS",
        metavar="HOST:PORT,…",
        help="gRPC addresses of nodes. One is enough; more are used if it is down. Default: 127.0.0.1:50051.",
        rich_help_panel=PANEL,
    ),
]
Output = Annotated[
    OutputFormat,
    typer.Option(
        "--output",
        "-o",
        metavar="FORMAT",
        help="Output format: table, json (one object per line) or plain.",
        rich_help_panel=PANEL,
    ),
]
Timeout = Annotated[
    float,
    typer.Option(
        "--timeout", metavar="SECONDS", min=0.001, help="Time limit, including retries.", rich_help_panel=PANEL
    ),
]
Context = Annotated[
    str | None,
    typer.Option(
        "--context",
        envvar="RINGHOLD_CONTEXT",
        metavar="NAME",
        help="A context in your configuration file, which names endpoints, certificates and a token.",
        rich_help_panel=PANEL,
    ),
]
TlsCaFile = Annotated[
    str | None,
    typer.Option(
        "--tls-ca-file",
        envvar="RINGHOLD_TLS_CA_FILE",
        metavar="FILE",
        help="Connect with TLS. Certificate of the CA of the nodes, or `system` for the CAs of this machine.",
        rich_help_panel=PANEL,
    ),
]
TlsCertFile = Annotated[
    str | None,
    typer.Option(
        "--tls-cert-file",
        envvar="RINGHOLD_TLS_CERT_FILE",
        metavar="FILE",
        help="Your certificate, if the nodes ask for one.",
        rich_help_panel=PANEL,
    ),
]
TlsKeyFile = Annotated[
    str | None,
    typer.Option(
        "--tls-key-file",
        envvar="RINGHOLD_TLS_KEY_FILE",
        metavar="FILE",
        help="Key of your certificate.",
        rich_help_panel=PANEL,
    ),
]


TokenFile = Annotated[
    str | None,
    typer.Option(
        "--token-file",
        envvar="RINGHOLD_TOKEN_FILE",
        metavar="FILE",
        help="File with the token of a user. If omitted, the token is RINGHOLD_TOKEN.",
        rich_help_panel=PANEL,
    ),
]


CONNECTION_SETTINGS = ("endpoints", "tls_ca_file", "tls_cert_file", "tls_key_file", "token_file")
CONNECTION_OPTIONS = (*CONNECTION_SETTINGS, "context")


@dataclass(frozen=True, slots=True)
class ClientOptions:
    """The options that all client commands have. docs/client.md says how contexts work.

    Each field is an option, except `shell_client`, which the commands of a shell share.
    """

    endpoints: Endpoints = None
    output: Output = OutputFormat.TABLE
    timeout_s: Timeout = 10.0
    context: Context = None
    tls_ca_file: TlsCaFile = None
    tls_cert_file: TlsCertFile = None
    tls_key_file: TlsKeyFile = None
    token_file: TokenFile = None
    shell_client: "Client | None" = None

    def connection(self) -> "ConnectionSettings":
        """How to connect. Raises InvalidRequest.

        The token is never an option, because other users of the machine can see those.
        """
        from ..client._transport.contexts import connection_settings

        given = {name: getattr(self, name) for name in CONNECTION_SETTINGS}
        token = None if self.token_file else os.environ.get("RINGHOLD_TOKEN")
        return connection_settings({**given, "token": token}, self.context)

    def connect(self) -> "AbstractContextManager[Client]":
        """A client for the endpoints. Raises InvalidRequest for a wrong one, Unavailable if none of them is a node."""
        if self.shell_client is not None:
            return nullcontext(self.shell_client)
        from ..client import Client

        client, settings = self.new_client(Client), self.connection()
        check_endpoints(addresses_of(settings), self.timeout_s, settings.tls)
        return client

    def new_client(self, kind: type[AnyClient]) -> AnyClient:
        """A client whose endpoints are not checked. Raises InvalidRequest."""
        settings = self.connection()
        tls = settings.tls or False
        return kind(addresses_of(settings), tls=tls, token=settings.token_source(), timeout=self.timeout_s)

    def in_shell(self, typed: Mapping[str, Any]) -> "ClientOptions":
        """These options of a shell, with those that were typed for one of its commands. Raises CommandFailed."""
        for name in set(CONNECTION_OPTIONS).intersection(typed):
            message = f"--{name.replace('_', '-')} is an option of `ringhold shell` itself, which keeps its connection"
            raise CommandFailed(message, ExitCode.USAGE)
        return replace(self, **typed, shell_client=None if "timeout_s" in typed else self.shell_client)

    def show(self, view: OutputView) -> None:
        """Print the result of the command to stdout."""
        show(self.output, view)


def addresses_of(settings: "ConnectionSettings") -> tuple[str, ...]:
    """Raises InvalidRequest."""
    from ..arguments import parse_endpoints

    return parse_endpoints([each for each in settings.endpoints.split(",") if each.strip()] or settings.endpoints)


def with_client_options(command: Callable[Concatenate[ClientOptions, OwnOptions], None]) -> Callable[..., None]:
    """Add the shared options to a command, after its own. The command gets their values as its first argument."""
    shared = [
        inspect.Parameter(each.name, inspect.Parameter.KEYWORD_ONLY, default=each.default, annotation=each.type)
        for each in fields(ClientOptions)
        if each.name != "shell_client"
    ]

    def run(ctx: Any, **given: Any) -> None:
        values = {each.name: given.pop(each.name) for each in shared}
        typed = {name: value for name, value in values.items() if ctx.get_parameter_source(name).name == "COMMANDLINE"}
        options = ClientOptions(**values) if ctx.obj is None else ctx.obj.in_shell(typed)
        command(options, **given)  # type: ignore[call-arg]

    _, *own = inspect.signature(command).parameters.values()
    context = inspect.Parameter("ctx", inspect.Parameter.KEYWORD_ONLY, annotation=typer.Context)
    set_options(run, command, [*own, context, *shared])
    return run


def as_bytes(argument: str) -> bytes:
    """The bytes of a command-line argument, which need not be valid text."""
    return os.fsencode(argument)


def optional_bytes(argument: str | None) -> bytes | None:
    return None if argument is None else as_bytes(argument)


def read_input(path: str, what: str) -> bytes:
    """The content of a file, or of stdin for `-`. `what` names it in an error. Raises CommandFailed."""
    with open_input(path) as file:
        content = file.read(INPUT_BYTES_MAX + 1)
    if len(content) > INPUT_BYTES_MAX:
        name = "stdin" if path == "-" else path
        raise CommandFailed(f"{what} in {name} is larger than {INPUT_BYTES_MAX // MIB} MiB", ExitCode.USAGE)
    return content


def edited_text(content: bytes, what: str) -> bytes:
    """Text that a person may have edited, as plain UTF-8. `what` names it in an error. Raises CommandFailed."""
    try:
        return plain_utf8(content)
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


def examples(*lines: str) -> str:
    """Command lines at the end of a help text, not re-wrapped: Markdown if Rich renders it, else Click's `\\b`."""
    if not HAS_RICH:
        return "\n".join(["\b", "Examples:", *(f"  {line}" for line in lines)])
    return "\n".join(["Examples:", "", "```shell", *lines, "```"])
