"""Configuration of all tests: the package under test, skips and reruns, simulation seeds, hypothesis profiles."""

import os
import signal
import sys
import sysconfig
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from support import cpu_times, logged_failures, missing_rocksdb, sampling, tiers
from support.late_connections import close_late_connections
from support.reruns import RerunPolicy
from support.skips import SkipGuard

import ringhold
from ringhold.node import config as node_config
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.base.runtime.garbage_collector import collect_rarely, freeze_existing_objects

# Last on the path, so that the repository's files do not hide the metadata of the installed package.
sys.path.append(str(Path(__file__).resolve().parent.parent))

# Collected only if the command line names them: a marker could not keep pytest from importing absent libraries.
collect_ignore = ["external"]

ALLOWED_SKIPS = Path(__file__).with_name("allowed_skips.txt")
INSTALLED = "RINGHOLD_TEST_INSTALLED"
QUICK_GO_BUILDS = "'-gcflags=all=-N -l -dwarf=false' -ldflags=-w"
"""Tools in Go are built without optimisations and debug information, which saves a third of the time."""

# Deadlines fail on a busy machine. Failures print how to reproduce them.
# The examples are fixed, so that a commit has one verdict. `make test-properties` draws new ones.
settings.register_profile(
    "quick", deadline=None, print_blob=True, suppress_health_check=[HealthCheck.too_slow], derandomize=True
)
settings.register_profile("exhaustive", parent=settings.get_profile("quick"), max_examples=1_000, derandomize=False)
settings.load_profile("quick")


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    for plugin in (cpu_times, sampling, missing_rocksdb, tiers):
        pluginmanager.register(plugin)
    parser.addoption("--seeds", type=int, default=1, help="the number of simulation seeds")
    parser.addoption("--first-seed", type=int, default=0, help="the first simulation seed")
    parser.addoption("--schemathesis-seconds", type=int, default=20, help="the time for testing api/openapi.json")
    parser.addoption("--every-step", action="store_true", help="kill `ringhold upgrade` at every step, not at some")
    parser.addoption("--rewrite-scenarios", action="store_true", help="renew the expected output of Raft's scenarios")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """A test with the argument `simulation_seed` runs once per seed."""
    if "simulation_seed" in metafunc.fixturenames:
        first = metafunc.config.getoption("--first-seed")
        metafunc.parametrize("simulation_seed", range(first, first + metafunc.config.getoption("--seeds")))


def pytest_configure(config: pytest.Config) -> None:
    # Tests connect to servers on this machine, whatever proxies are configured.
    os.environ["no_proxy"] = ",".join(filter(None, [os.environ.get("no_proxy"), "127.0.0.1", "localhost"]))
    for name in [name for name in os.environ if name.startswith("OTEL_")]:  # no trace of a test leaves the machine
        del os.environ[name]
    # A shell's background jobs ignore Ctrl-C, and so would the commands that tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # ignored below nohup
    close_late_connections()
    collect_rarely()
    if QUICK_GO_BUILDS not in os.environ.get("GOFLAGS", ""):  # worker processes inherit them
        os.environ["GOFLAGS"] = f"{QUICK_GO_BUILDS} {os.environ.get('GOFLAGS', '')}"
    if os.environ.get(INSTALLED) == "1":
        require_installed(Path(ringhold.__file__))
    if not config.getoption("numprocesses", None):
        # Worker processes need the variable. Where tests run, nodes would reject it as an unknown setting.
        os.environ.pop(INSTALLED, None)
    for plugin in (logged_failures, RerunPolicy(Path(__file__).with_name("cluster")), SkipGuard(ALLOWED_SKIPS)):
        config.pluginmanager.register(plugin)


def pytest_collection_finish() -> None:
    """Otherwise each full collection would visit all modules and tests, which takes about a second."""
    freeze_existing_objects()


def require_installed(module: Path) -> None:
    """Raise UsageError unless the package under test is the installed wheel."""
    site = Path(sysconfig.get_path("purelib")).resolve()
    if not module.resolve().is_relative_to(site):
        raise pytest.UsageError(f"the tests would run {module}, not the wheel installed in {site}")


@pytest.fixture(autouse=True, scope="session")
def default_memory_budget():
    """The defaults of settings in this process do not depend on the memory of the machine."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node_config, "default_budget_bytes", lambda: MemoryBudget().total_bytes)
        yield
