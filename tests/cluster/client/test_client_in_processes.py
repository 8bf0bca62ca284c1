"""The client in programs that fork, handle signals, use gevent or several loops, and end. They are in programs/."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

import pytest
from support.hosts_file import skip_without_mounts
from support.node_certificates import certificates
from support.nodes import NodeProcess, node_processes, running_nodes
from support.skips import skip_without

pytestmark = pytest.mark.long

PROGRAMS = Path(__file__).parents[1] / "programs"
TIMEOUT_S = 200


def slow(*values: object) -> object:
    return pytest.param(*values, marks=pytest.mark.exhaustive)


@pytest.fixture
def environment(shared_three: Sequence[NodeProcess]) -> dict[str, str]:
    endpoints = ",".join(node.grpc for node in shared_three)
    return {**os.environ, "RINGHOLD_ENDPOINTS": endpoints, "GRPC_VERBOSITY": "error"}


def run(environment: dict[str, str], program: str, *arguments: str, prefix: Sequence[str] = ()) -> tuple[int, str, str]:
    """The exit code, stdout and stderr. If it hangs, its children are killed too."""
    command = [*prefix, sys.executable, str(PROGRAMS / program), *arguments]
    with subprocess.Popen(
        command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, process_group=0
    ) as process:
        try:
            printed, errors = process.communicate(timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise
    return process.returncode, printed, errors


@pytest.mark.ci_variants(
    "unused_and_used_clients", "right_after_the_last_channel", "async_client_while_a_fork_waits", "threads_in_calls"
)
@pytest.mark.parametrize(
    "function",
    [
        "unused_and_used_clients",
        "right_after_the_last_channel",
        "async_client_while_a_fork_waits",
        "async_client_between_loops",
        slow("async_client_in_a_running_loop"),
        "threads_in_calls",
        "inherited_watch_and_lock",
        slow("thread_that_waits_for_a_silent_node"),
    ],
)
def test_forks(environment: dict[str, str], function: str) -> None:
    """An inherited client works in the child, or says why it can't. The parent's continues."""
    assert run(environment, "forks.py", function) == (0, "", "")


@pytest.mark.exhaustive
@pytest.mark.parametrize(("setting", "function"), [("0", "without_support"), ("1", "threads_in_calls")])
def test_forks_with_the_variable_of_grpc(environment: dict[str, str], setting: str, function: str) -> None:
    """Programs set it for other libraries."""
    assert run(environment | {"GRPC_ENABLE_FORK_SUPPORT": setting}, "forks.py", function) == (0, "", "")


@pytest.mark.ci_variants("handler_inside_of_the_lock_of_the_client", "everything_open_at_the_end")
@pytest.mark.parametrize(
    "function",
    [
        slow("handler_releases_a_lock"),
        "handler_inside_of_the_lock_of_the_client",
        slow("handler_closes"),
        "first_use_in_atexit",
        slow("thread_after_the_main_thread"),
        slow("finalizer"),
        "everything_open_at_the_end",
        "several_loops",
    ],
)
def test_signals_loops_and_the_end(environment: dict[str, str], function: str) -> None:
    """Nothing hangs, and nothing is written to stderr."""
    assert run(environment, "endings.py", function) == (0, "done\n", "")


@pytest.mark.exhaustive
def test_a_watch_and_a_lock_outlive_their_loop(environment: dict[str, str]) -> None:
    """The watch misses nothing. On a starved machine asyncio may log that a cancelled call has ended late."""
    code, printed, errors = run(environment, "endings.py", "watch_and_lock_in_several_loops")
    assert (code, printed) == (0, "done\n"), errors


def test_gevent(environment: dict[str, str]) -> None:
    """Calls, watches and locks yield to other greenlets, can be interrupted, and survive a fork."""
    assert run(environment, "with_gevent.py") == (0, "done\n", "")


@pytest.fixture(scope="module")
def named_nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """The first of three nodes that advertise a name."""
    folder = tmp_path_factory.mktemp("named")
    nodes = node_processes(folder, 3, ["--partitions", "4"])
    signed = certificates(folder / "tls", *(node.name for node in nodes)) if request.param == "tls" else None
    for node in nodes:
        node.arguments = [*node.arguments, "--advertise-grpc", node.grpc.replace("127.0.0.1", "localhost")]
        node.certificates = signed
    with running_nodes(nodes):
        yield nodes[0]


def run_probing(node: NodeProcess, function: str, tmp_path: Path) -> tuple[int, str, str]:
    environment = {**os.environ, "RINGHOLD_ENDPOINTS": node.grpc, "GRPC_VERBOSITY": "error"}
    authority = [shutil.copy(node.certificates / "ca.crt", tmp_path)] if node.certificates else []
    return run(environment, "probing.py", function, *authority)


@pytest.mark.parametrize("named_nodes", ["tls", slow("plain")], indirect=True)
@pytest.mark.parametrize(
    "function", ["gevent_patches_late", "threads_without_dns", slow("asyncio_without_dns"), "gevent_without_dns"]
)
def test_probes_do_not_disturb_their_process(named_nodes: NodeProcess, function: str, tmp_path: Path) -> None:
    """Neither do the threads that open direct connections."""
    assert run_probing(named_nodes, function, tmp_path) == (0, "done\n", "")


@pytest.mark.parametrize("named_nodes", ["tls"], indirect=True)
@pytest.mark.parametrize("function", ["fork_during_handshakes", "certificates_are_loaded_once"])
def test_tls_in_the_background(named_nodes: NodeProcess, function: str, tmp_path: Path) -> None:
    assert run_probing(named_nodes, function, tmp_path) == (0, "done\n", "")


@pytest.mark.exhaustive
@pytest.mark.parametrize("worker", ["sync", "gthread", "gevent"])
def test_gunicorn_with_preload(environment: dict[str, str], worker: str, tmp_path: Path) -> None:
    """Its workers use the client that the master has connected."""

    def request(_: int) -> int:
        connection = HTTPConnection(*listener.getsockname(), timeout=TIMEOUT_S)
        try:
            connection.request("GET", "/")
            return int(connection.getresponse().read())
        finally:
            connection.close()

    log = tmp_path / "gunicorn.log"
    with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as errors:
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2", f"--worker-class={worker}"]
        command += [f"--bind=fd://{listener.fileno()}", f"--pythonpath={PROGRAMS}", "--timeout=0", "web_application"]
        at_home = environment | {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
        with subprocess.Popen(
            command, env=at_home, cwd=tmp_path, stderr=errors, pass_fds=[listener.fileno()]
        ) as master:
            try:
                with ThreadPoolExecutor(4) as threads:
                    numbers = sorted(threads.map(request, range(12)))
            finally:
                master.terminate()
    assert numbers == [*range(1, 13)]
    assert master.returncode == 0
    assert "Traceback" not in log.read_text()


@pytest.mark.exhaustive
def test_clients_follow_a_name(tmp_path: Path) -> None:
    """Also if a node of another cluster answers at its old address."""
    hosts = tmp_path / "hosts"
    hosts.touch()
    prepare = 'ip link set lo up && mount --bind "$0" /etc/hosts && exec "$@"'
    prefix = ["unshare", "--mount", "--net", "sh", "-c", prepare, str(hosts)]
    skip_without("ip")
    skip_without_mounts(prefix)
    code, printed, errors = run(dict(os.environ), "moving_name.py", str(hosts), prefix=prefix)
    assert (code, printed) == (0, "done\n"), errors
