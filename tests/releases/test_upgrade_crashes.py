"""`ringhold upgrade` survives kill -9 before each of its changes of a file.

The tests take every n-th of these steps, and `make upgrade-crashes` takes all.
"""

import shutil
from itertools import count

import pytest
from releases.stopped_clusters import ENGINES, unpack_cluster
from releases.upgraded_folders import files_of, format_of, is_killed_at, stored_records, upgrade
from support.releases import RELEASE_0_1_FORMAT_1

from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.storage.directory_lock import DataDirectoryError

pytestmark = pytest.mark.long

SOME_OR_ALL = pytest.mark.parametrize(
    ("engine", "stride"),
    [("sqlite", 19), *(pytest.param(engine, 5, marks=pytest.mark.exhaustive) for engine in ENGINES)],
    indirect=["stride"],
)


@pytest.fixture
def stride(request):
    return 1 if request.config.getoption("--every-step") else request.param


def killed_clusters(tmp_path, engine, stride, arguments):
    """Yields a cluster for each step at which the command was killed, and the files that it had in format 1.

    Two of the three nodes are enough for every order of steps.
    """
    cluster = unpack_cluster(tmp_path / "cluster", RELEASE_0_1_FORMAT_1, engine)
    shutil.rmtree(cluster.folder / "node-3")
    old_files = [files_of(directory) for directory in cluster.directories]
    if arguments:
        assert upgrade("--yes", cluster.folder) == 0
    start = shutil.copytree(cluster.folder, tmp_path / "start")
    for step in count(stride // 2, stride):
        if not is_killed_at(step, "--yes", *arguments, cluster.folder):
            assert step > 10
            return
        yield cluster, old_files
        shutil.rmtree(cluster.folder)
        shutil.copytree(start, cluster.folder)


def assert_one_release_at_most_starts(cluster):
    """And this one only if all folders have all their new data."""
    formats = {format_of(directory) for directory in cluster.directories}
    assert not (1 in formats and max(formats) > 1)
    for directory in cluster.directories:
        if format_of(directory) <= 1:
            folder = DataDirectory(directory)
            with pytest.raises(DataDirectoryError, match="ringhold upgrade"):
                folder.identity()
            folder.close()
    if max(formats) > 1:
        assert stored_records(cluster.directories, cluster.engine) == cluster.notes["records"]


@SOME_OR_ALL
def test_a_killed_upgrade_is_completed_or_reverted(engine, stride, tmp_path):
    """Both work from every step, and the old files stay as they were."""
    for cluster, old_files in killed_clusters(tmp_path, engine, stride, []):
        assert_one_release_at_most_starts(cluster)
        copy = shutil.copytree(cluster.folder, tmp_path / "copy", symlinks=True)
        assert upgrade("--yes", "--revert", copy) == 0
        assert [files_of(copy / directory.name) for directory in cluster.directories] == old_files
        shutil.rmtree(copy)
        assert upgrade("--yes", cluster.folder) == 0
        assert min(map(format_of, cluster.directories)) > 1
        assert stored_records(cluster.directories, engine) == cluster.notes["records"]
        assert [files_of(directory / "format-1") for directory in cluster.directories] == old_files


@SOME_OR_ALL
def test_a_killed_revert_is_completed(engine, stride, tmp_path):
    """No upgrade takes its half-deleted files for complete ones."""
    for cluster, old_files in killed_clusters(tmp_path, engine, stride, ["--revert"]):
        assert_one_release_at_most_starts(cluster)
        if 0 in map(format_of, cluster.directories):
            assert upgrade("--yes", cluster.folder) == 1
        assert upgrade("--yes", "--revert", cluster.folder) == 0
        assert [files_of(directory) for directory in cluster.directories] == old_files


@pytest.mark.parametrize("stride", [7, pytest.param(3, marks=pytest.mark.exhaustive)], indirect=True)
def test_a_killed_deletion_is_completed(stride, tmp_path):
    """The old data of a folder is there completely, or not at all."""
    for cluster, old_files in killed_clusters(tmp_path, "sqlite", stride, ["--delete-old"]):
        for directory, files in zip(cluster.directories, old_files, strict=True):
            assert files_of(directory / "format-1") in (files, {})
        assert upgrade("--yes", "--delete-old", cluster.folder) == 0
        assert not [*cluster.folder.glob("*/format-1"), *cluster.folder.glob("*/upgrade.new")]
        assert stored_records(cluster.directories, "sqlite") == cluster.notes["records"]
