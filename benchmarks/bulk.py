"""`python -m benchmarks bulk`: records per second of `ringhold import`, from the start of the command to its end."""

import json
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

from ringhold.node.config import NodeConfig

from .errors import BenchmarkFailed
from .figures import Figure
from .plan import Plan, Progress
from .report import Report
from .servers import Cluster

RECORDS_PER_S_MIN = 10_000
CITIES = 1_000


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Each round adds new records to a cluster with the default settings. Raises BenchmarkFailed."""
    count = plan.matches
    files = [folder / f"rows-{number}.jsonl" for number in range(plan.pace.rounds)]
    for number, file in enumerate(files):
        file.write_text("".join(map(line_of, range(number * count, (number + 1) * count))))
    options = ("--partitions", str(NodeConfig.model_fields["partitions"].default))
    for engine in plan.engines:
        progress(f"{len(files)} imports of {count:,} records, {engine}")
        with Cluster(folder / engine, engine, options=options) as cluster:
            cluster.wait_until_ready()
            rate = count / median(import_s(cluster, file) for file in files)
        title = f"Import of {count:,} records with one index entry, {engine}"
        report.figures.append(Figure(f"import_{engine}", title, rate, "records/s", RECORDS_PER_S_MIN, is_at_least=True))


def line_of(number: int) -> str:
    """A row of about 100 bytes."""
    return json.dumps({"id": f"user-{number:011}", "city": f"city-{number % CITIES}", "name": "x" * 40}) + "\n"


def import_s(cluster: Cluster, file: Path) -> float:
    """The duration of one import. Raises BenchmarkFailed unless all records were stored."""
    command = [sys.executable, "-P", "-m", "ringhold", "import", str(file), "--key", "id", "--index", "city"]
    began = time.perf_counter()
    ended = subprocess.run([*command, "--endpoints", ",".join(cluster.addresses)], capture_output=True, check=False)
    if ended.returncode:
        raise BenchmarkFailed(f"the import failed: {ended.stderr.decode()}")
    return time.perf_counter() - began
