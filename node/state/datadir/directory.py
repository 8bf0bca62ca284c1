"""A node's data directory: a lock against a second process, and its identity. See docs/internals/formats.md."""

import json
import os
import secrets
import stat
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any

import msgspec
from xxhash import xxh3_64_hexdigest

from ringhold.core.host.durability import write_durably
from ringhold.core.text.addresses import is_wildcard
from ringhold.gossip.core.member import GENERATION_MAX
from ringhold.ring.topology import FEATURE_LEVEL

from ..storage.directory_lock import DataDirectoryError, DirectoryLock, directory_error

FORMAT_MIN = 2
FORMAT = FEATURE_LEVEL + 1
"""The storage formats that this release opens. Each feature level has one, see `format_of_level`."""
UPGRADING_FORMAT = 0
"""Stands in the identity file while `ringhold upgrade` exchanges the files, so that no release starts on them."""
LOCK_FILE = "node.lock"
IDENTITY_FILE = "identity.json"


@dataclass(frozen=True, slots=True)
class Identity:
    """A node's identity. Its `node_id` never changes once its cluster is `formed`.

    `generation` counts the starts, and is durable before it is used.
    """

    node_id: str
    name: str
    cluster: str
    engine: str
    generation: int
    cluster_id: str = ""
    """The cluster that the node belongs to; empty before it has joined one. The engine must then have its data."""
    formed: bool = False
    """Whether the node has seen that a majority of the founding nodes had adopted the cluster.

    Before that it has served nothing. If its engine is lost then, a new node takes its place.
    """
    left: bool = False
    """Whether the cluster has removed this node. The next start on the directory creates a new node."""
    former: str = ""
    """The node id of the removed node that had this directory before.

    Such a node joins a cluster, and never creates one.
    """
    format: int = FORMAT_MIN
    """The storage format of everything in the directory. Releases refuse a format that they don't know."""


OPTIONAL_FIELDS = frozenset({"cluster_id", "formed", "left", "former"})
"""Fields that are missing in files of earlier versions."""


def format_of_level(feature_level: int) -> int:
    """The storage format that only releases with this feature level open."""
    return feature_level + 1


def rename_text(stored_name: str, name: str) -> str:
    return f"the data directory belongs to the node {stored_name}, which is renamed to {name} and keeps its identity"


def clone_advice(stored_name: str) -> str:
    """What to do if a rename is not meant. Nothing in a directory tells a renamed node from a clone of its machine."""
    return (
        f"If the directory is a copy, as in a cloned VM, this node takes the place of {stored_name}, which can then no "
        "longer start. A new node needs an empty data directory. If the copy has already run, stop it, and see "
        "docs/operate/troubleshoot.md#a-cloned-machine-took-the-place-of-a-node"
    )


def random_node_id() -> str:
    return secrets.token_hex(16)


def read_identity(directory: Path) -> Identity | None:
    """Read the identity without creating or locking the directory. None if there is none. Raises DataDirectoryError."""
    path = directory / IDENTITY_FILE
    try:
        return parse_identity(path.read_bytes())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise directory_error(directory, error) from error
    except OtherFormat as error:
        raise other_format_error(directory, *error.args) from error
    except (ValueError, RecursionError) as error:
        raise DataDirectoryError(f"the identity file {path} is damaged: {error}; restore it from a backup") from error


class DataDirectory:
    """A node's directory, created if necessary, and locked until `close`.

    Raises DataDirectoryError if it can't be used.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock = DirectoryLock(path, LOCK_FILE)
        self._changing = threading.Lock()  # a running node changes the identity from several threads

    @property
    def engine_path(self) -> Path:
        return self.path / "engine"

    def publish_http_address(self, scheme: str, host: str, port: int) -> None:
        """Write where the node listens into the lock file, for manifests/health-check.sh. Raises DataDirectoryError."""
        if is_wildcard(host):
            host = "127.0.0.1"  # `::` also accepts IPv4, and many containers have no IPv6 address to connect to
        self._lock.add_line(f"{scheme} {host} {port}")

    def hide_engine(self) -> None:
        """Take the engine's directory from other users, to whom git, zip files and some copies open it.

        The group keeps its access, by which Kubernetes shares a volume. Some file systems have no modes.
        """
        with suppress(OSError):  # the engine is new, or reports what is wrong when it is opened
            status = self.engine_path.stat()
            if status.st_mode & stat.S_IRWXO and status.st_uid == os.geteuid():  # others may depend on it otherwise
                self.engine_path.chmod(stat.S_IMODE(status.st_mode) & ~stat.S_IRWXO)

    def identity(self) -> Identity | None:
        """The identity in the directory; None if the directory is new. Raises DataDirectoryError if it is damaged."""
        return read_identity(self.path)

    def open_identity(
        self, *, name: str, cluster: str, engine: str, new_node_id: Callable[[], str] = random_node_id
    ) -> Identity:
        """The identity in the directory. A new directory gets one with generation 0. A changed name is stored.

        Raises DataDirectoryError if the directory belongs to another cluster or engine, or has an engine but no
        identity.
        """
        stored = self.identity()
        if stored is None:
            self._check_new()
            return self._store(Identity(new_node_id(), name, cluster, engine, generation=0))
        self._check_same("cluster", stored.cluster, cluster)
        self._check_same("engine", stored.engine, engine)
        return stored if stored.name == name else self._store(replace(stored, name=name))

    def start_generation(self, above: int = 0) -> Identity:
        """Increase the generation for this start. The identity must exist. Durable on return.

        The new generation is also greater than `above`, which other nodes know of this node. Raises DataDirectoryError,
        and changes nothing, if they would refuse the new generation.
        """
        stored = self.identity()
        assert stored is not None, "call open_identity first"
        assert not stored.left, "a removed node must not start"
        generation = max(stored.generation, above) + 1
        if generation > GENERATION_MAX:
            raise DataDirectoryError(
                f"the generation of this node can't be {generation}: the highest one is {GENERATION_MAX}"
            )
        return self._store(replace(stored, generation=generation))

    def save_cluster(self, cluster_id: str, *, formed: bool) -> Identity:
        """Store the id of the cluster that this node has joined, and later that it is formed. Durable on return.

        Also called at each start with what the engine contains, in case a crash came before this call. Raises
        DataDirectoryError if the node belongs to another cluster.
        """
        with self._changing:
            stored = self.identity()
            assert stored is not None, "call open_identity first"
            if stored.cluster_id not in ("", cluster_id):
                raise cluster_id_mismatch(self.path, stored.cluster_id, cluster_id)
            saved = replace(stored, cluster_id=cluster_id, formed=formed or stored.formed)
            return stored if saved == stored else self._store(saved)

    def pin_level(self, feature_level: int) -> Identity:
        """Raise the format, so that releases without this feature level refuse the directory. Durable on return."""
        assert feature_level <= FEATURE_LEVEL, "this release could not open the directory again"
        with self._changing:
            stored = self.identity()
            assert stored is not None, "call open_identity first"
            wanted = format_of_level(feature_level)
            return stored if stored.format >= wanted else self._store(replace(stored, format=wanted))

    def change_cluster(self, previous_id: str, cluster_id: str) -> Identity:
        """Durably replace the cluster id after a recovery. Idempotent.

        Raises DataDirectoryError for a third cluster.
        """
        stored = self.identity()
        if stored is not None and stored.cluster_id == cluster_id:
            return stored
        if stored is None or stored.cluster_id not in ("", previous_id):
            raise DataDirectoryError(
                f"the data directory {self.path} does not belong to the cluster with id {previous_id}"
            )
        return self._store(replace(stored, cluster_id=cluster_id, formed=True))

    def mark_left(self) -> Identity:
        """Record that the cluster has removed this node. Idempotent. Durable on return."""
        with self._changing:
            stored = self.identity()
            assert stored is not None, "call open_identity first"
            return stored if stored.left else self._store(replace(stored, left=True))

    def replace_removed_node(
        self, *, name: str, cluster: str, engine: str, new_node_id: Callable[[], str] = random_node_id
    ) -> Identity:
        """Durably store the identity of a new node in place of the removed one, whose engine must be gone."""
        stored = self.identity()
        assert stored is not None, "the directory is new"
        assert stored.left, "the node of this directory was not removed"
        self._check_new()
        return self._store(Identity(new_node_id(), name, cluster, engine, generation=0, former=stored.node_id))

    def renew_node_id(self, *, new_node_id: Callable[[], str] = random_node_id) -> Identity:
        """Give a new id to a node that belongs to no formed cluster, and has no engine left of its earlier starts.

        It may have voted, so its id is not used again. That holds even if the identity names no cluster: the directory
        may be an image from before the node joined. Durable on return.
        """
        stored = self.identity()
        assert stored is not None, "the directory is new"
        assert not stored.formed, "the node returns to its cluster"
        return self._store(replace(stored, node_id=new_node_id(), cluster_id=""))

    def close(self) -> None:
        self._lock.release()

    def _check_new(self) -> None:
        """Refuse an engine without an identity, because it has votes and data of an unknown node id."""
        if self.engine_path.is_dir() and any(self.engine_path.iterdir()):
            raise DataDirectoryError(
                f"the data directory {self.path} has an engine, but its {IDENTITY_FILE} is missing: restore it, or "
                "move the whole directory aside and start a new node, under another name"
            )

    def _check_same(self, what: str, stored: str, wanted: str) -> None:
        if stored != wanted:
            raise DataDirectoryError(f"the data directory {self.path} belongs to {what} {stored!r}, not to {wanted!r}")

    def _store(self, identity: Identity) -> Identity:
        try:
            write_durably(self.path / IDENTITY_FILE, format_identity(identity))
        except OSError as error:
            raise directory_error(self.path, error) from error
        return identity


class OtherFormat(ValueError):
    """Another version has written the identity file. The argument is its storage format."""


def format_identity(identity: Identity) -> bytes:
    """The content of the identity file: readable JSON with a checksum."""
    content = asdict(identity)
    document = {"format": content.pop("format"), "identity": content, "checksum": _checksum(content)}
    return json.dumps(document, indent=2).encode() + b"\n"


def parse_identity(text: bytes) -> Identity:
    """The inverse of `format_identity`. Raises ValueError with the reason, or RecursionError."""
    document = json.loads(text)
    if not isinstance(document, dict) or not isinstance(document.get("format"), int):
        raise ValueError("its format is unknown")
    content = document.get("identity")
    if not isinstance(content, dict) or document.get("checksum") != _checksum(content):
        raise ValueError("its checksum is wrong")
    if not FORMAT_MIN <= document["format"] <= FORMAT:
        raise OtherFormat(document["format"])
    if content.keys() | OPTIONAL_FIELDS != {field.name for field in fields(Identity)} - {"format"}:
        raise ValueError("its fields are unknown")
    try:
        return msgspec.convert(content | {"format": document["format"]}, Identity)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from error


def _checksum(content: dict[str, Any]) -> str:
    return xxh3_64_hexdigest(json.dumps(content, sort_keys=True).encode())


def other_format_error(directory: Path, version: int) -> DataDirectoryError:
    """The error for a directory whose storage format no node of this version can use."""
    if version == 1:
        return DataDirectoryError(
            f"the data directory {directory} has storage format 1: stop all nodes of the cluster, and convert "
            "their directories with `ringhold upgrade DIR...` (EARLIER_RELEASES.md)"
        )
    if version == UPGRADING_FORMAT:
        return DataDirectoryError(
            f"`ringhold upgrade` was interrupted in the data directory {directory}: run that command again"
        )
    return DataDirectoryError(
        f"the data directory {directory} has storage format {version}, and this release knows formats up to {FORMAT}: "
        "after `ringhold cluster upgrade` a node can't roll back. Start it with the newer release"
    )


def cluster_id_mismatch(directory: Path, adopted_id: str, engine_id: str) -> DataDirectoryError:
    """The error for an engine of another cluster than its directory."""
    return DataDirectoryError(
        f"the data directory {directory} belongs to the cluster with id {adopted_id}, but its engine to that with id "
        f"{engine_id}: if a recovery was interrupted here, apply the recovery plan again (ringhold recover). "
        "Otherwise restore the engine that belongs to the directory"
    )
