"""Addresses and folders within the namespaces of isolate.sh."""

import os
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
STATE = REPOSITORY / "build" / "kubernetes" / "state"
"""In memory, and private to each run."""
LOGS = Path(os.environ.get("KUBERNETES_LOGS", STATE.with_name("logs")))
CA_FILE = STATE / "ca.crt"
SERVER_CERT_FILE = STATE / "server.crt"
SERVER_KEY_FILE = STATE / "server.key"
TOKEN_FILE = STATE / "admin.token"

MACHINE_IP = "10.244.0.1"
API_IP = "10.96.0.1"
"""The address of the Service `kubernetes`. The API server listens on it, because no kube-proxy runs."""
DNS_IP = "10.96.0.10"
S3_ADDRESS = "10.96.0.20:9000"
KUBELET_PORT = 10250
ZONE_LABEL = "topology.kubernetes.io/zone"


def pod_folder(uid: str) -> Path:
    """Has the pod's network namespace as `net`, and its volumes."""
    return STATE / "pods" / uid


def volume_folder(name: str) -> Path:
    return STATE / "volumes" / name


def image_folder(reference: str) -> Path:
    return STATE / "images" / reference.replace("/", "_").replace(":", "_")
