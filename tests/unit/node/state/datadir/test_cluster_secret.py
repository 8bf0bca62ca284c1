"""The file with the cluster secrets: how it is created, what is refused, and changes while the node runs."""

import asyncio
import os
from pathlib import Path

import pytest
from support.polling import poll_until

from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.state.datadir import cluster_secret
from ringhold.node.state.datadir.cluster_secret import (
    FILE_BYTES_MAX,
    SECRET_FILE,
    ClusterSecretError,
    create_cluster_secret,
    follow_secret_file,
    read_cluster_secrets,
)

SECRET = b"x" * 43
NEW_SECRET = b"y" * 64


def written(folder: Path, content: bytes, mode: int = 0o600) -> Path:
    path = folder / "secret"
    path.write_bytes(content)
    path.chmod(mode)
    return path


def test_a_created_secret_is_random_and_private(tmp_path: Path) -> None:
    """It has 32 random bytes. An existing file is not changed."""
    paths = [tmp_path / name / SECRET_FILE for name in "ab"]
    for path in paths:
        create_cluster_secret(path)
        assert path.stat().st_mode & 0o777 == 0o600
        assert [file.name for file in path.parent.iterdir()] == [SECRET_FILE]
    (a,), (b,) = map(read_cluster_secrets, paths)
    assert len(bytes.fromhex(a.decode())) == 32
    assert a != b
    create_cluster_secret(paths[0])
    assert read_cluster_secrets(paths[0]) == [a]


def test_a_file_has_one_secret_on_each_line(tmp_path: Path) -> None:
    """Spaces around a secret and empty lines do not count."""
    assert read_cluster_secrets(written(tmp_path, b"%s \r\n\n%s" % (SECRET, NEW_SECRET))) == [SECRET, NEW_SECRET]


@pytest.mark.parametrize(
    ("content", "mode", "reason"),
    [
        (b" \n\n", 0o600, "is empty"),
        (SECRET + b"\n" + SECRET[1:], 0o600, "secret 2 .* has 42 characters, but needs at least 43"),
        (SECRET * FILE_BYTES_MAX, 0o600, f"more than {FILE_BYTES_MAX} bytes"),
        (SECRET, 0o604, r"other users can read or change .* \(mode 0604\): run chmod 600"),
        (SECRET, 0o640, "other users can read or change"),
        (SECRET, 0o620, "other users can read or change"),
    ],
)
def test_an_unusable_file_is_refused_with_a_reason(content: bytes, mode: int, reason: str, tmp_path: Path) -> None:
    """A secret that others know or can guess would protect nothing."""
    with pytest.raises(ClusterSecretError, match=reason):
        read_cluster_secrets(written(tmp_path, content, mode))


def test_a_missing_file_is_refused(tmp_path: Path) -> None:
    """The message says how to create it. A folder is no file either."""
    with pytest.raises(ClusterSecretError, match="does not exist; create one with"):
        read_cluster_secrets(tmp_path / "missing")
    with pytest.raises(ClusterSecretError, match="can't be read: Is a directory"):
        read_cluster_secrets(tmp_path)
    with pytest.raises(ClusterSecretError, match="can't create"):
        create_cluster_secret(written(tmp_path, b"") / SECRET_FILE)


def test_a_file_of_root_may_be_readable_by_the_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Kubernetes mounts secrets like this. The file of another user is refused."""
    owner = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: owner + 1)
    path = written(tmp_path, SECRET, 0o440)
    if owner == 0:
        assert read_cluster_secrets(path) == [SECRET]
        path.chmod(0o444)
        with pytest.raises(ClusterSecretError, match="other users can read"):
            read_cluster_secrets(path)
        os.chown(path, 1234, -1)
    with pytest.raises(ClusterSecretError, match="belongs to another user"):
        read_cluster_secrets(path)


async def test_a_changed_file_is_used_without_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """While it can't be used, the node keeps the last secrets and logs the reason once."""
    monkeypatch.setattr(cluster_secret, "READ_EVERY_S", 0.001)
    path, secrets = written(tmp_path, SECRET), ClusterSecrets([SECRET])
    events: list[str] = []

    def log(event: str, /, **figures: object) -> None:
        events.append(event)

    async def uses_new_secret() -> bool:
        return secrets.all == (NEW_SECRET, SECRET)

    async def is_logged() -> bool:
        return bool(events)

    following = asyncio.ensure_future(follow_secret_file(path, secrets, clock=BootClock(), log=log, warn=log))
    path.chmod(0o644)
    await poll_until(is_logged)
    assert secrets.all == (SECRET,)
    path.write_bytes(NEW_SECRET + b"\n" + SECRET)
    path.chmod(0o600)
    await poll_until(uses_new_secret)
    following.cancel()
    assert events == ["cluster_secret_unusable", "cluster_secret_changed"]
