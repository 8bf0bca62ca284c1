"""Runs the deployment guide and the maintenance runbooks as printed, under steady writes. See tests/README.md."""

import argparse
import os
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from chaos.network import enter_namespaces

from .application import Application
from .machines import Machine, create_network
from .steps import STEPS, Site, deploy

LOGS = Path(__file__).parents[2] / "build" / "runbooks"


def run(steps: Sequence[str]) -> None:
    began = time.monotonic()
    network = create_network(LOGS)
    hosts = [Machine(network, f"host-{number}", f"10.0.0.{number}") for number in range(1, 5)]
    site = Site(Machine(network, "admin", "10.0.0.100"), hosts)
    deploy(site)
    with site.client("shop") as client:
        application = Application(client)
        application.load()
        print(f"deploy and load: {time.monotonic() - began:.0f} s", flush=True)
        for name in steps:
            began = time.monotonic()
            with application.running():
                STEPS[name](site)
            assert not application.failures, "\n".join([f"requests failed during {name}:", *application.failures])
            writes = f"{len(application.latencies_s)} writes, the slowest took {max(application.latencies_s):.1f} s"
            print(f"{name}: {time.monotonic() - began:.0f} s, {writes}", flush=True)
        lost = application.lost_keys()
    assert not lost, f"{len(lost)} acknowledged writes are lost, such as {lost[:10]}"
    assert not any("Traceback" in host.journal for host in hosts)
    print(f"No request failed, and all {len(application.acknowledged)} acknowledged writes are stored.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="*", help=f"{', '.join(STEPS)}; heal and decommission need add. Default: all")
    steps = parser.parse_args().steps or list(STEPS)
    if unknown := set(steps) - STEPS.keys():
        parser.error(f"unknown steps: {', '.join(unknown)}")
    os.environ["PATH"] += ":/usr/sbin"
    os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # commands start while the application's calls are running
    enter_namespaces("runbooks", sys.argv[1:])
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    print(f"Logs: {LOGS}", flush=True)
    run(steps)


if __name__ == "__main__":
    main()
