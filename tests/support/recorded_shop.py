"""Writers that record each step, so that a copy of their cluster can be compared with a prefix of the history."""

import json
import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from threading import Event

from ringhold import Client, Delete, Increment, RingholdError, Set, Touch

WRITERS = 3
ACCOUNTS = 12
NAMES = 3
LONG_TTL_S = 100_000
FLEETING = "fleeting/"
PREFIXES = ("account/", "name/", "session/", "step/", FLEETING)


@dataclass
class Step:
    """One transaction. `writes` has (value, has a TTL) or None by key, and `transfer` the amounts by account."""

    writes: dict
    transfer: dict
    began_s: float
    acknowledged_s: float = inf


class RecordedShop:
    """Each step moves money between shared accounts, changes unique names or a TTL of its writer, and counts itself."""

    def __init__(self):
        self.steps = [[] for _ in range(WRITERS)]
        self.errors = []
        """The first of each writer, which ends it."""

    @contextmanager
    def running(self, endpoints, token=None):
        stop = Event()
        with Client(endpoints, token=token, timeout=20) as client, ThreadPoolExecutor(WRITERS) as threads:
            client.create_index("by_name", prefix="name/", fields=["name"], unique=True)
            writers = [threads.submit(self._write, client, writer, stop) for writer in range(WRITERS)]
            try:
                yield self
            finally:
                stop.set()
        for each in writers:
            each.result()

    def _write(self, client, writer, stop):
        rng = random.Random(writer)
        own = {}
        while not stop.wait(0.1):
            number = len(self.steps[writer]) + 1
            operations, writes = own_changes(writer, number, own, rng)
            payer, payee = rng.sample(range(ACCOUNTS), 2)
            transfer = {f"account/{payer}": -number, f"account/{payee}": number}
            operations += [Increment(key, amount) for key, amount in transfer.items()]
            operations += [Set(f"step/{writer}", str(number)), Set(f"{FLEETING}{writer}/{number}", "", ttl=1)]
            writes[f"step/{writer}"] = str(number), False
            self.steps[writer].append(step := Step(writes, transfer, time.time()))
            try:
                client.transact().then(*operations).commit()
            except RingholdError as error:
                self.errors.append(error)
                return
            step.acknowledged_s = time.time()
            own |= writes

    def check_prefix(self, state):
        """`state` has (value, has a TTL) by key. Returns when the first step that it lacks was acknowledged."""
        counts = [int(state.get(f"step/{writer}", [0])[0]) for writer in range(WRITERS)]
        included = [step for steps, count in zip(self.steps, counts, strict=True) for step in steps[:count]]
        excluded = [step for steps, count in zip(self.steps, counts, strict=True) for step in steps[count:]]
        expected = {}
        for step in included:
            expected |= step.writes
            for key, amount in step.transfer.items():
                expected[key] = str(int(expected.get(key, [0])[0]) + amount), False
        lasting = {key: each for key, each in state.items() if not key.startswith(FLEETING)}
        assert lasting == {key: each for key, each in expected.items() if each is not None}
        assert sum(int(value) for key, (value, _) in state.items() if key.startswith("account/")) == 0
        for key in state.keys() - lasting.keys():
            _, writer, number = key.split("/")
            assert int(number) <= counts[int(writer)]
            assert state[key] == ("", True)
        first_missing_s = min((step.acknowledged_s for step in excluded), default=inf)
        assert all(step.began_s <= first_missing_s for step in included), "a step is there without an earlier one"
        return first_missing_s


def own_changes(writer, number, own, rng):
    """The operations of a step on the writer's own records, and their effect."""
    one, other = (f"name/{writer}/{each}" for each in rng.sample(range(NAMES), 2))
    session = f"session/{writer}/{rng.randrange(20)}"
    choice = rng.randrange(6)
    if choice < 2 and own.get(one) and own.get(other):
        return [Set(one, own[other][0]), Set(other, own[one][0])], {one: own[other], other: own[one]}
    if choice < 3:
        value = json.dumps({"name": f"{writer}-{number}"})
        return [Set(one, value)], {one: (value, False)}
    if not own.get(session):
        return [Set(session, str(number), ttl=LONG_TTL_S)], {session: (str(number), True)}
    if choice == 3:
        return [Delete(session)], {session: None}
    value, has_ttl = own[session]
    return [Touch(session, None if has_ttl else LONG_TTL_S)], {session: (value, not has_ttl)}


def state_of(client):
    return {each.key.decode(): (each.value.decode(), each.ttl_s is not None) for each in client.scan()}
