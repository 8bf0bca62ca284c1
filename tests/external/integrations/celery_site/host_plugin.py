"""Makes Celery's integration tests run against Ringhold. A plugin for pytest, which test_celery.py loads."""

import os
from functools import partialmethod

from celery.app.backends import BACKEND_ALIASES
from celery.app.control import Inspect

# A third of the tests skip themselves unless the URL begins with "redis", because other backends lack its chords.
BACKEND_ALIASES["redislike"] = "ringhold.integrations.celery:RingholdBackend"
# There is one worker. Each test would wait a second for the replies of others.
Inspect.__init__ = partialmethod(Inspect.__init__, limit=1)


def pytest_collection_modifyitems(items):
    """The tests mostly wait, so several processes share them. --deselect would also drop tests with longer names."""
    number, total = map(int, os.environ["SHARD"].split("/"))
    items[:] = [item for item in items if item.nodeid not in os.environ["LEFT_OUT"].split()][number::total]
