"""Runs etcd, the API server, the controllers, the scheduler, CoreDNS and the stand-in for the kubelet."""

import json
import os
import secrets
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPSConnection

from external.kubernetes.places import (
    API_IP,
    CA_FILE,
    DNS_IP,
    LOGS,
    MACHINE_IP,
    REPOSITORY,
    SERVER_CERT_FILE,
    SERVER_KEY_FILE,
    STATE,
    TOKEN_FILE,
)

DNS_CACHE_S = 30
"""As kubeadm configures CoreDNS."""
POLL_S = 0.5
ETCD = "http://127.0.0.1:2379"
KUBECONFIG = STATE / "kubeconfig"
CONTROLLERS = """cronjob deployment disruption endpoint endpointslice garbagecollector horizontalpodautoscaling job
    namespace nodelifecycle persistentvolume-binder podgc pv-protection pvc-protection replicaset
    root-ca-cert-publisher serviceaccount statefulset taint-eviction-controller ttl-after-finished"""
CREDENTIALS = f"""
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 7'
    $new -subj /CN=test-ca -keyout ca.key -out {CA_FILE} -addext keyUsage=keyCertSign
    $new -subj /CN=kubernetes -CA {CA_FILE} -CAkey ca.key -keyout {SERVER_KEY_FILE} -out {SERVER_CERT_FILE} \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{API_IP},IP:{MACHINE_IP}
    openssl genrsa -out accounts.key 2048
"""
COREFILE = f""".:53 {{
    bind {DNS_IP}
    errors
    kubernetes cluster.local {{
        kubeconfig {KUBECONFIG} test
        ttl {DNS_CACHE_S}
    }}
    cache {DNS_CACHE_S}
    loadbalance
}}
"""


class ControlPlane:
    def __init__(self) -> None:
        self._processes: dict[str, subprocess.Popen] = {}
        self._token = secrets.token_hex(24)

    def start(self) -> None:
        self._configure()
        self.run("etcd", "--data-dir=etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}")
        self.run(
            "kube-apiserver",
            f"--etcd-servers={ETCD}",
            f"--bind-address={API_IP}",
            "--secure-port=443",
            f"--advertise-address={MACHINE_IP}",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--authorization-mode=RBAC",
            "--token-auth-file=tokens.csv",
            f"--tls-cert-file={SERVER_CERT_FILE}",
            f"--tls-private-key-file={SERVER_KEY_FILE}",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            "--disable-admission-plugins=TaintNodesByCondition",  # the stand-in's machines are ready at once
            "--feature-gates=TranslateStreamCloseWebsocketRequests=false",  # the stand-in has no SPDY
        )
        self.wait_until(self._is_ready, "the API server is ready")
        shared = [f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0"]
        controllers = [f"--controllers={','.join(CONTROLLERS.split())}", f"--flex-volume-plugin-dir={STATE}/flex"]
        controllers.append("--node-monitor-grace-period=24h")  # the stand-in sends no heartbeats
        self.run("kube-controller-manager", *shared, *controllers, f"--root-ca-file={CA_FILE}")
        self.run("kube-scheduler", *shared)
        self.run("coredns", "-conf", "Corefile")
        self.run(
            sys.executable, "-um", "external.kubernetes.kubelet", name="kubelet", PYTHONPATH=str(REPOSITORY / "tests")
        )
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        self.wait_until(lambda: self.request("GET", account)[0] == 200, "the controllers run")

    def _configure(self) -> None:
        subprocess.run(["sh", "-ec", CREDENTIALS], cwd=STATE, capture_output=True, check=True)
        self._tls = ssl.create_default_context(cafile=CA_FILE)
        TOKEN_FILE.write_text(self._token)
        (STATE / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        (STATE / "Corefile").write_text(COREFILE)
        cluster = {"server": f"https://{API_IP}", "certificate-authority": str(CA_FILE)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        }
        KUBECONFIG.write_text(json.dumps(config))
        KUBECONFIG.chmod(0o600)

    def run(self, program: str, *arguments: str, name: str = "", **variables: str) -> None:
        """Starts a program that must run until `stop`."""
        with (LOGS / f"{name or program}.log").open("wb") as log:
            self._processes[name or program] = subprocess.Popen(
                [program, *arguments],
                cwd=STATE,
                env=os.environ | {"GOGC": "400"} | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def stop(self) -> None:
        """Pods end with the PID namespace of isolate.sh."""
        for process in self._processes.values():
            process.kill()
            process.wait()

    @contextmanager
    def api_server_frozen(self) -> Iterator[None]:
        self._processes["kube-apiserver"].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._processes["kube-apiserver"].send_signal(signal.SIGCONT)
        self.wait_until(self._is_ready, "the API server is back")

    @contextmanager
    def machine_off(self, name: str) -> Iterator[None]:
        """Marks the machine as the node controller marks a silent one. The stand-in then cuts the power of its pods."""

        def set_ready(status: str) -> None:
            machine = self.get(f"/api/v1/nodes/{name}")
            machine["status"]["conditions"] = [{"type": "Ready", "status": status}]
            assert self.request("PUT", f"/api/v1/nodes/{name}/status", machine)[0] == 200

        set_ready("Unknown")
        try:
            yield
        finally:
            set_ready("True")

    def _is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz")[0] == 200
        except OSError:
            return False

    def request(self, method: str, path: str, body: dict | None = None) -> tuple[int, bytes]:
        """Much cheaper than a run of kubectl."""
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with closing(HTTPSConnection(API_IP, context=self._tls, timeout=30)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def get(self, path: str) -> dict:
        status, content = self.request("GET", path)
        assert status == 200, content
        return json.loads(content)

    def wait_until(self, condition: Callable[[], object], what: str, timeout_s: float = 180) -> None:
        began = time.monotonic()
        while not condition():
            ended = [name for name, process in self._processes.items() if process.poll() is not None]
            assert not ended, f"ended: {ended}; see {LOGS}"
            assert time.monotonic() < began + timeout_s, f"not within {timeout_s} s: {what}; see {LOGS}"
            time.sleep(POLL_S)
        print(f"{time.strftime('%X', time.gmtime())} after {time.monotonic() - began:.0f} s: {what}")
