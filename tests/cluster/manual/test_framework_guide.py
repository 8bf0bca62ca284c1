"""Django and Celery in docs/guide/frameworks.md. `make integrations-test` runs its other examples."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "guide" / "frameworks.md"
SETTINGS, DJANGO, CELERY, *_ = re.findall(r"^```python\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)

WITH_A_WORKER = """
from celery.contrib.testing.worker import start_worker

app.conf.broker_transport_options = {"polling_interval": 0.05}
with start_worker(app, perform_ping_check=False, shutdown_timeout=120):
    main()
"""


def check_output(program, node, folder):
    """In a process of its own, because the frameworks have global state."""
    program = program.replace("127.0.0.1:50051", node.grpc)
    done = subprocess.run([sys.executable, "-c", program], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == re.findall(r"print\(.*  # (.*)", program)


def test_django(shared_one, tmp_path):
    """With these settings, the program prints what its comments say."""
    setup = "from django.conf import settings\n"
    setup += "settings.configure(SECRET_KEY='s', CACHES=CACHES, SESSION_ENGINE=SESSION_ENGINE)\n"
    check_output(SETTINGS + setup + DJANGO, shared_one, tmp_path)


@pytest.mark.long
def test_celery(shared_one, tmp_path):
    """With a broker in memory, the chord has the result that the comment says."""
    assert CELERY.count("amqp://") == 1
    check_output(CELERY.replace("amqp://", "memory://") + WITH_A_WORKER, shared_one, tmp_path)
