"""Checks histories with Porcupine, the linearizability checker of etcd's tests. Needs Go.

For single keys it is a second opinion. The transactions of real processes have no other judge.
"""

import json
import subprocess
from collections import defaultdict
from collections.abc import Mapping, Sequence
from math import inf
from pathlib import Path
from typing import Any

from simulation.checkers.history import Completion, History, Mutation, Read
from support.toolchains import why_unusable

from ringhold import Compare, CompareNumber, Delete, Get, Increment, Set

from .transactions import Transaction

CHECKER = Path(__file__).with_name("checker")
NEVER_NS = 2**62
"""The end of a mutation with an unknown outcome. To take effect after all reads is the same as to have no effect."""


def why_unavailable() -> str | None:
    return why_unusable("go")


def download() -> None:
    """Fetch Porcupine, unless Go has it already. Afterwards the checks need no network."""
    subprocess.run(["go", "mod", "download"], cwd=CHECKER, check=True)


def violations(history: History) -> list[str]:
    """One line for each key whose operations are not linearizable, or too many to decide."""
    operations: list[Mutation | Read] = [each for each in history.mutations if each.completion is not Completion.FAIL]
    keys = defaultdict(list)
    for each in (*operations, *history.reads):
        is_unknown = isinstance(each, Mutation) and each.completion is Completion.INFO
        access = {"IsWrite": isinstance(each, Mutation), "Value": "" if each.value is None else repr(each.value)}
        keys[repr(each.key)].append(timed(access, each.invoked, inf if is_unknown else each.returned))
    return run_checker("register", keys)


def transaction_violations(histories: Mapping[str, Sequence[Transaction]]) -> list[str]:
    """One line for each history that is not strictly serializable, or too long to decide. Each has up to 8 keys."""
    objects = {}
    for name, history in histories.items():
        keys = sorted({step.key for each in history for step in (*each.when, *each.then, *each.otherwise)})
        objects[name] = [timed(modelled(each, keys), each.invoked, each.returned) for each in history]
    return run_checker("records", objects)


def modelled(transaction: Transaction, keys: Sequence[object]) -> dict[str, object]:
    """The `transaction` of checker/records.go."""
    steps = {"When": transaction.when, "Then": transaction.then, "Otherwise": transaction.otherwise}
    return {
        **{name: [modelled_step(step, keys.index(step.key)) for step in some] for name, some in steps.items()},
        "Succeeded": transaction.succeeded,
        "Results": None if transaction.results is None else list(map(modelled_record, transaction.results)),
    }


def modelled_step(step: Any, key: int) -> dict[str, object]:
    match step:
        case Compare(exists=False):
            kind, number = "equal", None
        case Compare():
            kind, number = "equal", int(step.value)
        case CompareNumber(operator=">="):
            kind, number = "at least", step.operand
        case Get():
            kind, number = "get", None
        case Set():
            kind, number = "put", int(step.value)
        case Delete():
            kind, number = "put", None
        case Increment():
            kind, number = "add", step.by
        case _:
            raise ValueError(f"the model has no {step}")
    return {"Kind": kind, "Key": key, "Operand": modelled_record(number)}


def modelled_record(number: int | None) -> dict[str, object]:
    return {"Exists": number is not None, "Number": number or 0}


def timed(operation: object, invoked: float, returned: float) -> dict[str, object]:
    end_ns = NEVER_NS if returned == inf else round(returned * 1e9)
    return {"Input": operation, "Call": round(invoked * 1e9), "Return": end_ns}


def run_checker(model: str, objects: Mapping[str, object]) -> list[str]:
    command = ["go", "run", ".", model]
    return subprocess.check_output(command, cwd=CHECKER, input=json.dumps(objects), text=True).splitlines()


def check_transactions(histories: Mapping[str, Sequence[Transaction]]) -> str:
    """Returns a line for the report. Raises AssertionError, with the whole of the first wrong history."""
    if wrong := transaction_violations(histories):
        history = sorted(histories[wrong[0].rpartition(": ")[0]], key=lambda each: each.invoked)
        raise AssertionError("\n".join([f"Porcupine: {wrong}", *map(str, history)]))
    checked = [each for history in histories.values() for each in history]
    several = sum(len({step.key for step in (*each.when, *each.then)}) > 1 for each in checked)
    unknown = sum(each.succeeded is None for each in checked)
    resolved = sum(each.results is None for each in checked) - unknown
    return (
        f"Porcupine has checked {len(checked):,} operations of transaction clients: {several:,} on several keys, "
        f"{unknown:,} of unknown outcome, {resolved:,} resolved as applied"
    )
