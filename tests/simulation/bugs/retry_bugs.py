"""Planted bugs in the retries of stock gRPC clients."""

from collections.abc import Iterator
from contextlib import contextmanager

from ..world import seams, stock_channel
from ..world.patches import patched

CONFIG_OF_0_7 = {
    "methodConfig": [
        {
            "name": [{"service": "api.DistributedStorageEngine"}, {"service": "ringhold.v1.KV"}],
            "retryPolicy": {
                "maxAttempts": 15,
                "initialBackoff": "0.1s",
                "maxBackoff": "0.5s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE", "RESOURCE_EXHAUSTED"],
            },
        }
    ]
}


@contextmanager
def write_retried_without_id() -> Iterator[None]:
    """A client without request IDs has the service config of 0.7.0, which retries writes after UNAVAILABLE."""
    with patched(seams.constant(stock_channel, "CONFIG"), lambda _: CONFIG_OF_0_7):
        yield


RETRY_BUGS = (write_retried_without_id,)
