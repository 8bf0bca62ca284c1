"""Push-pull: two nodes compare digests of their members, page by page, and exchange only the members that differ.

The messages carry all state, so the answering side keeps none. See docs/internals/network.md.
"""

from collections.abc import Mapping
from itertools import islice

from ..config import DIGESTS_MAX, UPDATES_MAX
from .member import Member, MemberUpdate, as_reported
from .messages import Digest, PushPull, PushPullAck


class PushPullView:
    """All members that a node knows, in the order of their ids."""

    def __init__(self, local: Member, updates: Mapping[str, MemberUpdate]) -> None:
        self._local = local
        self._updates = dict(sorted({**updates, local.node.id: MemberUpdate(local)}.items()))

    def page(self, after: str) -> PushPull:
        """The request for the members with ids greater than `after`."""
        later = (update for node_id, update in self._updates.items() if node_id > after)
        updates = list(islice(later, DIGESTS_MAX + 1))
        digests = tuple(digest_of(update.member) for update in updates[:DIGESTS_MAX])
        until = digests[-1].node_id if len(updates) > DIGESTS_MAX else ""
        return PushPull(self._local, after, until, digests)

    def answer(self, request: PushPull) -> PushPullAck:
        """Compares a page of digests. If the newer members don't fit one message, it ends early, at `covered`."""
        digests = {digest.node_id: digest for digest in request.digests}
        later = ((node_id, update) for node_id, update in self._updates.items() if node_id > request.after)
        in_page = [update for node_id, update in later if not request.until or node_id <= request.until]
        newer = [update for update in in_page if self._is_newer(update.member, digests)]
        covered = newer[UPDATES_MAX - 1].member.node.id if len(newer) > UPDATES_MAX else request.until
        wanted = tuple(
            digest.node_id
            for digest in request.digests
            if self._is_older(digest) and (not covered or digest.node_id <= covered)
        )
        return PushPullAck(self._local, tuple(newer[:UPDATES_MAX]), wanted, covered)

    @staticmethod
    def _is_newer(member: Member, digests: Mapping[str, Digest]) -> bool:
        digest = digests.get(member.node.id)
        return digest is None or as_reported(member).rank > digest.rank

    def _is_older(self, digest: Digest) -> bool:
        """Whether to ask for this member: it is newer there, or a conflicting local process whose address is needed."""
        update = self._updates.get(digest.node_id)
        return update is None or as_reported(update.member).rank < digest.rank or self._is_copy_of_local(digest)

    def _is_copy_of_local(self, digest: Digest) -> bool:
        local = self._local
        return (digest.node_id, digest.generation) == (local.node.id, local.generation) and digest.nonce != local.nonce


def digest_of(member: Member) -> Digest:
    """The digest of a member, as the receiver would store it."""
    reported = as_reported(member)
    return Digest(reported.node.id, reported.generation, reported.nonce, reported.incarnation, reported.state)
