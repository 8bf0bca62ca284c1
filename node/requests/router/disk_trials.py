"""Lets a full disk judge a request before the gateway stores the notes of its anchor (anchors.py).

By itself, a note only uses space. A full disk would thus store the notes of a Set that it then refuses, and in the end
refuse those of a Delete. So while any disk is full, the gateway first sends the request's commands as *trials*, with
ANCHOR_WANTED. A leader checks the disks before the anchor, and logs no command with that one. If a trial would free
space, the leader also admits its notes (replication/disk_admission.py).
"""

from collections.abc import Iterable

from msgspec.structs import replace

from ringhold.api.errors import Reason, RingholdError
from ringhold.core.wire.commands import ANCHOR_WANTED

from ...state.statemachine.operations import Command
from .router import Router


async def disk_refusals(
    router: Router, commands: Iterable[tuple[int, Command]], deadline: float
) -> list[RingholdError | None]:
    """For each command, the error DISK_FULL if the leader of its group would refuse it now. This stores nothing.

    Any other error is left to the command itself.
    """
    trials = [(group, replace(command, anchor_ms=ANCHOR_WANTED)) for group, command in commands]
    answers = await router.propose_many(trials, deadline)
    return [each if isinstance(each, RingholdError) and each.reason == Reason.DISK_FULL else None for each in answers]


async def check_disks(router: Router, commands: Iterable[tuple[int, Command]], deadline: float) -> None:
    """Raise Overloaded (DISK_FULL) if any of the commands would be refused. It sends nothing unless a disk is full."""
    if router.proposals.is_any_disk_full:
        for refusal in await disk_refusals(router, commands, deadline):
            if refusal is not None:
                raise refusal
