"""Ends the node of a local directory when it has no clients. It imports little, because it runs before the node loads.

There are three lock files. Each client holds a shared lock on CLIENTS_FILE. The node locks NODE_FILE, and writes its
address there. The *gate* serializes the arrival of clients with the start and the end of the node. It also stores for
how long an unused node stays (`keep_alive_s`), and its mtime is the last *visit* of a client.
See docs/internals/architecture.md, "Local directories".
"""

import json
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NoReturn

from ...core.host.system import now_s, unblock_signal
from ...core.local.locks import CLIENTS_FILE, NODE_FILE, STOP_TIMEOUT_S, TOKEN_FILE, Gate, LockFile
from ..base.runtime.signals import stop_signals

CHECK_INTERVAL_S = 0.05
"""A longer interval delays the last client's `close`, and a shorter one costs an idle node more CPU time."""


class Lifetime:
    """Holds the node's lock file, and stops the node when it is unused. Create it while the gate is locked."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._stop: Callable[[], object] = lambda: self.exit(0)
        self._was_signalled = False
        self._used_at = now_s()
        self._last_visit_ns = 0
        for number in stop_signals():
            signal.signal(number, self._note_signal)
            unblock_signal(number)
        self._file = LockFile(directory / NODE_FILE, os.O_CREAT | os.O_EXCL)
        is_locked = self._file.try_exclusive()
        assert is_locked, "clients open the file only while they hold the gate"

    def start(self) -> None:
        """Watches the clients in a thread, which also ends a node whose start or event loop hangs."""
        threading.Thread(target=self._watch, daemon=True, name="clients").start()

    def stop_with(self, stop: Callable[[], object]) -> None:
        """Have the thread call `stop` from now on, instead of ending the process at once."""
        self._stop = stop

    def report(self, **fields: str | int) -> None:
        """Tells clients where the node serves, or why it can't."""
        self._file.write(json.dumps(fields) + "\n")

    def exit(self, code: int) -> NoReturn:
        """Ends the process without tearing down its modules, which a client that is closing would wait for."""
        try:
            if code == 0 and self._file.is_at(self._directory / NODE_FILE):
                (self._directory / TOKEN_FILE).unlink(missing_ok=True)
                (self._directory / NODE_FILE).unlink()
        finally:
            os._exit(code)

    def _note_signal(self, *_: object) -> None:
        """Cancel `keep_alive` but keep running: systemd signals all processes at once, and clients may still write."""
        self._was_signalled = True

    def _watch(self) -> None:
        """Stop the node when unused. Exit at once if the directory is deleted or moved: another may take its path."""
        try:
            with closing(Gate(self._directory)) as gate, closing(LockFile(self._directory / CLIENTS_FILE)) as clients:
                while self._file.is_at(self._directory / NODE_FILE):
                    if gate.try_exclusive():
                        if self._is_unused(gate, clients):  # the gate stays locked, so the next client waits
                            self._stop()
                            time.sleep(STOP_TIMEOUT_S)  # a clean stop ends the process before this returns
                            sys.stderr.write(f"the node has no clients, but did not stop in {STOP_TIMEOUT_S:.0f} s\n")
                            self.exit(1)
                        gate.unlock()
                    time.sleep(CHECK_INTERVAL_S)
            sys.stderr.write(f"the node exits, because its directory or {NODE_FILE} was moved or deleted\n")
        except (OSError, ValueError) as error:
            sys.stderr.write(f"can't tell whether the node has clients: {error}\n")
        finally:
            self.exit(1)

    def _is_unused(self, gate: Gate, clients: LockFile) -> bool:
        if self._was_signalled and gate.keep_alive_s():
            gate.set_keep_alive(0)
        has_clients = not clients.try_exclusive()
        clients.unlock()
        visit_ns = os.fstat(gate.descriptor).st_mtime_ns
        if visit_ns != self._last_visit_ns:
            os.utime(self._file.descriptor)  # for a client on another machine, which may not see the lock
        if has_clients or visit_ns != self._last_visit_ns:
            self._used_at = now_s()
            self._last_visit_ns = visit_ns
        return not has_clients and now_s() - self._used_at >= gate.keep_alive_s()
