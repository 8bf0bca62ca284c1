"""Lets a test make calls of api.DistributedStorageEngine through a stock client in any language.

In the mode `remote`, a client of support/stock_clients.py starts a call with a deadline of 10 s for each line
`TAG METHOD REQUEST [REQUEST_ID]` on stdin. It then prints `TAG 0 RESPONSE`, or `TAG CODE MESSAGE` if the call fails.
Requests and responses are serialized, in hexadecimal.
"""

import subprocess
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from threading import Lock, Thread

from google.protobuf.message import Message
from support.stock_clients import StockClient

from ringhold.api.proto.api import distributed_storage_engine_pb2 as store_pb2

OK = 0
ANSWER_TIMEOUT_S = 60.0


@dataclass(frozen=True)
class Answer:
    code: int
    response: Message | None = None
    message: str = ""


class RemoteClient:
    """Any number of threads can call at once."""

    def __init__(self, name: str, process: "subprocess.Popen[str]") -> None:
        self.name = name
        self._process = process
        self._tags = count()
        self._waiting: dict[int, Future[tuple[int, str]]] = {}
        self._writing = Lock()

    def call(self, request: Message, request_id: str = "") -> Answer:
        method = request.DESCRIPTOR.name.removesuffix("Request")
        with self._writing:
            tag = next(self._tags)
            printed = self._waiting[tag] = Future()
            line = f"{tag} {method} {request.SerializeToString().hex()} {request_id}"
            print(line.rstrip(), file=self._process.stdin, flush=True)
        code, text = printed.result(ANSWER_TIMEOUT_S)
        if code != OK:
            return Answer(code, message=text)
        return Answer(code, getattr(store_pb2, f"{method}Response").FromString(bytes.fromhex(text)))

    def read_answers(self) -> None:
        for line in self._process.stdout:
            tag, code, text = line.rstrip("\n").split(" ", 2)
            self._waiting.pop(int(tag)).set_result((int(code), text))


@contextmanager
def remote_client(client: StockClient) -> Iterator[RemoteClient]:
    command = client.command_for("remote", 0)
    with subprocess.Popen(
        command, cwd=client.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        remote = RemoteClient(client.name, process)
        reader = Thread(target=remote.read_answers)
        reader.start()
        try:
            yield remote
        finally:
            process.kill()
            reader.join()
