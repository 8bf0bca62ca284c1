"""What programs do besides writing: reads, a watch and REST, each with its failures and its slowest call."""

import secrets
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection

from external.kubernetes.writer import DEADLINE_S, PAUSE_S, value_of

from ringhold import Client, RingholdError, Tls, Watch

CONNECT_S = 0.5
"""For each address. DNS still has those of replaced pods, at which nothing answers."""


class Caller:
    """Repeats one call. A wrong result ends that, and is raised at the end of `running`."""

    def __init__(self, call: Callable[[], None]) -> None:
        self._call = call
        self._stopping = threading.Event()
        self.succeeded = 0
        self.failures: list[str] = []
        self.slowest_s = 0.0

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as thread:
            repeating = thread.submit(self._repeat)
            try:
                yield
            finally:
                self._stopping.set()
            repeating.result()

    def _repeat(self) -> None:
        while not self._stopping.wait(PAUSE_S):
            began = time.monotonic()
            try:
                self._call()
                self.succeeded += 1
            except (RingholdError, TimeoutError) as error:
                self.failures.append(f"{time.strftime('%X', time.gmtime())} {error!r}")
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)


def read_newest(client: Client, acknowledged: list[str]) -> None:
    key = acknowledged[-1]
    assert client.get(key, timeout=DEADLINE_S).value == value_of(key)


def write_and_see(client: Client, watch: Watch) -> None:
    """The next change is this write's, unless the watch has lost or repeated one."""
    key = f"watched/{secrets.token_hex(8)}"
    client.set(key, value_of(key), timeout=DEADLINE_S)
    change = watch.poll(wait=DEADLINE_S)
    assert change is not None, f"no change of {key}"
    assert change.key == key.encode()


class RestClient:
    """Knows only the name of the Service. Like an HTTP library, it keeps a connection, and repeats a PUT or a GET
    on a new one if that breaks or the status is 503."""

    def __init__(self, host: str, *, tls: Tls | None = None, token: str = "") -> None:
        self._host = host
        self._tls = tls
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._connection: HTTPConnection | None = None

    def write_and_read(self) -> None:
        key = f"rest/{secrets.token_hex(8)}"
        self._request("PUT", key, value_of(key))
        assert self._request("GET", key) == value_of(key)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def _request(self, method: str, key: str, body: bytes | None = None) -> bytes:
        deadline = time.monotonic() + DEADLINE_S
        problems = []
        while time.monotonic() < deadline:
            try:
                status, content = self._attempt(method, key, body)
            except ssl.SSLCertVerificationError:  # another pod's certificate must not hide this
                raise
            except (OSError, HTTPException) as error:
                problems.append(error)
            else:
                if status == HTTPStatus.OK:
                    return content
                assert status == HTTPStatus.SERVICE_UNAVAILABLE, content
                problems.append(content)
            self.close()
            time.sleep(0.05)
        raise TimeoutError(f"{method} {key}: {problems}")

    def _attempt(self, method: str, key: str, body: bytes | None) -> tuple[int, bytes]:
        if self._connection is None or self._connection.sock is None:
            self._connect()
        self._connection.request(method, f"/v1/kv/{key}", body, self._headers)
        with closing(self._connection.getresponse()) as response:
            return response.status, response.read()

    def _connect(self) -> None:
        if self._tls is None:
            self._connection = HTTPConnection(self._host, 50052, timeout=CONNECT_S)
        else:
            trusted = ssl.create_default_context(cafile=self._tls.ca_file)
            self._connection = HTTPSConnection(self._host, 50052, timeout=CONNECT_S, context=trusted)
        self._connection.connect()
        self._connection.sock.settimeout(DEADLINE_S)
