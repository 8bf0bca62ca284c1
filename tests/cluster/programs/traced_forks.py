"""Forks for each line of its input, while an export is running. Prints the exit code of each child."""

import os
import signal
import sys

from ringhold import Client
from ringhold.core.host.tracing import provider_from_environment

client = Client(sys.argv[1], timeout=60)
client.set("parent", "1")
while sys.stdin.readline():
    if not (child := os.fork()):
        signal.alarm(100)
        client.increment("children")
        provider_from_environment("ringhold-client").shutdown()
        os._exit(0)
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
    client.set("parent", "1")
