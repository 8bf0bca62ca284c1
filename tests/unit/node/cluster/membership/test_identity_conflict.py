"""The errors for copied and restored data directories name what has happened and what to do."""

from dataclasses import replace

from support.gossip import member

from ringhold.gossip.core.member import Member, MemberState
from ringhold.node.cluster.membership.identity_conflict import (
    DiskCopied,
    GenerationTooLow,
    IdentityConflict,
    OldDisk,
    conflict_with_member,
    conflict_with_reported_position,
)
from ringhold.node.cluster.peers.incarnations import ProcessIncarnation
from ringhold.node.state.own_records.reported_positions import ReportedPosition
from ringhold.node.state.storage.synced_position import EnginePosition, new_engine_id

OWN = member("a", generation=4, nonce=1)
ELSEWHERE = member("a", generation=4, nonce=2, http_address="b.example:50052")


def test_the_state_and_address_of_the_other_process_decide() -> None:
    """If it is alive at another address, the disk was copied. Otherwise this disk is old."""
    cases: list[tuple[Member, bool, type[IdentityConflict]]] = [
        (ELSEWHERE, False, DiskCopied),
        (ELSEWHERE, True, DiskCopied),
        (replace(ELSEWHERE, generation=9), False, DiskCopied),
        (replace(ELSEWHERE, state=MemberState.SUSPECT), False, OldDisk),
        (replace(ELSEWHERE, state=MemberState.LEFT), True, GenerationTooLow),
        (replace(OWN, generation=9), False, OldDisk),
        (replace(OWN, nonce=2), False, OldDisk),
        (replace(OWN, generation=9), True, GenerationTooLow),
    ]
    for other, is_blank, expected in cases:
        assert type(conflict_with_member(OWN, other, is_blank=is_blank)) is expected, (other, is_blank)


def test_the_error_for_a_copy_names_the_other_address() -> None:
    """The operator must find both processes, and stop one."""
    message = str(conflict_with_member(OWN, replace(ELSEWHERE, generation=5), is_blank=False))
    assert "another process with this node's identity is running at b.example:50052" in message
    assert "copy" in message
    assert "(its generation is 5, here it is 4)" in message


def test_the_error_for_an_old_disk_says_how_to_rebuild_the_node() -> None:
    """It names both generations and the mark to set. The engine may be the good one, so it is kept."""
    message = str(conflict_with_member(OWN, replace(OWN, generation=9), is_blank=False))
    assert "the other nodes know generation 9 of this node, but here it is 4" in message
    assert "old state of the disk" in message
    assert "ringhold recover mark --data-dir DIR. If a majority" in message
    assert "Delete no data" in message


def test_a_node_without_replicas_can_continue_with_a_higher_generation() -> None:
    """Its rebuilt engine has neither votes nor writes that could be outdated."""
    conflict = conflict_with_member(OWN, replace(OWN, generation=9), is_blank=True)
    assert isinstance(conflict, GenerationTooLow)
    assert conflict.generation == 9


def test_an_engine_below_its_reported_position_is_an_old_disk() -> None:
    """The error names both positions. A rebuilt engine without replicas can continue here, too."""

    def at(number: int, generation: int) -> EnginePosition:
        return EnginePosition(new_engine_id(generation, lambda bits: 7), number)

    own = ProcessIncarnation(4, 1, at(870, generation=2))
    reported = ReportedPosition.of_own_engine("a", 3, 8, at(900, generation=2))
    conflict = conflict_with_reported_position(own, reported, is_blank=False)
    assert isinstance(conflict, OldDisk)
    assert "has reported batch 900 of the engine of generation 2" in str(conflict)
    assert "its engine was opened at batch 870" in str(conflict)
    later = ReportedPosition.of_own_engine("a", 7, 8, at(1, generation=6))
    blank = conflict_with_reported_position(own, later, is_blank=True)
    assert isinstance(blank, GenerationTooLow)
    assert blank.generation == 7
