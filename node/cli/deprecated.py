"""Keeps old command lines and files working. See docs/reference/deprecated.md.

It maps the old names of settings and of the keys in the files of `recover`. For a local cluster that is started without
a cluster secret, `secret_of_local_cluster` also creates or finds one in the user's state directory.
"""

import os
import secrets
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from ...api._internal.host.system import sync
from ...api.cli.deprecated import OldKeys, with_old_keys
from ...api.cli.errors import CommandFailed

if TYPE_CHECKING:
    from ..config import NodeConfig
    from .described_settings import Given

SETTINGS = {"expect": "bootstrap_expect"}
"""The present name of a setting by the old one. The flag and the variable follow from the name."""

RECOVERY: OldKeys = {
    "best_node": "best",
    "best_position": "position",
    "data_loss": "loss",
    "missing_voters": "missing",
    "newer_unusable": "ahead",
    "removed_nodes": "dead",
    "replica_id": "number",
    "replicas": "copies",
    "start_index": "began",
    "start_term": "began_term",
    "verdict": "fate",
}


def recovery_fields(fields: object) -> object:
    """Add the old keys to a report or a plan of `recover`. They are ignored when it is read."""
    return with_old_keys(fields, RECOVERY)


def with_present_names(given: "Mapping[str, Given]") -> "dict[str, Given]":
    """The settings of one source under their present names. If it has both names, the present one counts."""
    renamed = {SETTINGS[name]: replace(setting, old_name=name) for name, setting in given.items() if name in SETTINGS}
    return renamed | {name: setting for name, setting in given.items() if name not in SETTINGS}


def warnings_about(given: "Mapping[str, Given]") -> Iterator[str]:
    """A sentence for each setting that was given under its old name."""
    for name, setting in given.items():
        if setting.old_name:
            as_flag, as_variable = f"--{name.replace('_', '-')}", f"RINGHOLD_{name.upper()}"
            present = name if setting.key else as_flag if setting.source.startswith("--") else as_variable
            yield f"{setting.origin} is deprecated: use {present}"


def secret_of_local_cluster(config: "NodeConfig", given: "Mapping[str, Given]") -> Path | None:
    """The secret file for a local cluster whose command lines predate cluster secrets. None for every other node.

    Nodes that only this machine can reach can share a file of their user, so the secret keeps its protection. Those
    that form a cluster by the old `expect` create it, under the address of the first seed. Those that join
    find it if they have this seed. Raises CommandFailed.
    """
    from ...api._internal.wire.addresses import is_loopback, parse_address
    from ..datadir.cluster_secret import SECRET_FILE

    has_secret = config.cluster_secret_file or os.path.exists(config.data_dir / SECRET_FILE)
    is_local = all(is_loopback(parse_address(each)[0]) for each in (config.grpc, config.http, *config.seeds))
    if has_secret or not is_local or all(seed == config.http_address for seed in config.seeds):
        return None
    folder = Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")) / "ringhold" / "secrets"
    files = [folder / seed for seed in config.seeds]
    if "bootstrap_expect" not in given or not given["bootstrap_expect"].old_name:
        return next(filter(os.path.exists, files), None)
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile("w", dir=folder) as new:
            print(secrets.token_hex(32), file=new, flush=True)
            sync(new.fileno())
            with suppress(FileExistsError):  # the nodes start at the same time, and the first link stays
                os.link(new.name, files[0])
    except OSError as error:
        raise CommandFailed(
            f"can't create a secret in {folder}: {error.strerror}; set --cluster-secret-file"
        ) from error
    return files[0]
