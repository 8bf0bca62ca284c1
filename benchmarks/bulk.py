"""`python -m benchmarks bulk`: records per second of `ringhold import` and `ringhold export`, from start to exit.

etcd loads the same rows in the same rounds, without an index. etcdctl has no command for that, so its load is
what a script would send: transactions of 128 puts.
"""

import json
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import islice
from pathlib import Path

import grpc

from ringhold.api._internal.wire.channels import open_channel

from . import etcd
from .errors import BenchmarkFailed
from .etcd import EtcdServers, field
from .figures import Figure, Row, Run, percentiles, rate
from .plan import Plan, Progress
from .report import Report
from .servers import Cluster, Servers
from .systems import ETCD, check_installed, name_of, running_etcd

IMPORTED_PER_S_MIN = 25_000
EXPORTED_PER_S_MIN = 100_000
EXPORT_FORMATS = ("jsonl", "csv", "parquet")
CITIES = 1_000
TRANSACTIONS_IN_FLIGHT = 8
IMPORT_OPTIONS = ("--key", "id", "--index", "city")


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Each round adds new records. Then all of them are exported, once in each format. Raises BenchmarkFailed."""
    count, total = plan.matches, plan.matches * plan.pace.rounds
    with ExitStack() as stack:
        clusters = {name_of(each): running_cluster(stack, folder / each, each) for each in plan.engines}
        loads: dict[str, Callable[[Path, int], Run]] = {
            name: partial(import_run, each) for name, each in clusters.items()
        }
        if not plan.ringhold_only and check_installed(etcd.is_installed(), ETCD, progress):
            loads[ETCD] = partial(etcd_run, running_etcd(stack, folder))
        runs: dict[str, list[Run]] = {name: [] for name in loads}
        for first in range(0, total, count):
            progress(f"import of rows {first:,} to {first + count:,}")
            write_rows(folder / "rows.jsonl", range(first, first + count))
            for name, load in loads.items():
                runs[name].append(load(folder / "rows.jsonl", count))
        report.rows.append(Row("import", f"Import of {count:,} records with one index entry", runs))
        for form in EXPORT_FORMATS:
            progress(f"export as {form}")
            file = folder / f"export.{form}"
            exports = {name: [export_run(each, file, total)] for name, each in clusters.items()}
            report.rows.append(Row(f"export_{form}", f"Export of {total:,} records as {form}", exports))
    for row in report.rows:
        target = IMPORTED_PER_S_MIN if row.name == "import" else EXPORTED_PER_S_MIN
        for engine in plan.engines:
            name, title, found = f"{row.name}_{engine}", f"{row.title}, {engine}", row.median(name_of(engine), rate)
            report.figures.append(Figure(name, title, found, "records/s", target, is_at_least=True))


def running_cluster(stack: ExitStack, folder: Path, engine: str, flags: Iterable[str] = ()) -> Cluster:
    """A cluster with the default settings, except for `flags`."""
    cluster = stack.enter_context(Cluster(folder, engine, options=list(flags)))
    cluster.wait_until_ready()
    return cluster


def key_text(number: int) -> str:
    return f"user-{number:011}"


def line_of(number: int) -> str:
    """A row of about 100 bytes."""
    return f'{{"id": "{key_text(number)}", "city": "city-{number % CITIES}", "name": "{"x" * 40}"}}\n'


def write_rows(file: Path, numbers: Iterable[int]) -> None:
    with file.open("w") as rows:
        rows.writelines(map(line_of, numbers))


def keys_and_rows(file: Path) -> Iterator[tuple[bytes, bytes]]:
    with file.open("rb") as rows:
        for row in rows:
            yield json.loads(row)["id"].encode(), row.rstrip()


def measured(servers: Servers, count: int, work: Callable[[], None]) -> Run:
    """The latency is the duration of the work. The client is this process, and the commands that it has waited for."""

    def client_cpu_s() -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.process_time() + children.ru_utime + children.ru_stime

    server_s, client_s, began = servers.cpu_s(), client_cpu_s(), time.perf_counter()
    work()
    seconds = time.perf_counter() - began
    return Run(count, seconds, servers.cpu_s() - server_s, percentiles([seconds * 1e6]), client_cpu_s() - client_s)


def command_of(cluster: Cluster, *arguments: str) -> list[str]:
    """The command prints only its number of records."""
    options = ("--endpoints", ",".join(cluster.addresses), "--timeout", "60", "--output", "plain")
    return [sys.executable, "-P", "-m", "ringhold", *arguments, *options]


def run_command(cluster: Cluster, count: int, *arguments: str) -> None:
    """Raises BenchmarkFailed unless the command reports `count` records."""
    ended = subprocess.run(command_of(cluster, *arguments), capture_output=True, text=True, check=False)
    if ended.returncode or ended.stdout != f"{count}\n":
        raise BenchmarkFailed(f"the {arguments[0]} of {count} records failed: {ended.stdout}{ended.stderr}")


def import_run(cluster: Cluster, file: Path, count: int) -> Run:
    return measured(cluster, count, lambda: run_command(cluster, count, "import", str(file), *IMPORT_OPTIONS))


def export_run(cluster: Cluster, file: Path, count: int) -> Run:
    return measured(cluster, count, lambda: run_command(cluster, count, "export", str(file)))


def etcd_run(servers: EtcdServers, file: Path, count: int) -> Run:
    """Raises grpc.RpcError."""
    puts = (field(2, field(2, field(1, key) + field(2, row))) for key, row in keys_and_rows(file))
    transactions = iter(lambda: b"".join(islice(puts, etcd.TRANSACTION_KEYS_MAX)), b"")
    with open_channel(servers.leader()) as channel, ThreadPoolExecutor(TRANSACTIONS_IN_FLIGHT) as threads:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{etcd.SERVICE}/Txn")

        def load() -> None:
            list(threads.map(partial(call, timeout=etcd.IMPORT_TIMEOUT_S), transactions))

        return measured(servers, count, load)
