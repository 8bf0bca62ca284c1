"""`python -m benchmarks rest`: the CPU time of the nodes for a Get by REST, against the same Get by gRPC.

Both go to the leader of their key. REST has one connection for each request in flight, and does not pipeline.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from ringhold.api.proto.ringhold.v1 import kv_pb2

from .bodies import framed
from .cases import CountedCase
from .figures import Figure, cpu
from .load import Stream
from .plan import Plan, Progress
from .report import Report
from .rounds import Comparison, measure
from .systems import RingholdCluster, running_ringhold

GRPC, REST = "gRPC", "REST"
IN_FLIGHT = (1, 32, 128)
OF_GRPC_MAX = 2.0


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    for engine in plan.engines:
        with running_ringhold(folder, engine, None) as ringhold:
            rows = measure(list(comparisons(ringhold)), plan.pace, progress)
        report.rows += rows
        for row in rows:
            ratio = row.ratio(REST, GRPC, cpu)
            report.figures.append(Figure(row.name, f"CPU time of a REST {row.title}", ratio, "of gRPC", OF_GRPC_MAX))


def comparisons(ringhold: RingholdCluster) -> Iterator[Comparison]:
    for in_flight in IN_FLIGHT:
        name, title = f"rest_get_{in_flight}_{ringhold.engine}", f"Get, {in_flight} in flight, {ringhold.engine}"
        yield Comparison(name, title, cases(ringhold, in_flight))


def cases(ringhold: RingholdCluster, in_flight: int) -> list[CountedCase]:
    cluster, gets = ringhold.cluster, ringhold.workloads.gets(in_flight)
    http_of = dict(zip(cluster.addresses, cluster.http, strict=True))

    def by_rest(stream: Stream) -> Stream:
        key = kv_pb2.GetRequest.FromString((stream.body or b"")[len(framed(b"")) :]).key
        return Stream(http_of[stream.address], f"/v1/kv/{key.decode()}", None, stream.in_flight)

    rest_gets = replace(gets, streams=lambda number: [by_rest(stream) for stream in gets.streams(number)])
    return [CountedCase(GRPC, gets, cluster), CountedCase(REST, rest_gets, cluster)]
