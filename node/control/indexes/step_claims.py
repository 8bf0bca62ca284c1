"""Builds a unique index in one pass, in a cluster whose feature level does not allow bulk_claims.py yet (P16).

Each step adds its entries as a client's write would, in a transaction with their claims. A build may change to two
passes after any step, because the second pass settles all entries of its partition.
"""

import random
from collections.abc import Sequence

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import IndexStep, StepRecord

from ...cluster.replication.proposals import BUILD_ID_PREFIX
from ...requests.gateway.submitter import Submitter
from ...requests.router.outcomes import applied_outcome
from ...state.statemachine.encoding import CONDITION_NOT_MET, DUPLICATE
from ...state.statemachine.operations import Command, encode_index_record
from .bulk_claims import DUPLICATE_PROBLEM


async def claim_entries(
    step: IndexStep, group: int, submitter: Submitter, rng: random.Random, timeout_s: float
) -> None:
    """Add the entries of a step in a unique index to their records, which only a command with claims may do (P16).

    The step keeps only what adds no entry, and duplicates become its problems. Raises RingholdError. Then the step must
    not be proposed; another one will skip the records that are done.
    """
    left = [record for record in step.records if not record.entries]
    pending: Sequence[StepRecord] = [record for record in step.records if record.entries]
    while pending:
        operations = [encode_index_record(each.key, each.version, step.stamp, each.entries) for each in pending]
        request_id = BUILD_ID_PREFIX + rng.randbytes(16)
        command = Command(request_id, operations=b"".join(operations), operation_count=len(pending), owner=b"")
        applied = await submitter.submit(group, command, submitter.router.clock.now() + timeout_s)
        unsettled = []
        for record, result in zip(pending, applied_outcome(applied, len(pending)).results, strict=True):
            if result.refusal == DUPLICATE:
                key, version, other_key = record.key, record.version, result.other_key
                left.append(StepRecord(key=key, version=version, problem=DUPLICATE_PROBLEM, other_key=other_key))
            elif result.refusal not in (0, CONDITION_NOT_MET):  # with another version, a write has done the work
                unsettled.append(record)  # the records before it have used up the claims of one command
        if len(unsettled) == len(pending):
            raise Overloaded(Reason.OVERLOADED, "no record of the step has got its claims")
        pending = unsettled
    step.ClearField("records")
    step.records.extend(sorted(left, key=lambda record: record.key))  # a step that ends early continues at a key
