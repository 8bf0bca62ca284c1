"""One cluster from the overlay `tls`, set up with the commands of the guide."""

from hashlib import sha256

import pytest
from external.kubernetes.manual import GUIDE, commands

from ringhold import Tls


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("default")  # the guide names it in the certificates
    store.create_cluster_secret()
    store.shell(commands(GUIDE, "Encrypt connections"))
    certs = store.folder / "certs"
    store.client_options["tls"] = Tls(
        ca_file=certs / "ca.crt", cert_file=certs / "alice.crt", key_file=certs / "alice.key"
    )
    store.wait_for_pods(3)
    return store


def test_grpc_and_rest_by_the_name_of_the_service(store):
    """The certificates are valid for ringhold.NAMESPACE."""
    with store.client() as client:
        client.set("user/1", "Ada")
    curl = "curl -sS --fail-with-body --cacert certs/ca.crt --cert certs/alice.crt --key certs/alice.key"
    assert store.shell(f"{curl} https://ringhold.{store.name}:50052/v1/kv/user/1") == "Ada"


def test_a_pod_has_only_its_own_key(store):
    """No node can read the private key of another."""
    for name in store.pods():
        assert store.private_keys(name) == {sha256((store.folder / "certs" / f"{name}.key").read_bytes()).hexdigest()}
