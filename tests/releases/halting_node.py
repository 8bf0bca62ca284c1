"""Runs a node of an earlier release that never proposes certain commands, so that its work stays unfinished.

    python halting_node.py FOLDER python -m ringhold serve ...

An index build ends after one step: in odd groups the first build, and in even ones the second. Once FOLDER/halt exists,
transactions get no further than their decision, and those with the word `undecided` no further than their prepared
parts. FOLDER/halted lists what was held back.
"""

import asyncio
import runpy
import sys
from pathlib import Path

import ringhold
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import FATE_ABORT

if (Path(ringhold.__file__).parent / "node" / "control").is_dir():  # from 0.12.0 on
    from ringhold.node.cluster.replication.pending import keys_locked
    from ringhold.node.cluster.replication.proposals import Proposals
    from ringhold.node.control.indexes import build_pace
    from ringhold.node.state.statemachine.catalog import INDEX_COMMAND, parse_index_command
    from ringhold.node.state.statemachine.operations import parse_command
else:
    from ringhold.node.indexes import builder as build_pace
    from ringhold.node.replication.pending import keys_locked
    from ringhold.node.replication.proposals import Proposals
    from ringhold.node.statemachine.catalog import INDEX_COMMAND, parse_index_command
    from ringhold.node.statemachine.operations import parse_command

FOLDER = Path(sys.argv[1])
stepped = {}
"""The index of each step that was taken, by group."""
propose = Proposals.propose


def reason_to_halt(group, command):
    if command.startswith(INDEX_COMMAND):
        step = parse_index_command(command).step
        if not step.start.startswith(b"item/"):
            return None
        steps = stepped.setdefault(group, [])
        if step.id in steps and len(set(steps)) == 2 - group % 2:
            return f"step {group}"
        steps.append(step.id)
    elif group and (FOLDER / "halt").exists():
        step = parse_command(command).step
        kind = step.WhichOneof("kind") if step is not None else None
        commits = kind == "finish" and step.finish != FATE_ABORT
        if commits or kind == "inquire" or (kind == "decide" and b"undecided" in command):
            return kind
    return None


def propose_or_halt(self, group, command, *arguments, **options):
    if reason := reason_to_halt(group, command):
        with (FOLDER / "halted").open("a") as halted:
            print(reason, file=halted)
        if reason.startswith("step"):
            raise keys_locked()  # the builder goes on with its other partitions
        return asyncio.get_running_loop().create_future()
    return propose(self, group, command, *arguments, **options)


if __name__ == "__main__":
    Proposals.propose = propose_or_halt
    build_pace.STEP_RECORDS_MAX = build_pace.SMALL_STEP_RECORDS_MAX = 4
    del sys.argv[:4]
    runpy.run_module("ringhold", run_name="__main__")
