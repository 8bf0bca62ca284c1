"""`certs`: creates the certificates for TLS. See docs/operate/security.md."""

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.api.cli.declarations import Commands, argument, option
from ringhold.api.views.errors import CommandFailed, UsageError
from ringhold.core.text.durations import duration_of

if TYPE_CHECKING:
    from ...base.tls.creation import CertificateAuthority, CreatedCertificate

DAYS_MAX = 36_500


def parse_days(given: str | int) -> int:
    """A plain number of days, or a duration of whole days such as 90d."""
    duration = duration_of(str(given))
    with suppress(ValueError):
        days = int(given) if duration is None else duration / timedelta(days=1)
        if 1 <= days <= DAYS_MAX and days == int(days):
            return int(days)
    raise typer.BadParameter(f"{given} is not a whole number of days from 1 to {DAYS_MAX}, such as 90 or 90d")


DirectoryOption = Annotated[Path, option("--dir DIR", "Directory of the CA and the certificates.")]
Days = Annotated[int, option("--days N", "Days until it expires.", parser=parse_days)]
Replace = Annotated[bool, option("--replace", "Replace an existing certificate and its key.")]
Cluster = Annotated[str | None, option("--cluster NAME", "Name of the cluster, if another tool has created the CA.")]

app = Commands("Nodes")
certs = app.group(
    "certs",
    "Create certificates for TLS.",
    "ringhold certs create-ca",
    "ringhold certs create-node node-1 10.0.0.1 db1.example.com",
    "ringhold certs create-user alice",
    shared=[],
)


@certs.subcommand("create-ca", "ringhold certs create-ca", "ringhold certs create-ca --cluster shop")
def create_ca(
    cluster: Annotated[str, option("--cluster NAME", "Name of the cluster, as in `serve --cluster`.")] = "ringhold",
    directory: DirectoryOption = Path("certs"),
    days: Days = 3_650,
) -> None:
    """Create the certificate authority (CA) of a cluster.

    It signs the certificates of nodes and users.
    """
    from ...base.tls.creation import create_authority
    from ...base.tls.errors import CertificateError
    from ...config import check_name

    try:
        created = create_authority(directory, check_name(cluster), days)
    except CertificateError as error:
        raise CommandFailed(str(error)) from error
    except ValueError as error:
        raise UsageError(f"--cluster: {error}") from error
    key = "signs certificates: keep it secret, on no node"
    report(f"the CA of the cluster {cluster}", created, certificate="for all nodes and clients", key=key)


@certs.subcommand(
    "create-node",
    "ringhold certs create-node node-1 10.0.0.1 db1.example.com",
    "ringhold certs create-node node-1 --replace",
)
def create_node(
    name: Annotated[str, argument("NAME", "Name of the node, as in `serve --name`.")],
    hosts: Annotated[
        list[str] | None,
        argument(
            "HOST",
            "DNS names and IP addresses by which clients reach the node. NAME and localhost are always included.",
        ),
    ] = None,
    *,
    directory: DirectoryOption = Path("certs"),
    days: Days = 365,
    replace: Replace = False,
    cluster: Cluster = None,
    out_dir: Annotated[Path | None, option("--out-dir DIR", "Write the files here, not next to the CA.")] = None,
) -> None:
    """Create the certificate of a node.

    With `--replace` and without HOST, the new certificate has the same hosts as the old one. The node uses it without a
    restart.
    """
    with authority(directory, name, cluster) as loaded:
        signer = dataclasses.replace(loaded, directory=out_dir or directory)
        created = signer.create_node(name, hosts or [], days, replace=replace)
    report(f"the certificate of the node {name}", created, certificate="", key="keep it secret")


@certs.subcommand("create-user", "ringhold certs create-user alice")
def create_user(
    name: Annotated[str, argument("NAME", "Name of the user.")],
    directory: DirectoryOption = Path("certs"),
    days: Days = 365,
    replace: Replace = False,
    cluster: Cluster = None,
) -> None:
    """Create the certificate of a user, for clients.

    Nodes that run with `--tls-client-auth` accept only clients with a certificate.
    """
    with authority(directory, name, cluster) as signer:
        created = signer.create_user(name, days, replace=replace)
    report(f"the certificate of the user {name}", created, certificate="", key="keep it secret")


@contextmanager
def authority(directory: Path, name: str, cluster: str | None) -> "Iterator[CertificateAuthority]":
    """The CA in `directory`, to sign a certificate for `name`. Raises CommandFailed, also for the block."""
    from ...base.tls.creation import CertificateAuthority
    from ...base.tls.errors import CertificateError
    from ...config import check_name

    try:
        check_name(name)
        if cluster is not None:
            check_name(cluster)
    except ValueError as error:
        raise UsageError(str(error)) from error
    try:
        yield CertificateAuthority.load(directory, cluster)
    except CertificateError as error:
        raise CommandFailed(str(error)) from error


def report(what: str, created: "CreatedCertificate", *, certificate: str, key: str) -> None:
    """Print what was created, in lines that fit into a terminal."""
    typer.echo(f"Created {what}, valid until {created.expires_at:%Y-%m-%d}:")
    width = max(len(str(path)) for path in (created.files.certificate, created.files.key))
    for path, note in ((created.files.certificate, certificate), (created.files.key, key)):
        typer.echo(f"  {path!s:{width}}  {note}".rstrip())
