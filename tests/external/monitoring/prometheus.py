"""A real Prometheus with the shipped rules, on this machine."""

import json
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

import yaml
from support.monitoring import ALERTS, documented_configuration
from support.nodes import NodeProcess, wait_until
from support.ports import free_ports


@dataclass(frozen=True)
class Prometheus:
    address: str

    def get(self, path: str, **parameters: str):
        url = f"http://{self.address}/api/v1/{path}?{urlencode(parameters)}"
        try:
            with build_opener(ProxyHandler({})).open(url, timeout=30) as answer:
                return json.load(answer)["data"]
        except HTTPError as error:
            error.close()
            raise

    def values(self, query: str) -> list[float]:
        return [float(each["value"][1]) for each in self.get("query", query=query)["result"]]

    def alerts(self, job: str, state: str = "firing") -> set[str]:
        """The alerts that a cluster has had in this state at any time."""
        found = self.get("query", query=f'max_over_time(ALERTS{{job="{job}", alertstate="{state}"}}[1h])')
        return {each["metric"]["alertname"] for each in found["result"]}

    def is_ready(self) -> bool:
        try:
            return self.values("vector(1)") == [1]
        except OSError:
            return False


@contextmanager
def running_prometheus(
    folder: Path, clusters: Mapping[str, Sequence[NodeProcess]], settings: Mapping[str, dict] | None = None
) -> Iterator[Prometheus]:
    """Scrape each cluster as the manual says, in a job with its name. `settings` has additions to some jobs."""
    (documented,) = documented_configuration()["scrape_configs"]
    jobs = [
        documented
        | {"job_name": name, "static_configs": [{"targets": [node.http for node in nodes]}]}
        | (settings or {}).get(name, {})
        for name, nodes in clusters.items()
    ]
    configuration = folder / "prometheus.yaml"
    configuration.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "scrape_configs": jobs}))
    prometheus = Prometheus(f"127.0.0.1:{free_ports(1)[0]}")
    flags = {
        "config.file": configuration,
        "storage.tsdb.path": folder / "tsdb",
        "web.listen-address": prometheus.address,
    }
    command = ["prometheus", *(f"--{name}={value}" for name, value in flags.items())]
    with (folder / "prometheus.log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_until(prometheus.is_ready, "Prometheus is ready")
            yield prometheus
        finally:
            process.kill()
