"""One control plane for all scenarios. Only `make kubernetes-test` runs them: their files are not named test_*.py."""

import shutil

import pytest
from kubernetes.control_plane import ControlPlane
from kubernetes.images import build_image
from kubernetes.namespace import Namespace
from kubernetes.places import LOGS, REPOSITORY, STATE


@pytest.fixture(scope="session")
def plane():
    if not STATE.is_mount():
        pytest.exit("run these tests with `make kubernetes-test`, which gives them a network of their own", 1)
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    plane = ControlPlane()
    try:
        plane.start()
        yield plane
    finally:
        plane.stop()


@pytest.fixture(scope="session")
def image(plane):
    """The name of the working tree's image."""
    return build_image(REPOSITORY)


@pytest.fixture(scope="module")
def new_namespace(plane, image):
    """Creates namespaces that enforce the restricted Pod Security Standard, and deletes them after the module."""
    created = []

    def create(name):
        created.append(Namespace(plane, name))
        created[-1].create()
        return created[-1]

    yield create
    for namespace in created:
        namespace.delete()
