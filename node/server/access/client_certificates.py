"""The user for whom the certificate of a client was issued."""

from collections.abc import Iterable, Mapping
from typing import Protocol

from ...tls.node_tls import subject_of_caller
from ...tls.subject import Subject


class AuthenticatedCall(Protocol):
    """The context of a call, on either gRPC server."""

    def auth_context(self) -> Mapping[str, Iterable[bytes]]: ...


def certificate_user(context: AuthenticatedCall, cluster: str) -> str | None:
    """The name of the user for whom the client's certificate was issued.

    None without a certificate, or with one of a node or of another cluster. gRPC has verified that the CA in
    `tls_ca_file` has signed it. Nodes ask for certificates only with `tls_client_auth`.
    """
    return user_of_certificate(subject_of_caller(context.auth_context()), cluster)


def user_of_certificate(owner: Subject | None, cluster: str) -> str | None:
    """The name of the user whom a certificate belongs to. None if it belongs to a node or to another cluster."""
    is_user = owner is not None and (owner.cluster, owner.kind) == (cluster, "user")
    return owner.name if owner is not None and is_user else None
