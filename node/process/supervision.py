"""Runs the nodes of `serve --processes` as child processes: starts them, restarts them, and passes signals on.

To an operator the supervisor looks like one node. See docs/operate/capacity-planning.md.

It forwards a SIGTERM. With `--on-sigterm leave`, it also starts any process that is down, so that it can leave too, and
stops all of them if the cluster refuses to release one. SIGINT, a closed terminal or a second SIGTERM stops all
processes, even during a decommission. If the supervisor is killed, its processes die with it.
"""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from ...core.wire.backoff import longest_pause_s
from ...ring.node import process_name
from ..base.memory_budget import OVER_LIMIT_ADVICE, over_limit_text
from ..base.runtime.signals import exit_text
from ..base.shutdown.shutdown import StopSignals
from ..config import NodeConfig
from ..logs import get_logger
from ..server.listeners import bind
from ..state.datadir.directory import DataDirectory, Identity, read_identity
from ..state.datadir.disk_space import DirectoryDevice
from ..state.datadir.process_directories import further_members, process_directory
from ..state.storage.directory_lock import DataDirectoryError
from .division import DivisionRefused, count_processes, fitting_processes, how_to_shrink, machine_name, shifted
from .first_users import read_first_users
from .lifetime import run_node
from .pod import asks_for_zone
from .startup import STARTUP_ERRORS, StartupError, check_interpreter, check_new_engine, open_cluster_secrets, open_tls
from .stopping import install_signal_handlers
from .supervisor_link import Assignment, ProcessReport, encode_line

COMMAND = (sys.executable, "-P", "-m", "ringhold", "serve", "--supervised")

RESTART_DELAY_S_MIN = 0.5
RESTART_DELAY_S_MAX = 30.0
STABLE_S = 60.0
"""A process that has run for this long is restarted after the shortest delay again."""

SILENT_CHECKS_MAX = 60
CHECK_INTERVAL_S = 1.0
"""A process that misses SILENT_CHECKS_MAX checks is killed as hung, like a pod by the chart's liveness probe.
Checks are counted instead of seconds, because the whole machine may have been paused."""

SILENT_CHECKS_CAUGHT_UP_MAX = 2
"""After more missed checks, the last report of a process no longer counts."""

STARTS_TO_LEAVE_MAX = 3
"""How often a process that is down at a SIGTERM is started, so that it leaves the cluster with the others."""

POLL_INTERVAL_S = 0.1

LAST_REPORT_S_MAX = 1.0
"""How long the supervisor reads the link of a process that has exited. The link normally ends with the process."""


async def run_machine(config: NodeConfig, given: tuple[str, ...]) -> int:
    """Run the node or nodes, and return the exit code. `given` names the explicit settings. Raises StartupError."""
    if excess := over_limit_text(config.memory.total_bytes):
        get_logger("node").warning("memory_budget_over_limit", reason=f"{excess}. {OVER_LIMIT_ADVICE}")
    try:
        count = count_processes(config)
        if count > (fitting := fitting_processes(config)):
            get_logger("supervisor").warning("processes_kept", processes=count, reason=how_to_shrink(config, fitting))
        machine = config.model_copy(update={"processes": count})
        if count > 1:
            machine = prepare_machine(machine, count)
    except (DivisionRefused, *STARTUP_ERRORS) as error:
        raise StartupError(str(error)) from error
    if count == 1:
        return await run_node(machine)
    return await MachineSupervisor(machine=machine, count=count, given=given).run()


def prepare_machine(config: NodeConfig, count: int) -> NodeConfig:
    """Check once for errors that would crash every process at each start. Returns the settings with a name.

    Raises StartupError, DivisionRefused and STARTUP_ERRORS.
    """
    check_interpreter()
    os.umask(0o077)
    tls = open_tls(config)
    if config.first_users_dir:
        read_first_users(config.first_users_dir)  # this and the calls below raise what each process would
    DirectoryDevice(config.data_dir, config.disk_reserve_bytes).release_ballast()
    DataDirectory(config.data_dir).close()  # a second command on the directory must not start further processes in it
    first = read_identity(config.data_dir)
    if not further_members(config.data_dir):
        check_new_engine(config.engine, first)
    if first and not first.left and (first.cluster, first.engine) != (config.cluster, config.engine):
        raise StartupError(
            f"the data directory {config.data_dir} needs --cluster {first.cluster} --engine {first.engine}"
        )
    for number in range(1, count + 1):
        for server, address in (("gRPC", config.grpc), ("HTTP", config.http)):
            for listener in bind(shifted(address, number), f"{server} of process {number}"):
                listener.close()
    open_cluster_secrets(config)
    name = machine_name(config, tls.name if tls else None)
    if tls is not None:
        tls.check_name(name)
    return config.model_copy(update={"name": name})


@dataclass(slots=True)
class SupervisedProcess:
    """One of the processes, across its restarts."""

    number: int
    link: asyncio.StreamWriter | None = None
    report: ProcessReport | None = None
    """The last report of the running process."""
    silent_checks: int = 0
    has_started: bool = False
    """Whether its node has ever run."""
    has_failed: bool = False
    """Whether its last exit was not a clean one."""
    failure: str = ""
    """Why its last run has failed; empty if only the exit code is known."""
    exit_code: int = 0
    is_removed: bool = False


class MachineSupervisor:
    """Runs `count` processes until it is stopped, or the cluster has removed all of their nodes."""

    def __init__(self, *, machine: NodeConfig, count: int, given: tuple[str, ...]) -> None:
        self._machine = machine
        self._given = given
        self._children = [SupervisedProcess(number) for number in range(1, count + 1)]
        self._signals = StopSignals()
        self._log = get_logger("supervisor")
        self._told_first: str | None = None  # the last text that `_tell_first` has sent
        self._given_up_on: SupervisedProcess | None = None  # the process whose failure has stopped the others

    async def run(self) -> int:
        """Supervise until all processes have ended. Returns the exit code: 1 if one of them failed, else 0."""
        install_signal_handlers(self._signals)
        self._log.info("processes_starting", processes=len(self._children), name=self._machine.name)
        async with asyncio.TaskGroup() as tasks:
            for child in self._children:
                tasks.create_task(self._keep_running(child))
        self._log_end()
        return int(any(child.has_failed for child in self._children))

    def _log_end(self) -> None:
        """Write the last line of the log, with the reason unless a signal has stopped all processes cleanly."""
        # The others may fail merely because they were interrupted while they started.
        candidates = [self._given_up_on, *self._children]
        if failed := next((child for child in candidates if child is not None and child.has_failed), None):
            reason = failed.failure or f"it {exit_text(failed.exit_code)}"
            self._log.error("processes_stopped", process=failed.number, reason=reason)
        elif all(child.is_removed for child in self._children):
            self._log.warning("processes_stopped", reason="the cluster has removed the nodes of all processes")
        else:
            self._log.info("processes_stopped")

    @property
    def _is_stopping(self) -> bool:
        return self._signals.graceful.is_set() or self._signals.immediate.is_set()

    @property
    def _may_leave(self) -> bool:
        """Whether the stop may be a decommission. A process that missed it would stay behind as a dead member."""
        return self._machine.on_sigterm in ("leave", "kubernetes") and not self._signals.immediate.is_set()

    async def _keep_running(self, child: SupervisedProcess) -> None:
        """Run one process, and restart it with backoff, until it stops on request or the cluster removes its node.

        A stop may be a decommission, which a process can only ask for while it runs. So a member that is down then is
        started again, up to STARTS_TO_LEAVE_MAX times.
        """
        loop = asyncio.get_running_loop()
        failures = 0
        starts_to_leave = 0
        await self._wait_for_turn(child)
        while not self._is_stopping or self._must_start_to_leave(child, starts_to_leave):
            starts_to_leave += self._is_stopping
            started_at = loop.time()
            code, was_asked = await self._run_process(child)
            child.exit_code = code
            child.has_failed = code != 0 and not (self._is_stopping and -code in (signal.SIGTERM, signal.SIGINT))
            if child.has_started and (identity := self._identity(child)) and identity.left:
                child.is_removed = True
                self._log.info("process_removed", process=child.number, name=identity.name)
                self._tell_first()
                return
            if was_asked and not child.has_failed:
                if self._machine.on_sigterm == "leave" and self._is_member(child):
                    # The cluster has refused to let it go, so the others would wait for ever to copy replicas to it.
                    self._signals.interrupt()
                return
            if all(each.has_failed and not each.has_started for each in self._children):
                self._give_up(child)  # the settings are wrong, and each process has said so
            if loop.time() - started_at >= STABLE_S:
                failures = 0
            delay_s = longest_pause_s(failures, RESTART_DELAY_S_MIN, RESTART_DELAY_S_MAX)
            restart = {} if self._is_stopping else {"restart_in_s": delay_s}
            cause = {"error": child.failure} if child.failure else {}
            self._log.error("process_exited", process=child.number, reason=exit_text(code), **cause, **restart)
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._wait_until(lambda: False)  # sleeps for `delay_s`, unless the supervisor stops
            failures += 1

    def _give_up(self, child: SupervisedProcess) -> None:
        """Stop all processes, because this one can't start."""
        self._given_up_on = self._given_up_on or child
        self._signals.interrupt()

    def _must_start_to_leave(self, child: SupervisedProcess, starts: int) -> bool:
        return self._may_leave and starts < STARTS_TO_LEAVE_MAX and self._is_member(child)

    def _is_member(self, child: SupervisedProcess) -> bool:
        identity = self._identity(child)
        return identity is not None and bool(identity.cluster_id) and not identity.left

    async def _wait_for_turn(self, child: SupervisedProcess) -> None:
        """Return when a process may start for the first time, or the supervisor stops."""
        first = self._children[0]
        if child is first:
            return
        if asks_for_zone(self._machine):
            await self._wait_until(lambda: first.has_started or first.has_failed)
            if not first.has_started:
                self._give_up(first)  # the others wait for what only the first process can find out

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Poll until the condition holds, or the supervisor stops."""
        while not condition() and not self._is_stopping:  # noqa: ASYNC110 - the conditions include files
            await asyncio.sleep(POLL_INTERVAL_S)

    def _identity(self, child: SupervisedProcess) -> Identity | None:
        try:
            return read_identity(process_directory(self._machine.data_dir, child.number))
        except DataDirectoryError:  # the process reports it at each start
            return None

    async def _run_process(self, child: SupervisedProcess) -> tuple[int, bool]:
        """Start the process and wait for its end. Returns its exit code, and whether it was asked to stop."""
        variables = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}  # so that it runs the same installation
        child.failure = ""
        own_end, other_end = socket.socketpair()
        reader, link = await asyncio.open_connection(sock=own_end)
        try:
            with other_end:  # in a group of its own, the process gets a Ctrl-C only from the supervisor
                process = await asyncio.create_subprocess_exec(
                    *COMMAND, stdin=other_end.fileno(), process_group=0, env=variables
                )
        except OSError as error:  # out of memory or of processes, which may pass
            link.close()
            self._log.error("process_not_started", process=child.number, reason=str(error))
            child.failure = f"it could not be started: {error}"
            return 1, False
        self._log.info("process_started", process=child.number, pid=process.pid)
        link.write(encode_line(Assignment(self._machine.model_dump_json(), self._given, child.number)))
        child.link = link
        asked = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            reading = tasks.create_task(self._read_reports(child, reader))
            attendants = [
                tasks.create_task(self._kill_if_silent(child, process)),
                tasks.create_task(self._pass_on_sigterm(child, process, asked)),
                tasks.create_task(self._pass_on_interrupt(process, asked)),
            ]
            code = await process.wait()
            for task in attendants:
                task.cancel()
            with suppress(TimeoutError):
                async with asyncio.timeout(LAST_REPORT_S_MAX):
                    await reading
        link.close()
        child.link = None
        child.report = None
        if child.number == 1:
            self._told_first = None
        self._tell_first()
        return code, asked.is_set()

    async def _read_reports(self, child: SupervisedProcess, reader: asyncio.StreamReader) -> None:
        with suppress(ConnectionError, asyncio.IncompleteReadError):  # the process has ended
            while True:
                report = msgspec.json.decode(await reader.readuntil(), type=ProcessReport)
                if report.failure:
                    child.failure = report.failure
                    return
                child.report = report
                child.silent_checks = 0
                child.has_started = True
                if asks_for_zone(self._machine):
                    # Processes with different zones would count as different machines, so only one of them asks.
                    self._machine = self._machine.model_copy(update={"zone": child.report.zone, "peers_service": ""})
                self._tell_first()

    async def _kill_if_silent(self, child: SupervisedProcess, process: asyncio.subprocess.Process) -> None:
        """Kill a silent process, allowing for a drain. A start has no limit: it may verify the engine."""
        child.silent_checks = 0
        while child.silent_checks < SILENT_CHECKS_MAX + self._machine.drain_timeout_s / CHECK_INTERVAL_S:
            await asyncio.sleep(CHECK_INTERVAL_S)
            child.silent_checks += child.report is not None
            self._tell_first()
        self._log.error("process_hangs", process=child.number, pid=process.pid)
        child.failure = "it did not respond, and was killed"
        send(process, signal.SIGKILL)

    async def _pass_on_sigterm(
        self, child: SupervisedProcess, process: asyncio.subprocess.Process, asked: asyncio.Event
    ) -> None:
        await self._signals.graceful.wait()
        while self._may_leave and child.report is None:  # noqa: ASYNC110 - a node that is starting would only exit
            await asyncio.sleep(POLL_INTERVAL_S)
        asked.set()
        send(process, signal.SIGTERM)

    async def _pass_on_interrupt(self, process: asyncio.subprocess.Process, asked: asyncio.Event) -> None:
        await self._signals.immediate.wait()
        asked.set()
        send(process, signal.SIGINT)

    def _tell_first(self) -> None:
        """Keep the first process informed, because its `/health/caught-up` answers for the whole machine."""
        first, *others = self._children
        reasons = ((child.number, reason_not_caught_up(child)) for child in others)
        text = next((f"{process_name(self._machine.name, number)}: {why}" for number, why in reasons if why), "")
        if first.link is not None and not first.link.is_closing() and text != self._told_first:
            first.link.write(encode_line(text))
            self._told_first = text


def reason_not_caught_up(child: SupervisedProcess) -> str:
    if child.is_removed:
        return ""
    if child.report is None:
        return "its process is not running yet"
    return (
        "its process does not respond"
        if child.silent_checks > SILENT_CHECKS_CAUGHT_UP_MAX
        else child.report.waiting_for
    )


def send(process: asyncio.subprocess.Process, number: signal.Signals) -> None:
    """Signal a process. `Process.send_signal` may reap it, and asyncio would then report a wrong exit code."""
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.kill(process.pid, number)
