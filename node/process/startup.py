"""What a process does before its node exists: it checks the interpreter, and opens TLS, secrets and storage."""

import os
import secrets
import shlex
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ...gossip.cluster_secrets import ClusterSecrets
from ...gossip.ports import GossipTransport
from ...ring.node import first_process_name
from ...ring.topology import FEATURE_LEVEL
from ..base.runtime.descriptors import limit_descriptors
from ..base.runtime.reclaiming import limit_arenas
from ..base.tls.credentials import TlsFiles
from ..base.tls.errors import CertificateError
from ..base.tls.node_tls import NodeTls
from ..cluster.membership.running_original import OriginalSearch, copy_text
from ..cluster.membership.standalone import member_refusal, nodes_elsewhere
from ..config import NodeConfig
from ..logs import get_logger
from ..server.listeners import AddressUnavailable
from ..state.datadir.cluster_secret import (
    SECRET_FILE,
    ClusterSecretError,
    create_cluster_secret,
    read_cluster_secrets,
    restrict_access,
)
from ..state.datadir.directory import DataDirectory, Identity, clone_advice, rename_text
from ..state.datadir.directory_reuse import reuse_directory
from ..state.datadir.ownership import identity_status, is_foreign
from ..state.datadir.verification import EngineOpener, write_damage_note
from ..state.own_records.known_members import load_known_members
from ..state.own_records.rebuilt_engine import load_rebuilt_engine
from ..state.own_records.topology_store import FORMED_KEY, TOPOLOGY_KEY, stored_topology
from ..state.storage.cache import CachedEngine
from ..state.storage.directory_lock import DataDirectoryError
from ..state.storage.engine import Engine, EngineFailed
from ..state.storage.opening import EngineUnavailable, check_durable, check_installed, open_engine
from ..state.storage.permissions import account_name, user_text
from ..state.storage.replica_records import hosted_groups
from ..state.storage.sequenced import SequencedEngine
from . import pure_protobuf

STARTUP_ERRORS = (
    AddressUnavailable,
    CertificateError,
    ClusterSecretError,
    DataDirectoryError,
    EngineUnavailable,
    EngineFailed,
)
"""The errors of a start that need no traceback, because their messages say enough for the operator."""


class StartupError(Exception):
    """The node can't start. The message says why, and what to do."""


@dataclass(frozen=True, slots=True)
class OpenedDirectory:
    """The open data directory, with the node's identity and engine. `sequenced` is the engine below the row cache."""

    directory: DataDirectory
    identity: Identity
    engine: Engine
    sequenced: SequencedEngine


def prepare_process() -> None:
    """Set what the whole process needs. Raises as `check_interpreter`."""
    check_interpreter()
    if pure_protobuf.is_pure_python():
        get_logger("node").warning("protobuf_not_compiled", reason=f"{pure_protobuf.PROBLEM}. {pure_protobuf.REMEDY}")
        pure_protobuf.unify_decode_errors()
    os.umask(0o077)  # for the files of the storage engine
    limit_descriptors()
    limit_arenas()


def check_interpreter() -> None:
    """Raises StartupError if this interpreter can't run a node."""
    if not __debug__:
        raise StartupError(
            "Python runs with -O or PYTHONOPTIMIZE, which removes checks that protect the data: start it without"
        )


def open_tls(config: NodeConfig) -> NodeTls | None:
    """The TLS of the node; None if it is off. Raises CertificateError."""
    if config.tls_cert_file is None or config.tls_key_file is None or config.tls_ca_file is None:
        return None  # NodeConfig checks that none of them is set
    files = TlsFiles(config.tls_cert_file, config.tls_key_file, config.tls_ca_file)
    return NodeTls(files=files, cluster=config.cluster, client_auth=config.tls_client_auth)


def secret_file(config: NodeConfig) -> Path:
    """The file with the cluster secrets."""
    return config.cluster_secret_file or config.data_dir / SECRET_FILE


def open_cluster_secrets(config: NodeConfig) -> ClusterSecrets:
    """The secrets. A node that starts a cluster of its own creates one in its directory. Raises ClusterSecretError."""
    path = secret_file(config)
    if config.cluster_secret_file is None and not path.exists():
        if config.outside_seeds:
            raise ClusterSecretError(
                "a node with seeds needs the cluster secret: set --cluster-secret-file to a file with the same content "
                f"on all nodes. A node started without seeds creates one in its data directory, named {SECRET_FILE}"
            )
        create_cluster_secret(path)
    if config.cluster_secret_file is None:
        restrict_access(path)
    return ClusterSecrets(read_cluster_secrets(path))


def open_storage(
    directory: DataDirectory, config: NodeConfig, above_generation: int, tls: NodeTls | None, stack: AsyncExitStack
) -> OpenedDirectory:
    """Start a generation, and open the engine, or an empty one if it was lost or is damaged. `stack` closes it.

    Raises CertificateError, and DataDirectoryError, also if there are no other nodes to copy lost data from.
    """
    check_installed(config.engine)  # before the identity ties a new directory to this engine
    if config.name == first_process_name(config.name):  # a further process has the engine of the first
        check_new_engine(config.engine, directory.identity())
    stored = start_generation(directory, config, above_generation, tls)
    directory.hide_engine()
    sequenced = EngineOpener(
        directory=directory,
        identity=stored,
        seeds=[seed for seed in config.seeds if seed != config.http_address],
        open_engine=partial(open_engine, config.engine, memory=config.memory),
        random_bits=secrets.randbits,
        log=log_storage_warning,
        needs_new_engine_id=above_generation > 0,
    ).open()
    identity = complete_adoption(directory, sequenced) or stored
    engine = CachedEngine(sequenced, config.row_cache_bytes) if config.row_cache_bytes else sequenced
    stack.callback(engine.close)
    stack.callback(write_damage_note, directory, engine)
    return OpenedDirectory(directory, identity, engine, sequenced)


def check_new_engine(engine: str, stored: Identity | None) -> None:
    """Raises EngineUnavailable if the directory gets a new node, and its engine is not safe on this system."""
    if stored is None or stored.left:
        check_durable(engine)


def check_has_seeds(config: NodeConfig, opened: OpenedDirectory) -> None:
    """Raises StartupError if a standalone node's cluster has other machines. Gossip has no say in this (P11)."""
    topology = stored_topology(opened.engine, TOPOLOGY_KEY)
    if topology is None or not config.is_standalone:
        return
    others = nodes_elsewhere(topology, opened.identity.node_id, opened.identity.name)
    # A rename of this machine may have reached the topology for only some of its processes.
    others = [
        node for node in others if node.name == first_process_name(node.name) or node.http_address not in config.seeds
    ]
    if others:
        raise StartupError(member_refusal(others))


async def check_is_no_copy(
    config: NodeConfig, opened: OpenedDirectory, transport: GossipTransport, above_generation: int
) -> None:
    """Raises StartupError if the engine was rebuilt, has no replicas yet, and another process has this node's id."""
    engine = opened.engine
    is_announced = above_generation > 0  # by an earlier run of this process, which has checked
    if is_announced or load_rebuilt_engine(engine) is None or hosted_groups(engine):
        return
    # A copy may advertise the address of its original. Only one that this process is bound to is certainly its own.
    search = OriginalSearch(node_id=opened.identity.node_id, own_address=config.http, transport=transport)
    members = [member.node.http_address for member in load_known_members(engine)]
    if original_address := await search.run([*config.seeds, *members]):
        raise StartupError(copy_text(original_address))


def start_generation(
    directory: DataDirectory, config: NodeConfig, above_generation: int, tls: NodeTls | None = None
) -> Identity:
    """Increase the generation of the directory's node, at least to `above_generation` + 1, and store it.

    If the node has left its cluster, the directory gets a new node instead. An unnamed new node is named after its
    certificate. Raises DataDirectoryError, and CertificateError if the certificate is for another node.
    """
    stored = directory.identity()
    warn_of_other_user(directory.path)
    default = tls.name if tls else f"node-{secrets.token_hex(3)}"
    name = config.name or (stored.name if stored else default)
    if tls is not None:
        tls.check_name(name)
    if (  # not None: the node had left, and the directory now has a new one
        reuse_directory(directory, log_storage_warning, name=name, cluster=config.cluster, engine=config.engine)
        is not None
    ):
        return directory.start_generation()
    directory.open_identity(name=name, cluster=config.cluster, engine=config.engine)
    if stored is not None and stored.generation == 0 and not stored.formed:
        directory.renew_node_id()  # an image from the middle of the first start, which may have gone on with that id
    if stored is not None and stored.name != name:
        reason = f"{rename_text(stored.name, name)}. {clone_advice(stored.name)}"
        get_logger("node").warning("node_renamed", old_name=stored.name, new_name=name, reason=reason)
    return directory.start_generation(above_generation)


def warn_of_other_user(directory: Path) -> None:
    """Warn if this start locks out the user of the last one. It is not refused: a container may change its user."""
    owner = identity_status(directory)
    if owner is not None and is_foreign(owner):
        last, now = user_text(owner.st_uid), user_text(os.geteuid())
        chown = shlex.join(["chown", "-R", account_name(owner.st_uid) or str(owner.st_uid), str(directory)])
        reason = f"the node last ran as {last}, and now writes files as {now}. Before it runs as {last} again: {chown}"
        get_logger("node").warning("node_user_changed", reason=reason)


def complete_adoption(directory: DataDirectory, engine: Engine) -> Identity | None:
    """Store the cluster in the directory's identity, in case a crash happened after it was stored in the engine.

    Returns the directory's identity, which also changes if the engine was lost too early. Raises DataDirectoryError if
    the identity belongs to another cluster.
    """
    topology = stored_topology(engine, TOPOLOGY_KEY)
    if topology is None:
        return directory.identity()
    directory.save_cluster(topology.cluster_id, formed=engine.get(FORMED_KEY) is not None)
    return directory.pin_level(min(topology.feature_level, FEATURE_LEVEL))  # `ringhold recover` also stores topologies


def log_storage_warning(event: str, /, **figures: object) -> None:
    get_logger("storage").warning(event, **figures)
