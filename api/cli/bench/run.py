"""One run of `bench`: loads the records, measures, and deletes them."""

import asyncio
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from random import Random

from ...client import AsyncClient, Client
from ...errors import RingholdError
from ...views.errors import AbortCode, CommandFailed, error_message, exit_code_of, print_note, shell_quote
from ..options import ClientOptions
from .measurement import BenchPace, BenchResult, measure
from .workloads import BenchRecords, Workload, WorkloadDriver

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


class StopEvent(asyncio.Event):
    """Set by the first stop signal."""

    is_by_sigint = False


@contextmanager
def deleted_afterwards(client: Client, prefix: bytes) -> Iterator[None]:
    """Delete the records with a prefix after the block, however it ends. Raises CommandFailed if some may be left."""
    client.delete_range(prefix=prefix, dry_run=True)  # if the user may not delete them, none are written
    try:
        yield
    finally:
        print_note("deleting the records")
        try:
            client.delete_range(prefix=prefix)
        except RingholdError as error:
            advice = f"To delete the records that are left, run: ringhold delete --prefix {shell_quote(prefix)}"
            raise CommandFailed(f"{error_message(error)}. {advice}", exit_code_of(error)) from error


@asynccontextmanager
async def set_by_signal(stopped: StopEvent) -> AsyncIterator[None]:
    """The first stop signal in the block sets the event. On Windows an event loop has no `add_signal_handler`."""
    loop = asyncio.get_running_loop()

    def restore() -> None:
        for number, handler in before.items():
            signal.signal(number, handler)

    def stop(number: int, _frame: object) -> None:
        stopped.is_by_sigint = number == signal.SIGINT
        restore()
        loop.call_soon_threadsafe(stopped.set)

    before = {number: signal.getsignal(number) for number in STOP_SIGNALS}
    for number in STOP_SIGNALS:
        signal.signal(number, stop)
    try:
        yield
    finally:
        restore()


async def load_and_measure(
    options: ClientOptions, workload: Workload, records: BenchRecords, pace: BenchPace, stopped: StopEvent
) -> BenchResult:
    """Load the records, and run the workload. Raises the error of the client if a record can't be loaded.

    The first Ctrl-C or SIGTERM sets `stopped`. Running writes are awaited, so that none arrives after the deletion.
    """
    rng = Random()
    async with set_by_signal(stopped), options.new_client(AsyncClient) as client:
        print_note(f"loading {records.count:,} records with the prefix {shell_quote(records.prefix)}")
        for batch in records.batches(rng):
            await client.batch(batch)
            if stopped.is_set():
                raise CommandFailed("interrupted before the records were loaded", AbortCode.ABORTED)
        print_note(f"running workload {workload.name.upper()}")
        return await measure(WorkloadDriver(client=client, workload=workload, records=records, rng=rng), pace, stopped)
