"""Work or time ends a slice, and the code of a node has no way around them (P8)."""

import ast
import asyncio
from itertools import repeat
from pathlib import Path

import pytest
from support.virtual_time import pass_time, virtual_time

from ringhold.core.language.slicing import NEEDS_MEMORY
from ringhold.node.base.runtime.slices import Slice, with_pauses

ROOT = Path(__file__).parents[5]

FOR_CLIENTS = {"matches": {1}, "entries": {2}, "patched": {3, 4}, "field": {2}, "by": range(5)}
"""The methods that run a computation to its end, with the numbers of their arguments."""

MAY_FINISH = {
    "core/language/documents/patch_names.py: check_names": "for clients",
    "core/language/slicing.py: finished": "for clients",
    "core/language/aggregates/results.py: by": "for clients",
    "core/language/documents/merge_patch.py: field": "for clients",
    "core/language/documents/merge_patch.py: patched": "for clients",
    "core/language/filters/parsing.py: matches": "for clients",
    "core/language/indexes/index_derivation.py: entries": "for clients",
    "core/language/aggregates/values.py: read_value": "decodes at most STORED_BYTES_MAX",
    "core/language/documents/relations.py: field_relates": "decodes one text or number, which is one step",
    "core/language/indexes/index_derivation.py: check_defaults": "derives from an empty record, without a filter",
    "node/requests/query/planning/field_bounds.py: _default_within": "derives from an empty record, without a filter",
    "core/language/documents/merge_patch.py: charged": "passes the work on",
    "core/language/filters/patterns.py: limited": "passes the work on",
    "core/language/filters/patterns.py: within_work_limit": "passes the work on",
    "node/requests/query/leader/sorting.py: _uncounted": "passes the work on",
    "node/requests/query/leader/way_choice.py: run": "passes the work on",
    "node/state/statemachine/cost.py: counting": "passes the work on",
    "node/state/reading/filtered_queries.py: test": "passes the work on",
    "node/state/reading/queries.py: projected": "passes the work on",
    "node/cluster/peers/peer_websocket.py: ": "runs a coroutine of aiohttp",
    "node/server/http2/header_frames.py: _continue_block": "reads one piece of a connection's input",
    "node/upgrade/": "runs while the node is stopped",
}


def finishes(node):
    """Only StopIteration has the result of a generator, so nothing else can drive one by hand."""
    match node:
        case ast.Name(id="finished" | "StopIteration") | ast.Attribute(ast.Name("slicing"), "finished"):
            return True
        case ast.Call(func=ast.Attribute(value=owner, attr=name)) if name in FOR_CLIENTS:
            is_library = ast.unparse(owner) in ("msgspec", "dataclasses")
            return not is_library and len(node.args) + len(node.keywords) in FOR_CLIENTS[name]
    return False


def finishing_functions(source):
    """Those that take the result of a computation which no `Slice` advances."""
    if not any(word in source for word in ("finished", "StopIteration", *(f".{name}(" for name in FOR_CLIENTS))):
        return
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            found = {ast.unparse(node) for node in ast.walk(function) if finishes(node)}
            if "slicing" not in source:
                found.discard("finished")  # a variable
            if found and ".advance(" in (text := ast.unparse(function)) and "next(" not in text:
                found.discard("StopIteration")
            if found:
                yield function.name


@pytest.mark.long
def test_a_node_runs_no_computation_to_its_end():
    """Use `yield from` or `with_pauses`. An exception needs a bound on its work that no user can raise."""
    paths = [*ROOT.glob("node/**/*.py"), *ROOT.glob("core/**/*.py")]
    found = [f"{path.relative_to(ROOT)}: {name}" for path in paths for name in finishing_functions(path.read_text())]
    assert [each for each in found if not each.startswith(tuple(MAY_FINISH))] == []
    assert [each for each in MAY_FINISH if not any(name.startswith(each) for name in found)] == []


@pytest.mark.parametrize(
    "body",
    [
        "return finished(steps)",
        "return slicing.finished(steps)",
        "return wanted.matches(value)",
        "return deriver_of(index).entries(key, value=value)",
        "return Patcher().patched(value, merge, {})",
        "try:\n  while True: next(steps)\n except StopIteration as end: return end.value",
    ],
)
def test_each_way_around_the_slices_is_found(body):
    assert list(finishing_functions(f"from slicing import finished\ndef build():\n {body}")) == ["build"]


class Steps:
    """An endless computation with a clock of its own."""

    def __init__(self):
        self.now = self.taken = 0

    def run(self, work, seconds):
        while True:
            self.now += seconds
            self.taken += 1
            yield work


@pytest.mark.parametrize(("work", "seconds", "taken"), [(25, 0, 4), (0, 2, 5), (25, 5, 2), (500, 500, 1)])
def test_work_or_time_ends_a_slice(work, seconds, taken):
    """Whichever is used up first, both for a generator and for a loop that spends."""
    steps = Steps()
    slice_ = Slice(now=lambda: steps.now, work_max=100, seconds_max=10)
    assert not slice_.advance(steps.run(work, seconds))
    assert (steps.taken, slice_.is_over) == (taken, True)
    steps.now += 1_000
    slice_.renew()
    assert any(map(slice_.spend, steps.run(work, seconds)))
    assert steps.taken == 2 * taken


def test_computations_that_share_a_slice_do_not_pay_for_the_time_between_them():
    steps = Steps()
    slice_ = Slice(now=lambda: steps.now, work_max=100, seconds_max=10)
    with pytest.raises(StopIteration):
        slice_.advance(next(steps.run(0, 1)) for _ in range(3))
    steps.now += 1_000
    slice_.advance(steps.run(0, 1))
    assert steps.taken == 10


@virtual_time
async def test_a_computation_that_times_out_gives_up_its_memory_and_its_turn():
    turns = asyncio.Semaphore(1)
    steps = (each for each in repeat(NEEDS_MEMORY))
    until = asyncio.get_running_loop().time() + 5
    running = asyncio.ensure_future(with_pauses(steps, pause=lambda: pass_time(1), large_turns=turns, until=until))
    await pass_time(3)
    assert turns.locked()
    with pytest.raises(TimeoutError):
        await running
    assert (turns.locked(), steps.gi_frame) == (False, None)
