"""`make demo`: starts three local nodes, imports and indexes a data set, and reads it through different nodes.

The data set is the list of time zones in the package `tzdata`: `zone1970.tab` (zones and their countries) and
`iso3166.tab` (names of the countries), and whether each zone had summer time in some years. The cluster then runs until
Ctrl-C. With stdin closed, or with CI=true, it stops by itself.
"""

import asyncio
import itertools
import json
import os
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from importlib.resources import files
from pathlib import Path
from typing import Any, Self
from zoneinfo import ZoneInfo

from rich.console import Console
from rich.text import Text

from benchmarks.systems.servers import free_ports
from ringhold import Client
from ringhold.api.client import Set
from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.api.views.errors import CommandFailed
from ringhold.core.wire.channels import open_channel
from ringhold.node.cli.commands.dev import line_reporter, raise_if_failed
from ringhold.node.cli.processes import NodeProcesses, finishes_before, stop_on_signals
from ringhold.node.local.children import LocalNode, local_nodes

NODES = 3
WIDTH = 100
ZONE, COUNTRY, REGION = "Europe/Zurich", "BR", "Antarctica"
INDEXES = {"country": "country_codes", "region": "region", "summer_time": "summer_time", "zone": "zone"}
YEARS = range(2020, 2025)
TWO_CONDITIONS = json.dumps({"summer_time": True, "zone": ZONE})


def zones() -> Iterator[dict[str, Any]]:
    """The rows of zone1970.tab with the names of the countries."""
    folder = files("tzdata.zoneinfo")
    countries = dict(row[:2] for row in tab_rows((folder / "iso3166.tab").read_text()))
    for codes, coordinates, zone, *comment in tab_rows((folder / "zone1970.tab").read_text()):
        codes_of_zone = codes.split(",")
        yield {
            "zone": zone,
            "region": zone.partition("/")[0],
            "coordinates": coordinates,
            "country_codes": codes_of_zone,
            "countries": [countries[code] for code in codes_of_zone],
            "comment": comment[0] if comment else "",
        }


def years_of(zone: str) -> list[Set]:
    """Records that say whether the clocks of a zone differed between January and July."""
    with files("tzdata.zoneinfo").joinpath(zone).open("rb") as file:
        rules = ZoneInfo.from_file(file)
    offsets = {year: {datetime(year, month, 1, tzinfo=rules).utcoffset() for month in (1, 7)} for year in YEARS}
    return [Set(f"{it}/{zone}", json.dumps({"zone": zone, "summer_time": len(offsets[it]) > 1})) for it in YEARS]


def tab_rows(text: str) -> Iterator[list[str]]:
    return (line.split("\t") for line in text.splitlines() if line and not line.startswith("#"))


def operation(zone: dict[str, Any]) -> Set:
    """Sets the zone's name to its row as JSON."""
    return Set(zone["zone"], json.dumps(zone, ensure_ascii=False))


class PipeSafeConsole(Console):
    """A console that raises BrokenPipeError if its reader goes away, so that the nodes are stopped."""

    def on_broken_pipe(self) -> None:
        try:
            super().on_broken_pipe()
        except SystemExit:
            raise BrokenPipeError from None


class Gateway:
    """Calls one node by plain gRPC. Unlike `Client`, it does not send requests to the key's leader."""

    def __init__(self, node: LocalNode) -> None:
        self.name = node.name
        self._channel = open_channel(node.grpc)
        self._kv = kv_pb2_grpc.KVStub(self._channel)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.close()

    def get(self, key: str) -> kv_pb2.GetResponse:
        response: kv_pb2.GetResponse = self._kv.Get(kv_pb2.GetRequest(key=key.encode()), timeout=10)
        return response

    def find(self, index: str, value: str) -> list[str]:
        request = kv_pb2.GetByIndexRequest(index=index, equals=value.encode(), limit=1000)
        return [match.key.decode() for match in self._kv.GetByIndex(request, timeout=10).matches]


class Demo:
    """The steps of the demo after the nodes are ready."""

    def __init__(self, nodes: Sequence[LocalNode], console: Console) -> None:
        self._nodes = nodes
        self._console = console
        self._steps = itertools.count(1)

    def run(self) -> None:
        rows = list(zones())
        with Client([node.grpc for node in self._nodes]) as client:
            self._import(client, rows)
            self._declare_indexes(client)
            self._read()
            self._query("country", COUNTRY, self._nodes[2])
            self._query("region", REGION, self._nodes[0])
            self._show_locations(client, [row["zone"] for row in rows])
            self._query_two_conditions(client)
        self._show_commands()

    def show_nodes(self, seconds: float) -> None:
        self._step(f"{len(self._nodes)} nodes have formed a cluster, {seconds:.1f} s after their start")
        for node in self._nodes:
            self._print_line(node.name, f"gRPC {node.grpc}  HTTP {node.http}")

    def _step(self, text: str) -> None:
        self._console.print(Text(f"{next(self._steps)}. {text}", style="bold"))

    def _import(self, client: Client, rows: Sequence[dict[str, Any]]) -> None:
        began = time.perf_counter()
        client.batch([operation(row) for row in rows])
        client.batch([each for row in rows for each in years_of(row["zone"])])
        spent_ms = (time.perf_counter() - began) * 1000
        self._step(f"{len(rows)} time zones imported in {spent_ms:.0f} ms, with their summer times, synced to disk")

    def _declare_indexes(self, client: Client) -> None:
        for name, field in INDEXES.items():
            client.create_index(name, fields=[field])
        self._step(f"Indexes declared on the JSON fields {', '.join(INDEXES.values())}, and built")

    def _read(self) -> None:
        self._step(f"{ZONE} read through each of the nodes")
        for node in self._nodes:
            with Gateway(node) as gateway:
                record = gateway.get(ZONE)
            self._print_line(gateway.name, f"version {record.version}  {record.value.decode()}")

    def _query(self, index: str, value: str, node: LocalNode) -> None:
        with Gateway(node) as gateway:
            found = gateway.find(index, value)
        self._step(f"{index} = {value}, asked of one node: {len(found)} zones from all nodes, in order")
        self._print_line(node.name, "  ".join(found))

    def _query_two_conditions(self, client: Client) -> None:
        how = client.query(TWO_CONDITIONS).explain()
        wide = client.query({"summer_time": True}).count()
        self._step(f"{TWO_CONDITIONS} read through the narrower index")
        self._print_line(
            "--explain", f"index {how.index}, {how.matches} matches, {how.examined} examined; summer_time has {wide}"
        )

    def _show_locations(self, client: Client, keys: Sequence[str]) -> None:
        self._step("The hash of a key determines its partition (#), and the partition its leader")
        topology = client.admin.topology()
        locations = {key: client.admin.explain(key) for key in keys}
        for node in self._nodes:
            led = sum(partition.leader == node.name for partition in topology.partitions)
            own = sorted(key for key, place in locations.items() if place.leader == node.name)
            placed = [f"{key}#{locations[key].partition}" for key in own]
            self._print_line(node.name, f"{len(own)} keys in {led} partitions: {'  '.join(placed)}")

    def _print_line(self, node: str, text: str) -> None:
        """One line however long the text is, so that all steps fit on a screen."""
        self._console.print(Text.assemble((f"   {node}: ", "green"), text), no_wrap=True, overflow="ellipsis")

    def _show_commands(self) -> None:
        command = Path(sys.executable).with_name("ringhold")
        endpoints = ",".join(node.grpc for node in self._nodes)
        self._step(f"Open the console at http://{self._nodes[0].http}/, or try it in another terminal:")
        for line in (
            f"export RINGHOLD_ENDPOINTS={endpoints}",
            f"{command} get {ZONE}",
            f"{command} find country {COUNTRY} --values",
            f"""{command} set Mars/Olympus '{{"region": "Mars"}}'""",
            f"{command} query '{TWO_CONDITIONS}' --explain",
            f"{command} count --index region --group",
            f"{command} status",
        ):
            self._console.print(Text(f"   {line}", style="cyan"), soft_wrap=True)


async def run(folder: Path, console: Console) -> None:
    """Run the demo, then keep the nodes running until a signal or the end of stdin."""
    nodes = local_nodes(folder, free_ports(2 * NODES))
    demo = Demo(nodes, console)
    cluster = NodeProcesses(nodes=nodes, report=line_reporter(), arguments=["--log-level", "warning"])
    stop = stop_on_signals(cluster)
    began = time.perf_counter()
    async with cluster:
        if await finishes_before(cluster.wait_until_ready(), stop):
            demo.show_nodes(time.perf_counter() - began)
            await finishes_before(asyncio.to_thread(demo.run), stop)
        if not stop.is_set():
            await run_until_stopped(cluster, stop, console)
        raise_if_failed(await cluster.stop())
    console.print("   stopped")


async def run_until_stopped(cluster: NodeProcesses, stop: asyncio.Event, console: Console) -> None:
    if os.environ.get("CI") == "true" or sys.stdin is None:
        return
    console.print("\n   The cluster runs until Ctrl-C.", style="bold")
    stop_at_end_of_stdin(stop)
    if await finishes_before(cluster.wait_until_exited(), stop):
        raise CommandFailed("all nodes have ended")


def stop_at_end_of_stdin(stop: asyncio.Event) -> None:
    """Stop at the end of stdin if it is not a terminal."""
    if sys.stdin.isatty():  # reading from it would stop a background process
        return
    loop = asyncio.get_running_loop()

    def wait_for_end() -> None:
        while os.read(sys.stdin.fileno(), 1024):
            pass
        loop.call_soon_threadsafe(stop.set)

    threading.Thread(target=wait_for_end, daemon=True, name="end of stdin").start()


def main() -> int:
    os.environ.setdefault("GRPC_VERBOSITY", "error")  # no message for each node that stops
    sys.stdout.reconfigure(errors="backslashreplace")
    console = PipeSafeConsole(width=None if sys.stdout.isatty() else WIDTH, highlight=False)
    try:
        with tempfile.TemporaryDirectory(prefix="ringhold-demo-") as folder:
            asyncio.run(run(Path(folder), console))
    except (CommandFailed, RingholdError) as error:
        print(f"demo: {error}", file=sys.stderr)
        return 1
    except BrokenPipeError:
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
