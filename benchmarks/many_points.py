"""`list`, `restore --at` and `prune` with a month of points in MinIO, 30 ms away: `python -m benchmarks.many_points`.

It needs `minio` on the PATH and the extra `s3`. Uploading 518,400 files would take most of an hour, so only the first
day and the newest series have all their files. The others have their heads, which is all that is read of them.
"""

import asyncio
import io
import os
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from datetime import timedelta
from threading import Thread

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from ringhold.api import backup
from ringhold.api.backup import contents
from ringhold.api.backup.continuous.listings import TimelineReader
from ringhold.api.backup.continuous.points import BackupPoint, PointId, PointSegment, SeriesHead, SeriesSummary
from ringhold.api.backup.continuous.retention import CHECKED_SERIES
from ringhold.api.backup.continuous.series import newest_point_after
from ringhold.api.backup.continuous.series_writer import SeriesWriter
from ringhold.api.backup.continuous.states import chain_at
from ringhold.ring.access import AccessRules
from ringhold.ring.hashing import partition_of

from .errors import BenchmarkFailed

LATENCY_S = 0.03
DAYS = 30
SERIES_A_DAY = 20
POINTS_A_SERIES = 432
POINTS_A_DAY = SERIES_A_DAY * POINTS_A_SERIES
EVERY_MS = 10_000
FIRST_MS = 1_700_000_000_000
PARTITIONS = 32
KEY = backup.BackupKey(bytes(32))
RECORD = b"visits"
BUCKET = "points"
USER, PASSWORD = "ringhold-benchmark", "not-a-secret"


class TarStore:
    """Collects the files in an archive, which MinIO unpacks much faster than it takes single ones."""

    def __init__(self, archive: tarfile.TarFile) -> None:
        self._archive = archive
        self._folders: set[str] = set()

    def folders(self) -> list[str]:
        return list(self._folders)

    def write(self, name: str, content: bytes) -> None:
        self._folders.add(name.partition("/")[0])
        member = tarfile.TarInfo(name)
        member.size = len(content)
        member.mtime = int(time.time()) - 60
        self._archive.addfile(member, io.BytesIO(content))


def backup_id(day: int) -> str:
    return f"202301{day + 1:02}-000000-000-00000000"


def write_backup(destination: backup.BackupDestination, day: int) -> bytes:
    """An empty one, so that only the points take time. Returns its tag."""
    created_ms = FIRST_MS + day * POINTS_A_DAY * EVERY_MS + 1
    origin = contents.BackupOrigin("source")
    marker = 2 * day * POINTS_A_DAY + 1
    manifest = backup.BackupManifest(
        backup_id(day), None, created_ms, True, origin=origin, marker=marker, instant=b"%d" % day
    )
    files = destination.backup(manifest.id)
    segments = (contents.BackupSegment(),) * PARTITIONS
    files.write_document(contents.INVENTORY, contents.BackupInventory(manifest, (), AccessRules(), segments))
    files.write_document(contents.MANIFEST, manifest)
    return manifest.instant


def write_point(series: SeriesWriter, number: int, previous: str | None) -> str:
    series.add(contents.ArchivedRecord(RECORD, b"%d" % number, number, 1))
    home = partition_of(RECORD, PARTITIONS)
    point = BackupPoint(
        name=series.end_changes(FIRST_MS + number * EVERY_MS),
        cluster_id="source",
        base=backup_id(0),
        base_marker=1,
        journal=b"journal",
        previous=previous,
        since=max(1, 2 * number - 2),
        marker=2 * number,
        every_ms=EVERY_MS,
        frozen_step=0,
        moved_from=None,
        indexes=(),
        unready=(),
        access=AccessRules(),
        segments=tuple(PointSegment(number, number, int(each == home), number) for each in range(PARTITIONS)),
    )
    series.write_point(point)
    return point.name


def write_month(destination: backup.BackupDestination) -> str:
    """Returns the name of the last point."""
    previous, summary = None, None
    for position in range(DAYS * SERIES_A_DAY):
        day, within_day = divmod(position, SERIES_A_DAY)
        done = position * POINTS_A_SERIES
        witnessed = () if within_day else (write_backup(destination, day),)
        head = SeriesHead("source", backup_id(0), b"journal", previous, max(1, 2 * done), witnessed, before=summary)
        series = SeriesWriter(destination, head)
        if position <= SERIES_A_DAY or position >= DAYS * SERIES_A_DAY - CHECKED_SERIES:
            for number in range(done + 1, done + POINTS_A_SERIES + 1):
                previous = write_point(series, number, previous)
            summary = series.close()
        else:
            previous = PointId(series.id, POINTS_A_SERIES - 1, FIRST_MS + (done + POINTS_A_SERIES) * EVERY_MS, 1).name
            summary = SeriesSummary(FIRST_MS + (done + 1) * EVERY_MS, summary.size)
    return previous


@contextmanager
def running_minio() -> Iterator[int]:
    """Yields the port of a server with an empty bucket. Nothing of the user's own account is read."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    for name in [each for each in os.environ if each.startswith("AWS_") or each.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ.update(
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{port}",
        AWS_ACCESS_KEY_ID=USER,
        AWS_SECRET_ACCESS_KEY=PASSWORD,
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )
    settings = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with tempfile.TemporaryDirectory() as folder:
        command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", f"{folder}/objects"]
        with subprocess.Popen(command, env={"PATH": os.environ["PATH"], "HOME": folder, **settings}) as server:
            try:
                create_bucket()
                yield port
            finally:
                server.kill()


def create_bucket() -> None:
    give_up_at = time.monotonic() + 30
    with closing(boto3.client("s3")) as client:
        while True:
            try:
                client.create_bucket(Bucket=BUCKET)
            except (BotoCoreError, ClientError) as error:
                if time.monotonic() > give_up_at:
                    raise BenchmarkFailed(f"MinIO has not started: {error}") from error
                time.sleep(0.2)
            else:
                return


def delayed_port(port: int) -> int:
    """A relay that adds half of the latency in each direction. It ends with the process."""
    loop = asyncio.new_event_loop()

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while received := await reader.read(2**20):
                loop.call_later(LATENCY_S / 2, writer.write, received)
        loop.call_later(LATENCY_S, writer.close)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, requests), copy(answers, writer))

    server = loop.run_until_complete(asyncio.start_server(relay, "127.0.0.1", 0))
    Thread(target=loop.run_forever, daemon=True).start()
    return server.sockets[0].getsockname()[1]


def upload_month() -> str:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        destination = backup.BackupDestination("archive", KEY)
        destination.store = TarStore(archive)
        last = write_month(destination)
    with closing(
        boto3.client("s3", config=Config(read_timeout=150, request_checksum_calculation="when_required"))
    ) as client:
        client.put_object(Bucket=BUCKET, Key="tar", Body=packed.getvalue(), Metadata={"snowball-auto-extract": "true"})
    return last


@contextmanager
def timed(what: str) -> Iterator[None]:
    began, began_cpu = time.monotonic(), time.process_time()
    yield
    print(f"| {what} | {time.monotonic() - began:.1f} | {time.process_time() - began_cpu:.1f} |", flush=True)


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise BenchmarkFailed(f"expected {expected}, and found {found}")


def main() -> None:
    with running_minio() as port:
        last = upload_month()
        os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{delayed_port(port)}"
        place = f"s3://{BUCKET}"
        print("| | s | CPU of the command and the relay, s |\n|---|---|---|")
        with timed("`list` of a month"):
            listed = backup.list_series(backup.BackupDestination(place), all_files=False)
        expect(sum(run.points for each in listed for run in each.restorable), DAYS * POINTS_A_DAY)
        destination = backup.BackupDestination(place, KEY)
        with timed("reading a day of points for a restore"):  # one less, so that the last series is read unmerged
            chain = chain_at(destination, FIRST_MS + (POINTS_A_DAY - 1) * EVERY_MS, None, print)
        expect([int(each.value) for each in chain.records(partition_of(RECORD, PARTITIONS))], [POINTS_A_DAY - 1])
        chain.unpin()
        with timed("the poll of an idle standby"):
            expect(newest_point_after(destination, last), None)
        with timed("`prune` of a day"):
            destination = backup.BackupDestination(place)
            reader = TimelineReader(destination, ())
            backups = backup.prunable_backups(destination, keep=DAYS - 1, _reader=reader)
            series = backup.prunable_series(destination, backups, abandoned_after=timedelta(), _reader=reader)
            backup.remove_backups(destination, backups)
            backup.remove_series(destination, series)
        expect(sum(each.points for each in series), POINTS_A_DAY)
        expect(len(destination.store.folders()), (DAYS - 1) * (SERIES_A_DAY + 1))


if __name__ == "__main__":
    main()
