"""Checks whether a node with certain settings can start here, with the code that its start uses."""

import asyncio
import errno
import os
import platform
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path

from ringhold import __version__
from ringhold.api.views.errors import CommandFailed
from ringhold.api.views.output import size_text
from ringhold.core.host import system
from ringhold.core.local.locks import is_locked
from ringhold.core.text.addresses import parse_address
from ringhold.gossip.cluster_secrets import ClusterSecrets

from ...base.memory_budget import OVER_LIMIT_ADVICE, over_limit_text
from ...base.runtime.descriptors import without_reserve
from ...base.tls.credentials import is_valid_for
from ...base.tls.errors import CertificateError
from ...config import NodeConfig
from ...process import pure_protobuf
from ...process.division import (
    DivisionRefused,
    count_processes,
    fitting_processes,
    how_to_shrink,
    shifted,
    usable_cores,
)
from ...process.startup import StartupError, check_interpreter, check_new_engine, open_tls, secret_file
from ...server.listeners import AddressUnavailable, bind
from ...state.datadir.cluster_secret import SECRET_FILE, ClusterSecretError, read_cluster_secrets
from ...state.datadir.directory import IDENTITY_FILE, LOCK_FILE, Identity, clone_advice, read_identity, rename_text
from ...state.datadir.disk_space import reserve_in_bytes
from ...state.datadir.mix_ups import refusal_for_serve
from ...state.datadir.ownership import command_as, identity_status, is_foreign
from ...state.datadir.process_directories import member_directories
from ...state.storage.directory_lock import DataDirectoryError, directory_error
from ...state.storage.opening import EngineUnavailable, rocksdb_install_advice
from ...state.storage.permissions import denial_text, inaccessible_file, is_accessible, user_text
from ...state.storage.synced_position import POSITION_FILE
from ..settings import given_settings, make_config
from .findings import Finding, connection_problems, judge_certificate, judge_descriptors, judge_sync
from .node_user import NodeUser, acting_as, find_node_user
from .seeds import SILENT_SEED_ADVICE, ask_seeds

SYNCS = 21
SYNCING_S_MAX = 2.0


def machine_findings(flags: Mapping[str, str], file: Path | None) -> Iterator[Finding]:
    try:
        config = make_config(given_settings(flags, file))
    except CommandFailed as error:
        yield Finding("failure", "settings", str(error), "Correct it, and run the other checks again.")
        return
    yield Finding("ok", "settings", "they are valid")
    user = find_node_user(config)
    if refusal := refuse_other_user(config, user):
        yield refusal
        return
    if is_in_use(config.data_dir):
        yield from check_running_node(config, user)
        return
    if user is not None:
        yield Finding("ok", "user", f"files are checked as {user_text(user.uid)}, the owner of {user.evidence}")
        if file is not None:
            yield from check_user_reads(file, user, "settings")
    yield from check_versions(config)
    yield from check_processes(config)
    yield from check_memory(config)
    yield from check_seeds(config, user)
    yield from check_secret(config, user)
    yield from check_directory(config, user)
    yield from check_certificate(config, user)
    yield judge_descriptors(0, without_reserve(system.descriptors_max()))


def refuse_other_user(config: NodeConfig, user: NodeUser | None) -> Finding | None:
    """The failure if this process can't see the files as the node does. Its other findings would then be wrong."""
    try:
        with acting_as(user):
            owner = identity_status(config.data_dir)
            if owner is None or not is_foreign(owner):
                return None
    except OSError:  # root lacks the capability to change its user, as in some containers
        assert user is not None, "nothing else raises"
        owner = identity_status(config.data_dir) or user.evidence.stat()
    message = f"the node's files belong to another user, {user_text(owner.st_uid)}"
    return Finding("failure", "user", message, f"If the node runs as that user, run: {command_as(owner)}")


def check_running_node(config: NodeConfig, user: NodeUser | None) -> Iterator[Finding]:
    """That node may have got other settings by its flags, as a pod does, so most checks would wrongly blame it."""
    message = f"a node is already running on {config.data_dir.absolute()}, so no other one can start there"
    yield Finding("failure", "disk", message, "To check a running node, use `ringhold doctor cluster`.")
    identity = readable_identity(config)
    if identity and not identity.formed and identity.cluster == config.cluster:
        advice = "Its log says why, and so does `ringhold health`. Stop it to run all checks."
        yield Finding("warning", "seeds", "the running node has not formed or joined a cluster yet", advice)
        yield from check_seeds(config, user)


def readable_identity(config: NodeConfig) -> Identity | None:
    try:
        return read_identity(config.data_dir)
    except DataDirectoryError:  # `check_directory` reports it
        return None


def check_user_reads(file: Path, user: NodeUser, check: str) -> Iterator[Finding]:
    with acting_as(user):
        denial = "" if is_accessible(file, os.R_OK) else denial_text(file, file)
    if denial:
        yield Finding("failure", check, f"the node can't read {file}: {denial}", "Change that owner or mode.")


def is_in_use(directory: Path) -> bool:
    try:
        return is_locked(directory / LOCK_FILE)
    except OSError:  # `check_directory` reports a directory that can't be used
        return False


def check_versions(config: NodeConfig) -> Iterator[Finding]:
    try:
        check_interpreter()
    except StartupError as error:
        yield Finding("failure", "versions", str(error), "Do that in the environment of the node.")
        return
    if config.engine == "rocksdb" and find_spec("rocksdict") is None:
        yield Finding("failure", "versions", "RocksDB is not installed", f"To install it, {rocksdb_install_advice()}.")
    elif pure_protobuf.is_pure_python():
        yield Finding("warning", "versions", pure_protobuf.PROBLEM, pure_protobuf.REMEDY)
    else:
        yield Finding("ok", "versions", f"Ringhold {__version__}, Python {platform.python_version()}, {config.engine}")


def check_processes(config: NodeConfig) -> Iterator[Finding]:
    """Check the number of processes, and the ports of each."""
    count = 1
    try:
        count = count_processes(config)
    except DivisionRefused as error:
        yield Finding("failure", "processes", str(error), "Correct that, or set another --processes.")
    except DataDirectoryError as error:
        if config.processes != 1:  # otherwise `check_directory` says the same
            yield Finding("failure", "processes", str(error), "Correct that, or set --data-dir to another directory.")
    if count > (fitting := fitting_processes(config)):
        kept = f"{count} processes run, although this machine fits {fitting}"
        yield Finding(
            "warning", "processes", kept, f"Use a larger machine, or fewer: {how_to_shrink(config, fitting)}."
        )
    elif count > 1:
        each = size_text(config.memory.total_bytes // count)
        yield Finding("ok", "processes", f"{count} processes with {each} of memory each, on {usable_cores()} cores")
    for number in range(1, count + 1):
        yield from check_ports(shifted(config.grpc, number), shifted(config.http, number))


def check_ports(grpc: str, http: str) -> Iterator[Finding]:
    for server, address in (("gRPC", grpc), ("HTTP", http)):
        try:
            with ExitStack() as opened:
                for listener in bind(address, server):
                    opened.enter_context(listener)
        except AddressUnavailable as error:
            advice = f"Change --{server.lower()}, or stop what listens there. For a running node, use `doctor cluster`."
            yield Finding("failure", "ports", str(error), advice)
        else:
            yield Finding("ok", "ports", f"{server} can listen on {address}")


def check_memory(config: NodeConfig) -> Iterator[Finding]:
    if excess := over_limit_text(config.memory.total_bytes):
        yield Finding("warning", "memory", excess, f"{OVER_LIMIT_ADVICE}.")


def check_seeds(config: NodeConfig, user: NodeUser | None) -> Iterator[Finding]:
    """Make a request to each seed, or only connect to it if the secret or the certificate can't be used."""
    if not (seeds := config.outside_seeds):
        return
    try:
        with acting_as(user):
            secrets = ClusterSecrets(read_cluster_secrets(secret_file(config)))
        tls = open_tls(config)
    except ClusterSecretError, CertificateError:  # `check_secret` and `check_certificate` report them
        for problem in connection_problems(seeds).values():
            yield Finding("warning", "seeds", problem, SILENT_SEED_ADVICE)
        return
    identity = readable_identity(config)
    cluster_id = identity.cluster_id if identity and not identity.left else ""
    yield from asyncio.run(ask_seeds(config, seeds, cluster_id=cluster_id, secrets=secrets, tls=tls))


def check_secret(config: NodeConfig, user: NodeUser | None) -> Iterator[Finding]:
    reader = user_text(user.uid) if user else "the user of the node"
    advice = f"Set --cluster-secret-file to a file with the same content on all nodes, which only {reader} can read."
    if config.cluster_secret_file is not None:
        try:
            with acting_as(user):
                read_cluster_secrets(config.cluster_secret_file)
        except ClusterSecretError as error:
            yield Finding("failure", "secret", str(error), advice)
        else:
            yield Finding("ok", "secret", f"{config.cluster_secret_file} can be used")
    elif config.outside_seeds and not os.path.exists(secret_file(config)):
        yield Finding("failure", "secret", "a node with seeds needs the cluster secret", advice)


def check_directory(config: NodeConfig, user: NodeUser | None) -> Iterator[Finding]:
    """Check the data directory and its disk. A missing one is not created: its nearest parent is checked instead."""
    directory = config.data_dir.absolute()
    existing = next(each for each in (directory, *directory.parents) if os.path.exists(each))
    # Before the first start, systemd has yet to give the directory to the node's user.
    is_prepared = user is not None and (user.evidence == config.data_dir or os.path.exists(directory / IDENTITY_FILE))
    try:
        with acting_as(user if is_prepared else None):
            identity = read_identity(directory)
            check_readable(directory)
            sync_s, space = measure_sync_s(existing), shutil.disk_usage(existing)
    except (DataDirectoryError, OSError) as error:
        problem = directory_error(directory, error) if isinstance(error, OSError) else error
        yield Finding("failure", "disk", str(problem), "Correct that, or set --data-dir to another directory.")
        return
    if refusal := refusal_for_serve(directory, seeds=config.seeds, bootstrap_expect=config.bootstrap_expect):
        yield Finding("failure", "disk", refusal, "`serve` refuses this directory, so set another --data-dir for it.")
    try:
        check_new_engine(config.engine, identity)
    except EngineUnavailable as error:
        yield Finding("failure", "disk", str(error), "Change the setting `engine`.")
    # The directory of a node that has left its cluster gets a new node, with any settings.
    if identity and not identity.left and (identity.cluster, identity.engine) != (config.cluster, config.engine):
        message = (
            f"{directory} needs --cluster {identity.cluster} --engine {identity.engine}, but these settings differ"
        )
        yield Finding("failure", "disk", message, "Pass the same options as to `serve`, or set another --data-dir.")
    if identity and not identity.left and config.name and config.name != identity.name:
        # Only a note, because the rename may be meant.
        yield Finding("ok", "name", rename_text(identity.name, config.name), clone_advice(identity.name))
    free = f"{size_text(space.free)} are free for {directory}"
    if space.free < 2 * (reserve_bytes := reserve_in_bytes(config.disk_reserve_bytes, space.total)):
        advice = f"Free some space: below {size_text(reserve_bytes)} the node rejects writes."
        yield Finding("failure" if space.free < reserve_bytes else "warning", "disk", free, advice)
    else:
        yield Finding("ok", "disk", free)
    yield judge_sync(sync_s)


def check_readable(data_dir: Path) -> None:
    """Raises PermissionError for a file that a node opens at its start, and that this user can't read."""
    for directory in member_directories(data_dir):
        own_files = (directory / name for name in (LOCK_FILE, POSITION_FILE, SECRET_FILE, "engine"))
        denied = next((path for path in own_files if os.path.exists(path) and not is_accessible(path, os.R_OK)), None)
        if denied := denied or inaccessible_file(directory / "engine", os.R_OK):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), denied)


def measure_sync_s(directory: Path) -> float:
    """The median time to make a small append durable, in a file without a name. Raises OSError."""
    durations_s: list[float] = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while len(durations_s) < SYNCS and sum(durations_s) < SYNCING_S_MAX:
            file.write(os.urandom(4_096))
            began_at = time.monotonic()
            system.sync(file.fileno())
            durations_s.append(time.monotonic() - began_at)
    return statistics.median(durations_s)


def check_certificate(config: NodeConfig, user: NodeUser | None) -> Iterator[Finding]:
    advice = "Check the three TLS files. `ringhold certs create-node NAME HOST --replace` creates a new certificate."
    try:
        tls = open_tls(config)
        if tls is not None and config.name:
            tls.check_name(config.name)
    except CertificateError as error:
        yield Finding("failure", "certificate", str(error), advice)
        return
    if user is not None:
        for file in filter(None, (config.tls_cert_file, config.tls_key_file, config.tls_ca_file)):
            yield from check_user_reads(file, user, "certificate")
    if tls is None:
        yield judge_certificate(None, is_exposed=config.is_exposed)
        return
    yield judge_certificate(tls.expires_in_s, tls.authority_expires_in_s, is_exposed=config.is_exposed)
    for host in dict.fromkeys(parse_address(each)[0] for each in (config.grpc_address, config.http_address)):
        if not is_valid_for(tls.credentials, host):
            yield Finding("warning", "certificate", f"clients that connect to {host} reject it", advice)
