"""Lets gossip ask a new process whether its disk has what its node has reported before, as a hello does.

Otherwise gossip would give the place of a node to any copy with a higher generation. See docs/internals/network.md,
"Old and copied disks".
"""

from collections.abc import Sequence
from dataclasses import dataclass

from ...gossip.core.member import Member
from ..own_records.reported_positions import ReportedPosition, ReportedPositions
from ..own_records.starts import ProcessIncarnation, earlier_start
from ..peers.incarnations import lacks_reported
from ..storage.checksums import Damaged
from ..storage.sequenced import EngineProgress


@dataclass(frozen=True, slots=True, kw_only=True)
class GossipedPositions:
    """The DiskReports of a node. `starts` are those before the process `own`."""

    node_id: str
    own: ProcessIncarnation
    starts: Sequence[ProcessIncarnation]
    progress: EngineProgress
    reported: ReportedPositions

    def report_for(self, member: Member) -> str:
        reported = self.reported.get(member.node.id)
        if member.node.id == self.node_id:
            reported = ReportedPosition.of_own_engine(self.node_id, *self.own[:2], self.progress.synced)
        if reported is None or (reported.generation, reported.nonce) == member.process_incarnation:
            return ""
        return reported.encode().hex()

    def lacks(self, report: str) -> bool:
        try:
            reported = decode_report(report)
        except (ValueError, Damaged):  # no process has made this report
            return False
        start = earlier_start(self.starts, self.own, reported.generation)
        return lacks_reported(self.node_id, self.own, start, reported)


def decode_report(report: str) -> ReportedPosition:
    """Raises ValueError and Damaged."""
    return ReportedPosition.decode(bytes.fromhex(report))
