"""Reads connection settings from a URL, the environment, or the file of named contexts that the command line shares."""

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from ringhold.core.host.files import read_utf8
from ringhold.core.wire.access_requests import check_token

from ...errors import InvalidRequest, Reason
from .tls import Tls

URL_SCHEME = "ringhold://"
DEFAULT_ENDPOINT = "127.0.0.1:50051"
SYSTEM_AUTHORITIES = "system"
"""The value of `tls_ca_file` that selects the system's CAs, as for PostgreSQL's `sslrootcert`."""

FILE_BYTES_MAX = 1024 * 1024
TOKEN_FILE_BYTES_MAX = 4_096


@dataclass(frozen=True, slots=True)
class ConnectionSettings:
    """How to connect to a cluster. `endpoints` are separated by commas."""

    endpoints: str = DEFAULT_ENDPOINT
    tls_ca_file: str | None = None
    tls_cert_file: str | None = None
    tls_key_file: str | None = None
    token_file: str | None = None
    token: str | None = field(default=None, repr=False)

    @property
    def tls(self) -> Tls | None:
        """The TLS settings, or None if no TLS file is set."""
        if not (self.tls_ca_file or self.tls_cert_file or self.tls_key_file):
            return None
        authority = None if self.tls_ca_file == SYSTEM_AUTHORITIES else self.tls_ca_file
        return Tls(authority, self.tls_cert_file, self.tls_key_file)

    def read_token(self) -> str | None:
        """The token, or the content of its file. Raises InvalidRequest if the file can't be read."""
        if self.token is not None or self.token_file is None:
            return self.token
        return read_text(Path(self.token_file), TOKEN_FILE_BYTES_MAX).strip()

    def token_source(self) -> str | Callable[[], str] | None:
        """What a client takes: the token, or a function that reads its file again. Raises InvalidRequest."""
        token = check_token(self.read_token())
        if self.token is not None or self.token_file is None or not os.path.isfile(self.token_file):
            return token  # a pipe can be read only once
        path = Path(self.token_file).absolute()
        return lambda: read_text(path, TOKEN_FILE_BYTES_MAX).strip()


FILES = tuple(each.name for each in fields(ConnectionSettings) if each.name.endswith("_file"))


def connection_settings(given: Mapping[str, str | None], context: str | None) -> ConnectionSettings:
    """The settings of a context, with those that are `given` in their place.

    If `context` is None, the file's default context applies, but only if no endpoints are given: a token must not be
    sent to another cluster. Raises InvalidRequest if the file is invalid or has no such context.
    """
    present: dict[str, str | None] = {name: value for name, value in given.items() if value}
    if "token_file" in present:
        present.setdefault("token", None)  # instead of the token of the context
    stored = read_context(context) if context or "endpoints" not in present else {}
    return ConnectionSettings(**{**stored, **present})


def environment_settings(environment: Mapping[str, str] = os.environ) -> ConnectionSettings:
    """The settings in the variables RINGHOLD_ENDPOINTS, RINGHOLD_TOKEN and so on, and in the file with contexts."""
    given = {each.name: environment.get(f"RINGHOLD_{each.name.upper()}") for each in fields(ConnectionSettings)}
    return connection_settings(given, environment.get("RINGHOLD_CONTEXT"))


def url_settings(url: str) -> ConnectionSettings:
    """The settings in a URL, or those of the environment if it has none. No error repeats it: it may have a token.

    >>> found = url_settings("ringhold://:s3cret@a:50051,[::1]:50051/?tls_ca_file=system")
    >>> found.endpoints, found.token, found.tls_ca_file
    ('a:50051,[::1]:50051', 's3cret', 'system')
    """
    from urllib.parse import unquote  # `urlsplit` takes only one host

    location, _, query = url.removeprefix(URL_SCHEME).partition("?")
    credentials, _, endpoints = location.removesuffix("/").rpartition("@")
    if credentials and not credentials.startswith(":"):
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"a URL has no user, only a token: {URL_SCHEME}:TOKEN@host:port")
    if "/" in endpoints or "#" in url:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "a URL has neither a path nor a fragment after its endpoints")
    given = {"endpoints": endpoints, "token": unquote(credentials[1:])}
    for parameter in filter(None, query.split("&")):
        name, _, value = parameter.partition("=")
        if name not in (*FILES, "context") or name in given or not value:  # a typing error must not turn TLS off
            known = ", ".join([*FILES, "context"])
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"a URL may have each of these once, with a value: {known}")
        given[name] = unquote(value)
    if any("\0" in value for value in given.values()):
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "a URL has no NUL character")
    if not any(given.values()):
        return environment_settings()
    context = given.pop("context", None)
    if not endpoints and context is None:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "a URL with a token or files needs endpoints, or a context")
    return connection_settings(given, context)


def contexts_file(environment: Mapping[str, str] = os.environ) -> Path:
    """`config.toml` in the user's directory for configuration, or the file that RINGHOLD_CONTEXTS_FILE names."""
    try:
        home = Path.home()
    except RuntimeError:  # a container's user can lack a home directory; Docker gives such a user this one
        home = Path("/")
    directory = Path(environment.get("XDG_CONFIG_HOME") or home / ".config")
    return Path(environment.get("RINGHOLD_CONTEXTS_FILE") or directory / "ringhold" / "config.toml")


def read_context(name: str | None) -> dict[str, Any]:
    """The settings of a context, or of the default one. Empty if no name is given and there is no default context."""
    path = contexts_file()
    if name is None and not path.exists():
        return {}
    default, contexts = read_contexts(path)
    chosen = name or default
    if chosen is None:
        return {}
    if chosen not in contexts:
        known = ", ".join(sorted(contexts)) or "none"
        raise invalid(path, f"there is no context {chosen!r}; known contexts: {known}")
    return contexts[chosen]


def read_contexts(path: Path) -> tuple[str | None, dict[str, dict[str, Any]]]:
    """The name of the default context, and the settings of all contexts. Raises InvalidRequest."""
    import tomllib  # most applications have no such file, and it would slow down their start

    from ringhold.core.text.escaping import toml_problem

    try:
        document = tomllib.loads(read_text(path, FILE_BYTES_MAX))
    except (ValueError, RecursionError) as error:  # as in node/cli/settings.py
        raise invalid(path, toml_problem(error)) from error
    contexts = document.pop("contexts", {})
    default = document.pop("context", None)
    if document or not isinstance(contexts, dict) or not isinstance(default, str | None):
        raise invalid(path, "it has the key `context`, the name of the default context, and tables [contexts.NAME]")
    return default, {name: settings_of(path, name, settings) for name, settings in contexts.items()}


def settings_of(path: Path, name: str, settings: object) -> dict[str, Any]:
    """The settings in one table. The names of files are relative to the directory of `path`."""
    known = {each.name for each in fields(ConnectionSettings)}
    if not isinstance(settings, dict) or not known.issuperset(settings):
        raise invalid(path, f"context {name!r} may have {', '.join(sorted(known))}")
    found = dict(settings)
    if isinstance(endpoints := found.get("endpoints"), Sequence) and not isinstance(endpoints, str):
        found["endpoints"] = ",".join(map(str, endpoints))
    if not all(isinstance(value, str) for value in found.values()):
        raise invalid(path, f"the settings of context {name!r} are strings")
    for key in FILES:
        if key in found and found[key] != SYSTEM_AUTHORITIES:
            found[key] = str(path.parent / home_expanded(path, found[key]))
    return found


def home_expanded(path: Path, file: str) -> Path:
    """Expands `~` in the name of a context's file. Raises InvalidRequest for unknown users."""
    try:
        return Path(file).expanduser()
    except RuntimeError as error:
        raise invalid(path, f"{file!r} is in the home directory of an unknown user") from error


def read_text(path: Path, bytes_max: int) -> str:
    """Reads a small UTF-8 file. Raises InvalidRequest if it can't be read or is too large."""
    try:
        return read_utf8(path, bytes_max)
    except OSError as error:
        raise invalid(path, error.strerror or str(error)) from error


def invalid(path: Path, reason: str) -> InvalidRequest:
    return InvalidRequest(Reason.ARGUMENT_INVALID, f"{path} can't be used: {reason}")
