"""A green run means that the tests have passed: no rerun, skip, thread, log or dead node hides a failure."""

import os
import re
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest
from support import nodes, polling
from support.nodes import node_processes, running_nodes, wait_until
from support.polling import STARVED_BELOW, Starved, share_of_a_core

pytestmark = pytest.mark.long

TESTS = Path(__file__).parent

CONFTEST = f"""
import sys
from pathlib import Path

sys.path.insert(0, {str(TESTS)!r})
from support import logged_failures
from support.reruns import RerunPolicy
from support.skips import SkipGuard

def pytest_configure(config):
    here = Path(__file__).parent
    for plugin in (logged_failures, RerunPolicy(here), SkipGuard(here / "allowed.txt")):
        config.pluginmanager.register(plugin)
"""

FAIL_ONCE = """
import asyncio, gc, os, threading
from pathlib import Path

import pytest
from support import polling

kept = []

@pytest.fixture
def first(request):
    with Path("attempts").open("a") as attempts:
        print(request.node.name, file=attempts)
    return Path("attempts").read_text().split().count(request.node.name) == 1

def wait(fails, share=0.1):
    polling.share_of_a_core = lambda: share
    polling.wait_for_progress(lambda: not fails, "the start", 0)

def lose(fails):
    assert not fails, "a write is lost"

@pytest.fixture
def starved_setup(first): wait(first)

@pytest.fixture
def starved_teardown(first):
    yield
    wait(first)

@pytest.fixture
def wrong_teardown(first):
    yield
    lose(first)

def test_starved(first): wait(first)
def test_starved_setup(starved_setup): pass
def test_assertion(first): lose(first)
def test_timeout_on_an_idle_machine(first): wait(first, share=0.9)
def test_assertion_then_starved_teardown(first, starved_teardown): lose(first)
def test_starved_then_wrong_teardown(first, wrong_teardown): wait(first)

def test_assertion_then_starved_cleanup(first):
    try:
        lose(first)
    finally:
        wait(first)

def test_assertion_in_a_thread_then_starved(first):
    thread = threading.Thread(target=lose, args=[first])
    thread.start()
    thread.join()
    wait(first)

def test_assertion_in_a_callback(first):
    async def run():
        asyncio.get_running_loop().call_soon(lose, first)
        await asyncio.sleep(0)
    asyncio.run(run())

def test_task_outlives_its_loop(first):
    loop = asyncio.new_event_loop()
    kept.append(loop.create_task(asyncio.Event().wait()))
    loop.run_until_complete(asyncio.sleep(0))
    loop.close()

def test_task_is_destroyed(first):
    async def wait_forever():
        await asyncio.Future()
    async def run():
        asyncio.create_task(wait_forever())
        await asyncio.sleep(0)
        gc.collect()
    asyncio.run(run())

def test_crash(first):
    if first:
        os._exit(1)
"""


@pytest.fixture
def suite(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    """A project with the plugins of tests/conftest.py, in CI."""
    monkeypatch.setenv("CI", "true")
    monkeypatch.setenv("GIT_CEILING_DIRECTORIES", str(pytester.path.parent))
    unused = ("schemathesis", "anyio", "asyncio", "hypothesispytest", "langsmith_plugin")
    monkeypatch.setenv("PYTEST_ADDOPTS", " ".join(f"-p no:{name}" for name in unused))
    pytester.makeini("[pytest]\naddopts = -ra --rerun-show-tracebacks\nfilterwarnings = error")
    pytester.makeconftest(CONFTEST)
    pytester.makefile(".txt", allowed="*::test_listed : a reason")
    return pytester


@pytest.mark.exhaustive
def test_only_a_starved_wait_is_rerun(suite: pytest.Pytester) -> None:
    """Of tests that fail once, only those pass whose one failure is a starved wait. The summary has the evidence."""
    suite.makepyfile(FAIL_ONCE)
    result = suite.runpytest_subprocess("--numprocesses=1")
    attempts = Counter((suite.path / "attempts").read_text().split())
    rerun = {name for name, count in attempts.items() if count > 1}
    assert len(attempts) == FAIL_ONCE.count("def test_")
    assert rerun == {"test_starved", "test_starved_setup"}
    failed = set(re.findall(r"^(?:FAILED|ERROR) \S+::(\w+)", str(result.stdout), re.MULTILINE))
    assert failed == attempts.keys() - rerun
    result.stdout.fnmatch_lines(["RERUN *::test_starved", "*Starved: *a busy process got 10% of a core: the start"])


@pytest.mark.exhaustive
def test_no_test_declares_itself_flaky(suite: pytest.Pytester) -> None:
    """The marker would rerun any failure."""
    suite.makepyfile("import pytest\n@pytest.mark.flaky\ndef test_it(): pass")
    result = suite.runpytest_subprocess()
    assert result.ret != pytest.ExitCode.OK
    assert "is marked as flaky" in f"{result.stdout}{result.stderr}"


@pytest.mark.parametrize("has_history", [False, True])
def test_unlisted_skips_fail_in_ci(suite: pytest.Pytester, has_history: bool) -> None:
    """So do expected failures. Tests of earlier releases may be skipped only if the history is not there."""
    if has_history:
        subprocess.run(["git", "init", "--quiet"], cwd=suite.path, check=True)
    suite.makepyfile(
        test_module="import pytest\npytest.importorskip('absent')",
        test_each="""
        import pytest
        from support.releases import Release

        def test_listed(): pytest.skip()
        def test_unlisted(): pytest.skip()
        def test_expected(): pytest.xfail()
        def test_release(): Release("0" * 40).unpack()
        """,
    )
    result = suite.runpytest_subprocess()
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    refused = {line.rpartition(":")[2].strip() for line in result.outlines if line.startswith("SKIPPED in CI")}
    assert refused == {"test_module.py", "test_unlisted", "test_expected", *["test_release"] * has_history}


@pytest.mark.parametrize(("is_installed", "has_wheel"), [(False, False), (False, True), (True, True)])
def test_rocksdb_may_be_missing_only_without_a_wheel(
    suite: pytest.Pytester, is_installed: bool, has_wheel: bool
) -> None:
    """Only the failures that the missing package causes become skips, and CI refuses them if it could be installed."""
    suite.makepyfile(
        setting=f"""
        import sys
        sys.path.insert(0, {str(TESTS)!r})
        from support import missing_rocksdb, skips

        sys.modules["rocksdict"] = None
        missing_rocksdb.IS_INSTALLED = {is_installed}
        skips.has_rocksdb_wheel = lambda: {has_wheel}

        def pytest_configure(config): config.pluginmanager.register(missing_rocksdb)
        """,
        test_module="raise ModuleNotFoundError(\"No module named 'rocksdict'\")",
        test_each="""
        from ringhold.node.state.storage.opening import open_engine

        def test_engine(tmp_path): open_engine("rocksdb", tmp_path)
        def test_other(): assert "rocksdict" == "installed"
        """,
    )
    result = suite.runpytest_subprocess("-p", "setting", "--continue-on-collection-errors")
    result.assert_outcomes(**({"failed": 2, "errors": 1} if is_installed else {"failed": 1, "skipped": 2}))
    refused = [line for line in result.outlines if line.startswith("SKIPPED in CI")]
    assert len(refused) == (2 if has_wheel and not is_installed else 0)


@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="only Linux binds processes to a core")
def test_starvation_is_measured() -> None:
    """A process that shares its core with nine busy ones is starved."""
    cores = os.sched_getaffinity(0)
    with ExitStack() as stack:
        os.sched_setaffinity(0, {min(cores)})
        stack.callback(os.sched_setaffinity, 0, cores)
        for _ in range(9):
            stack.callback(stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"])).kill)
        wait_until(lambda: share_of_a_core() < STARVED_BELOW, "starvation is measured", 10)


def test_waits_for_data_are_never_starved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a starved machine the start of a new cluster may be rerun, but neither one with data nor any other wait."""
    monkeypatch.setattr(polling, "share_of_a_core", lambda: 0.0)
    monkeypatch.setattr(nodes, "READY_TIMEOUT_S", 0.0)
    (node,) = node_processes(tmp_path, 1)
    node.command_prefix = ["sh", "-c", "exec sleep 600"]
    with pytest.raises(Starved), running_nodes([node]):
        pass
    (node.data_dir / "engine").mkdir(parents=True)
    with pytest.raises(AssertionError, match="is ready") as with_data, running_nodes([node]):
        pass
    with pytest.raises(AssertionError, match="the record") as for_data:
        wait_until(lambda: False, "the record is there", 0)
    assert with_data.type is for_data.type is AssertionError


def test_a_node_does_not_fail_unnoticed(tmp_path: Path) -> None:
    """A test that has not waited for the exit of a node fails when it starts or kills the node, or ends."""
    (node,) = node_processes(tmp_path, 1)

    def crash() -> None:
        node.process = subprocess.Popen([sys.executable, "-I", "-S", "-c", "raise SystemExit(3)"])
        node.process.wait()

    def crash_while_running() -> None:
        with running_nodes([node]):
            node.kill()
            crash()

    for action in (crash_while_running, node.start, node.kill):
        with pytest.raises(AssertionError, match="node-1 ended unnoticed with 3"):
            action()
    assert node.wait() == 3
    node.kill()
