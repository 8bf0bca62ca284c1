"""The claims that a partition stores, for records in any partition (P16).

A *claim* lists the keys that may hold one entry of a unique index. It is stored in the partition of the entry's hash,
and once it exists, only a transaction changes it. unique_entries.py explains how a write obtains one.
"""

from xxhash import xxh3_64_intdigest

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim, FreeClaims, GroupState

from ..storage.checksums import Damaged, add_checksum, decode_message
from ..storage.keyspace import Kind, prefix
from .cost import ROW_WORK
from .locks import ClaimName, Locks
from .staged import StagedBatch

CLAIM_COUNTERS = 512
"""Claims share this many change counters. With fewer, more lookups begin again because another claim has changed."""


class StoredClaims:
    """The claims of one partition. Its methods raise Damaged."""

    def __init__(self, *, group: int, state: GroupState) -> None:
        self._state = state
        self._claim_prefix = prefix(Kind.CLAIM, group)
        self._change_counts = [0] * CLAIM_COUNTERS

    def read(self, entry: bytes, staged: StagedBatch) -> Claim:
        """The stored claim; one without keys if there is none."""
        stored = staged.get(self._claim_prefix + entry)
        return Claim() if stored is None else decode_message(Claim, stored)

    def store(self, claim: Claim, staged: StagedBatch) -> None:
        """Store a claim, or delete it if it has no keys."""
        place = self._claim_prefix + claim.entry
        keys = claim.keys[:]
        count = self._state.claims + bool(keys) - (staged.get(place) is not None)
        if count < 0:
            raise Damaged("the group has more claims than its state says")
        self._state.claims = count
        self._change_counts[xxh3_64_intdigest(claim.entry) % CLAIM_COUNTERS] += 1
        staged.changes[place] = add_checksum(Claim(keys=keys).SerializeToString()) if keys else None

    def places(self, claims: FreeClaims) -> list[bytes]:
        """The stored keys of the claims."""
        return [self._claim_prefix + entry for entry in claims.entries[:]]

    def take_free(self, claims: FreeClaims, locks: Locks, staged: StagedBatch) -> bytes:
        """Store the claims that neither exist nor are locked. Returns a byte for each, which is 1 if it is doubtful.

        The holder of a lock has read the claim, and may overwrite it. Any other key in a claim may have the entry.
        """
        places, locked = self.places(claims), locks.holders
        staged.prefetch(places)
        doubtful = bytearray(len(places))
        for position, (entry, key, place) in enumerate(zip(claims.entries[:], claims.keys[:], places, strict=True)):
            if locked and ClaimName(entry) in locked:
                doubtful[position] = 1
            elif (stored := staged.get(place)) is not None:
                doubtful[position] = not names_only(stored, key)
            else:
                self._state.claims += 1
                self._change_counts[xxh3_64_intdigest(entry) % CLAIM_COUNTERS] += 1
                staged.changes[place] = add_checksum(Claim(keys=(key,)).SerializeToString())
                staged.cost.add_rows(written=len(entry) + len(key))
        staged.cost.work += len(places) * ROW_WORK
        return bytes(doubtful)

    def change_count(self, entry: bytes) -> int:
        """A counter in memory that grows with each change of this claim, so a reader can tell that there was none."""
        return self._change_counts[xxh3_64_intdigest(entry) % CLAIM_COUNTERS]


def names_only(stored_claim: bytes, key: bytes) -> bool:
    """Raises Damaged."""
    return decode_message(Claim, stored_claim).keys[:] == [key]
