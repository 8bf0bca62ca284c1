"""Puts load on a cluster with the Python client of any release, and checks every result.

Its arguments and output are those of the mode `load` in support/stock_clients.py. A failed call or a wrong result
ends the program with a traceback. The mode `patient` is for tests that delay responses.
"""

import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from ringhold import Client

WORKERS = 2
TIMEOUTS_S = {"load": 10, "patient": 120}


def transfer(txn, name):
    txn.increment(f"{name}/left", -1)
    txn.increment(f"{name}/right", 1)


def work(client, name, pause_ms, ended):
    rounds = 0
    while not ended.wait(pause_ms / 1000):
        began = time.time()
        rounds += 1
        key = f"{name}/{rounds}".encode()
        version = client.set(key, key, {"earlier": name})
        assert client.get(key).version == version
        assert [match.key for match in client.find("earlier", name)] == [key]
        client.delete(key)
        client.transaction(lambda txn: transfer(txn, name))
        assert client.increment(f"{name}/right", 1) == 2 * rounds
        os.write(1, f"client/Round {int(began * 1000)} 0 \n".encode())


def wait_for_end_of_input(ended):
    os.read(0, 1)
    ended.set()


def main(endpoints, _service_config, mode, pause_ms):
    ended = threading.Event()
    threading.Thread(target=wait_for_end_of_input, args=[ended], daemon=True).start()
    with Client(endpoints.split(","), timeout=TIMEOUTS_S[mode]) as client, ThreadPoolExecutor(WORKERS) as pool:
        names = [f"program-{os.getpid()}-{number}" for number in range(WORKERS)]
        workers = [pool.submit(work, client, name, int(pause_ms), ended) for name in names]
        for worker in workers:
            worker.add_done_callback(lambda _: ended.set())
        for worker in workers:
            worker.result()


if __name__ == "__main__":
    main(*sys.argv[1:])
