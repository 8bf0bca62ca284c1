"""A plugin of pytest that fails a test if an assertion has failed where it is only logged.

asyncio logs the exceptions of callbacks and of tasks that nobody awaits; gRPC and aiohttp log those of handlers.
"""

import logging
from collections.abc import Iterator

import pytest


class FailedAssertions(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and isinstance(record.exc_info[1], AssertionError):
            self.texts.append(self.format(record))


@pytest.fixture(autouse=True)
def _no_logged_failure() -> Iterator[None]:
    failed = FailedAssertions()
    logging.getLogger().addHandler(failed)
    yield
    logging.getLogger().removeHandler(failed)
    assert not failed.texts, "\n".join(failed.texts)
