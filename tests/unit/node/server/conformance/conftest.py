"""Runs every test of this folder on both gRPC servers, and on the event loop of a node."""

from collections.abc import Callable, Mapping

import pytest
from support.grpc_servers import SERVERS, MakeServer

from ringhold.node.base.runtime.event_loop import NodeEventLoop


def pytest_asyncio_loop_factories() -> Mapping[str, Callable[[], NodeEventLoop]]:
    return {"node": NodeEventLoop}


@pytest.fixture(params=SERVERS)
def make_server(request: pytest.FixtureRequest) -> MakeServer:
    """Makes a server of one implementation, with options of gRPC."""
    return SERVERS[request.param]
