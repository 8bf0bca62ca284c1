"""What the other scenarios rely on: the network is closed, DNS is stale, and the stand-in acts like a kubelet."""

import json
import socket

import pytest
from external.kubernetes.places import LOGS

POD = """
apiVersion: v1
kind: Pod
metadata: {name: probed, labels: {app: probed}}
spec:
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: probed
      image: IMAGE
      command: [bash, -c, "trap 'cat /tmp/hooks; exit' TERM; sleep infinity & wait"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      readinessProbe: {exec: {command: [test, -e, /tmp/hooks]}, periodSeconds: 1}
      lifecycle:
        postStart: {exec: {command: [sh, -c, "echo started >/tmp/hooks"]}}
        preStop: {exec: {command: [sh, -c, "echo stopping >>/tmp/hooks"]}}
"""


@pytest.fixture(scope="module")
def namespace(new_namespace, image):
    namespace = new_namespace("stand-in")
    account = f"/api/v1/namespaces/{namespace.name}/serviceaccounts/default"
    namespace.plane.wait_until(lambda: namespace.plane.request("GET", account)[0] == 200, "pods can be created")
    namespace.shell(
        'kubectl create service clusterip probed --clusterip=None; kubectl create -f - <<<"$POD"',
        POD=POD.replace("IMAGE", image),
    )
    path = f"/api/v1/namespaces/{namespace.name}/endpoints/probed"
    namespace.plane.wait_until(lambda: b'"addresses"' in namespace.plane.request("GET", path)[1], "the pod is ready")
    return namespace


def test_no_route_leads_out(namespace):
    """The tests and the pods have routes only to the addresses of pods and Services."""
    assert [route["dst"] for route in json.loads(namespace.shell("ip -json route"))] == ["10.244.0.0/16"]
    routes = namespace.shell("kubectl exec probed -- cat /proc/net/route").splitlines()[1:]
    assert [route.split()[1] for route in routes] == ["0000600A", "0000F40A"]  # 10.96.0.0 and 10.244.0.0


def test_a_failed_command_fails_exec(namespace):
    """Otherwise a runbook would pass whatever happens in its pods."""
    assert namespace.shell("echo 7 | kubectl exec -i probed -- sh -c 'exit $(cat)' || echo $?") == "7\n"


def test_hooks_run_and_dns_outlasts_the_pod(namespace):
    """Both hooks run before SIGTERM, and DNS still has the address of the deleted pod."""
    name = f"probed.{namespace.name}.svc.cluster.local."
    address = socket.gethostbyname(name)
    namespace.shell("kubectl delete pod probed")
    assert socket.gethostbyname(name) == address
    assert (LOGS / "stand-in_probed_probed.log").read_text() == "started\nstopping\n"
