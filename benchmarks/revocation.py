"""`python -m benchmarks revocation`: for how long nodes still serve a user who is being deleted."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from ringhold import Client, DeleteUser
from ringhold.api._internal.wire.channels import open_channel
from ringhold.api.proto.ringhold.v1 import kv_pb2_grpc

from .bodies import VALUE, get_request
from .errors import BenchmarkFailed
from .figures import Durations, Figure
from .plan import Plan, Progress
from .report import Report
from .servers import Cluster
from .workloads import RPC_TIMEOUT_S

KEY = b"key"
CALLERS_PER_NODE = 2
CHANGES_PER_ROUND = 4
LOAD_BEFORE_S = 0.5
DELAY_S_MAX = 1.0
REQUESTS_PER_S_MIN = 1_000


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Delete a user again and again, while the user reads through all nodes. Raises BenchmarkFailed."""
    with Cluster(folder, plan.engines[-1]) as cluster:
        cluster.wait_until_ready()
        with Client(cluster.addresses) as client:
            client.set(KEY, VALUE)
            token = client.admin.create_user("root", roles=["admin"])
        progress("deleting users under load")
        with Client(cluster.addresses, token=token) as admin:
            runs = [revoke(admin, cluster.addresses) for _ in range(CHANGES_PER_ROUND * plan.pace.rounds)]
    delays = Durations("revocation", "deleting a user until all nodes refuse it", [delay_s for delay_s, _ in runs])
    load = min(rate for _, rate in runs)
    report.durations.append(delays)
    report.figures += [
        Figure("revocation", "Longest delay of a revocation", delays.worst_s, "s", DELAY_S_MAX),
        Figure("load", "Lowest load during a revocation", load, "requests/s", REQUESTS_PER_S_MIN, is_at_least=True),
    ]


def revoke(admin: Client, addresses: Sequence[str]) -> tuple[float, float]:
    """Seconds from the call that deletes a user until the last node refuses it, and the user's requests per second."""
    token, callers = admin.admin.create_user("reader", roles=["admin"]), [*addresses] * CALLERS_PER_NODE
    with ThreadPoolExecutor(len(callers)) as pool:
        began = time.perf_counter()
        reading = [pool.submit(read_until_refused, address, token) for address in callers]
        time.sleep(LOAD_BEFORE_S)
        changed_at = time.perf_counter()
        admin.admin.change_access(DeleteUser("reader"))
    results = [each.result() for each in reading]
    ended = max(refused_at for refused_at, _ in results)
    return ended - changed_at, sum(count for _, count in results) / (ended - began)


def read_until_refused(address: str, token: str) -> tuple[float, int]:
    """The time of the first refusal, and the number of reads before it. Raises BenchmarkFailed."""
    count, give_up_at = 0, time.perf_counter() + RPC_TIMEOUT_S
    with open_channel(address) as channel:
        get = kv_pb2_grpc.KVStub(channel).Get
        try:
            while time.perf_counter() < give_up_at:
                get(get_request(KEY), timeout=RPC_TIMEOUT_S, metadata=[("authorization", f"Bearer {token}")])
                count += 1
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.UNAUTHENTICATED or not count:
                raise BenchmarkFailed(f"a read failed: {error}") from error
            return time.perf_counter(), count
    raise BenchmarkFailed(f"{address} still serves a deleted user")
