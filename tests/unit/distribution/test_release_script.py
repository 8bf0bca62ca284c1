"""What scripts/release.py refuses, and which builder of images it chooses."""

import subprocess
from pathlib import Path

import pytest

from scripts.release import ReleaseFailed, check, image_builder


def commit(folder: Path, heading: str) -> None:
    (folder / "setup.cfg").write_text("[metadata]\nversion = 1.2.3\n")
    (folder / "CHANGELOG.md").write_text(f"# Changelog\n\n{heading}\n\n## [1.2.3] - 2020-01-01\n")
    author = "-c user.name=a -c user.email=a@example.com -c commit.gpgsign=false"
    for arguments in ("init -q", "add .", f"{author} commit -q -m release"):
        subprocess.run(["git", *arguments.split()], cwd=folder, check=True)


@pytest.mark.parametrize("heading", ["## [Unreleased]", "## [1.2.3] - unreleased", "## [1.2.4] - 2026-01-31"])
def test_the_changelog_needs_the_version_with_a_date(tmp_path: Path, heading: str) -> None:
    """In its first section."""
    commit(tmp_path, heading)
    with pytest.raises(ReleaseFailed, match=r"must be `## \[1.2.3\] - YYYY-MM-DD`"):
        check(tmp_path)


def test_all_changes_must_be_committed(tmp_path: Path) -> None:
    """Otherwise the tests would run other code than the release has."""
    commit(tmp_path, "## [1.2.3] - 2026-01-31")
    check(tmp_path)
    (tmp_path / "new.py").touch()
    with pytest.raises(ReleaseFailed, match=r"new\.py"):
        check(tmp_path)


def test_a_builder_must_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A docker without an engine is passed over, and is an error if it was asked for."""
    for name, code in {"docker": 1, "buildah": 0}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\nexit {code}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    for chosen, found in {"": "buildah", "none": None}.items():
        monkeypatch.setenv("IMAGE_BUILDER", chosen)
        assert image_builder() == found
    for chosen in ("docker", "podman", "kaniko"):
        monkeypatch.setenv("IMAGE_BUILDER", chosen)
        with pytest.raises(ReleaseFailed, match=chosen):
            image_builder()
