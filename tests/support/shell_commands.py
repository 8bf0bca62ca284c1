"""A `ringhold` for shell scripts that forks each command, so that a page with many of them pays for the imports once.

A small launcher passes its streams, arguments, environment and directory through a Unix socket. The forked process
replies with its pid, and later with its exit code.
"""

import json
import os
import shlex
import socket
import socketserver
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .forked_processes import fork_server, run_main

LAUNCHER = """
import json, os, signal, socket, sys

connection = socket.socket(socket.AF_UNIX)
connection.connect(sys.argv[1])
socket.send_fds(connection, [b" "], [0, 1, 2])
connection.sendall(json.dumps([sys.argv[2:], dict(os.environ), os.getcwd()]).encode() + b"\\n")
replies = connection.makefile()
pid = int(replies.readline())
signal.signal(signal.SIGTERM, lambda number, _: os.kill(pid, number))
sys.exit(int(replies.read() or 1))
"""


class CommandServer(socketserver.UnixStreamServer):
    def __init__(self, address: str) -> None:
        super().__init__(address, socketserver.BaseRequestHandler)
        self.processes = []

    def process_request(self, request, client_address) -> None:
        with request:
            process = fork_server().Process(target=run_for_launcher, args=(request,))
            process.start()
        self.processes.append(process)


@contextmanager
def forking_ringhold() -> Iterator[Path]:
    """Yields a directory for the PATH. No command outlives the block."""
    with tempfile.TemporaryDirectory() as directory, CommandServer(f"{directory}/socket") as server:
        launcher = shlex.join([sys.executable, "-I", "-S", "-c", LAUNCHER, server.server_address])
        script = Path(directory, "ringhold")
        script.write_text(f'#!/bin/sh\nexec {launcher} "$@"\n')
        script.chmod(0o755)
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield script.parent
        finally:
            server.shutdown()
            for process in server.processes:
                process.kill()
                process.join()


def run_for_launcher(connection: socket.socket) -> None:
    """Runs in the forked process."""
    _, streams, _, _ = socket.recv_fds(connection, 1, 3)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    sys.stdin = os.fdopen(0, closefd=False)  # multiprocessing has replaced it
    with connection.makefile() as request:
        arguments, environment, directory = json.loads(request.readline())
    os.chdir(directory)
    replies = connection.detach()  # stays open until the process ends, for which the launcher waits
    os.write(replies, b"%d\n" % os.getpid())
    try:
        run_main(arguments, environment)
    except SystemExit as ending:
        os.write(replies, b"%d" % ending.code)
