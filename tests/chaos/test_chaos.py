"""A short run of `make chaos`: a real cluster in a network that breaks, and strangers that attack it."""

import subprocess
import sys
from pathlib import Path

import pytest
from chaos import porcupine
from chaos.network import why_unavailable
from simulation.checkers.history import History, Read
from support.skips import skip_without

pytestmark = pytest.mark.exhaustive

FAULTS = ("cut-grpc", "silence-raft", "isolate", "cut-outgoing", "pause", "failing-sync", "full-disk")
SECONDS = "2"
STRANGERS_S = "10"


@pytest.mark.exhaustive
def test_clients_are_served_through_faults_and_attacks() -> None:
    """Results stay correct through seven faults. Neither the network nor strangers make a request fail."""
    skip_without("cc")
    if reason := why_unavailable():
        pytest.skip(f"this user may not create network namespaces: {reason}")
    options = ["--faults", *FAULTS, "--seconds", SECONDS, "--strangers", STRANGERS_S, "--tls", "--transactors", "0"]
    command = [sys.executable, "-m", "chaos", *options]
    run = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    assert all(f"| {name} |" in run.stdout for name in (*FAULTS, "strangers"))


@pytest.mark.exhaustive
@pytest.mark.skipif(porcupine.why_unavailable() is not None, reason="PORCUPINE WAS NOT RUN: it needs a current Go")
def test_porcupine_finds_a_lost_write() -> None:
    """Only an acknowledged write must be read. One with an unknown outcome may be, a failed one must not."""
    history = History()
    history.invoke(b"lost", b"v", frozenset(), 1).succeed(1, 2)
    history.invoke(b"failed", b"v", frozenset(), 1).fail(2)
    history.invoke(b"unknown", b"v", frozenset(), 1)
    history.invoke(b"applied", b"v", frozenset(), 1)
    for key, value in {b"lost": None, b"failed": b"v", b"unknown": None, b"applied": b"v"}.items():
        history.reads.append(Read(key, value, 1, frozenset(), 3, 4))
    assert sorted(porcupine.violations(history)) == ["b'failed': Illegal", "b'lost': Illegal"]
