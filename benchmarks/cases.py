"""Cases that h2load drives: against servers that count their answers, and against the echo servers."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import replace

from .echo import path_of
from .errors import InvalidRun
from .figures import Run, percentiles, rate
from .load import LoadResult, Stream, send
from .rounds import Case
from .servers import CountingServers, EchoServers
from .workloads import Workload

ECHO = "echo"
ATTEMPTS_MAX = 5
"""Attempts at one run while leaders move."""

FRAME_HEADER_BYTES = 5
PROBE_REQUESTS_PER_SLOT = 10


class H2loadCase(ABC):
    """A case that learns, from a short probe and from each run, how many requests fill the requested time."""

    def __init__(self, system: str) -> None:
        self.system = system
        self._per_slot_per_s: float | None = None

    @abstractmethod
    def send(self, number: int, requests_per_slot: int) -> Run:
        """Send `requests_per_slot` requests for each one in flight. `number` is the round. Raises InvalidRun."""

    def run(self, number: int, seconds: float) -> Run:
        """Raises InvalidRun."""
        if self._per_slot_per_s is None:
            self._send_and_calibrate(number, PROBE_REQUESTS_PER_SLOT)
        return self._send_and_calibrate(number, self._requests_per_slot(seconds))

    def _requests_per_slot(self, seconds: float) -> int:
        assert self._per_slot_per_s is not None
        return max(PROBE_REQUESTS_PER_SLOT, round(self._per_slot_per_s * seconds))

    def _send_and_calibrate(self, number: int, requests_per_slot: int) -> Run:
        found = self.send(number, requests_per_slot)
        self._per_slot_per_s = requests_per_slot / found.seconds
        return found


class CountedCase(H2loadCase):
    """A case against servers that count calls.

    A run is valid only if the servers counted every request as successful, and no other requests.
    """

    def __init__(self, system: str, workload: Workload, servers: CountingServers) -> None:
        super().__init__(system)
        self._workload = workload
        self._servers = servers

    def send(self, number: int, requests_per_slot: int) -> Run:
        """Repeat the run if a leader moved during it, because some requests were then forwarded. Raises InvalidRun."""
        for _ in range(ATTEMPTS_MAX):
            streams = self._workload.streams(number)
            found = self._run_streams(streams, requests_per_slot)
            if self._workload.streams(number) == streams:
                return found
        raise InvalidRun(f"{self._workload.title}: leaders moved during {ATTEMPTS_MAX} runs in a row")

    def _run_streams(self, streams: Sequence[Stream], requests_per_slot: int) -> Run:
        calls_before = self._servers.finished_calls()
        cpu_before_s = self._servers.cpu_s()
        sent = send(streams, requests_per_slot)
        cpu_s = self._servers.cpu_s() - cpu_before_s
        calls = self._servers.finished_calls() - calls_before
        if calls != {(self._workload.method, "OK"): sent.requests}:
            raise InvalidRun(f"{self._workload.title}: of {sent.requests} requests the servers count {dict(calls)}")
        return run_of(self._workload, sent, cpu_s)


class EchoCase(H2loadCase):
    """The same bodies sent to the echo servers, over as many connections.

    A run is valid only if the answers have the expected number of bytes.
    """

    def __init__(self, workload: Workload, servers: EchoServers, echo_of: Mapping[str, str]) -> None:
        """`echo_of` maps the address of a node to the address of the echo server that stands for it."""
        super().__init__(ECHO)
        self._workload = workload
        self._servers = servers
        self._echo_of = echo_of

    def send(self, number: int, requests_per_slot: int) -> Run:
        cpu_before_s = self._servers.cpu_s()
        sent = send([self._to_echo(stream) for stream in self._workload.streams(number)], requests_per_slot)
        cpu_s = self._servers.cpu_s() - cpu_before_s
        if sent.answer_bytes != sent.requests * (self._workload.answer_bytes + FRAME_HEADER_BYTES):
            raise InvalidRun(f"the echo answered {sent.answer_bytes} bytes to {sent.requests} requests")
        return run_of(self._workload, sent, cpu_s)

    def _to_echo(self, stream: Stream) -> Stream:
        return replace(stream, address=self._echo_of[stream.address], path=path_of(self._workload.answer_bytes))


class BestCase:
    """Several ways to load one system. The one with the highest rate in a round counts."""

    def __init__(self, cases: Sequence[Case]) -> None:
        self.system = cases[0].system
        self._cases = cases

    def run(self, number: int, seconds: float) -> Run:
        """Raises InvalidRun."""
        return max((case.run(number, seconds) for case in self._cases), key=rate)


def run_of(workload: Workload, sent: LoadResult, cpu_s: float) -> Run:
    operations = sent.requests * workload.operations_per_request
    return Run(operations, sent.seconds, cpu_s, percentiles(sent.latencies_us))
