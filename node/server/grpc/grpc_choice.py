"""Chooses the gRPC server. The faster one uses a private layer of grpcio, which any release may change.

See docs/internals/reasons.md.
"""

import os
import subprocess
import sys
from functools import cache

import grpc

from ....api._internal.wire.channels import Options
from ...logs import get_logger
from .reception import Reception

TESTED_VERSIONS = ("1.86",)
"""The versions of grpcio on which tests/unit/server/conformance has passed. Others need the self-test."""

SELF_TEST_S_MAX = 30.0
"""The self-test takes less than a second of CPU time. A lower limit would cost a starved node its speed."""


def aio_server(options: Options, reception: Reception | None = None) -> grpc.aio.Server:
    # No `maximum_concurrent_rpcs`: it would queue the excess calls, which the node rejects as OVERLOADED.
    return grpc.aio.server(options=options, interceptors=[reception] if reception else None)


def fastest_server(options: Options, reception: Reception | None = None) -> grpc.aio.Server:
    """The completion queue's server if it works with the installed grpcio, and that of grpc.aio otherwise."""
    if ".".join(grpc.__version__.split(".")[:2]) not in TESTED_VERSIONS:
        log = get_logger("node")
        if reason := self_test_failure():
            log.warning(
                "grpc_version_untested", grpcio=grpc.__version__, tested=TESTED_VERSIONS, uses="aio", reason=reason
            )
            return aio_server(options, reception)
        log.info("grpc_self_test_passed", grpcio=grpc.__version__)
    from .queue_server import CompletionQueueServer  # with another grpcio, even this import may fail

    return CompletionQueueServer(options, reception)


@cache
def self_test_failure() -> str | None:
    """Why the self-test has failed; None if it has passed. Blocks.

    It has a process of its own, because a wrong use of gRPC's core aborts or blocks the process.
    """
    try:
        done = subprocess.run(  # noqa: S603 - this interpreter and a module of this package
            [sys.executable, "-P", "-m", f"{__package__}.queue_self_test"],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=SELF_TEST_S_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return f"the self-test has not ended within {SELF_TEST_S_MAX} s"
    except OSError as error:
        return f"the self-test can't be started: {error}"
    if done.returncode == 0:
        return None
    last_line = (done.stdout.strip() or done.stderr.strip()).rpartition("\n")[2]
    return f"the self-test has ended with {done.returncode}: {last_line}"
