"""One control plane for all scenarios. Only `make kubernetes-test` runs them."""

import secrets
import shutil
import socket

import pytest
from external.kubernetes.control_plane import ControlPlane
from external.kubernetes.images import build_image
from external.kubernetes.namespace import Namespace
from external.kubernetes.places import LOGS, REPOSITORY, S3_ADDRESS, STATE

pytest.register_assert_rewrite("external.kubernetes.reader")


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


@pytest.fixture(scope="session")
def s3_variables(plane):
    """Starts MinIO with the bucket `backups`. Returns the text of a file with the variables of its clients."""
    user, password = secrets.token_hex(8), secrets.token_hex(16)
    (STATE / "s3" / "backups").mkdir(parents=True)
    settings = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    plane.run("minio", "server", "s3", f"--address={S3_ADDRESS}", **settings)

    def listens():
        host, port = S3_ADDRESS.split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    plane.wait_until(listens, "MinIO listens")
    return (
        f"AWS_ACCESS_KEY_ID={user}\nAWS_SECRET_ACCESS_KEY={password}\n"
        f"AWS_ENDPOINT_URL=http://{S3_ADDRESS}\nAWS_EC2_METADATA_DISABLED=true\n"
    )
