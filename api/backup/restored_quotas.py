"""Gives a cluster the quotas of a backup or of a restore point, in addition to its own."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ...ring.topology import Quota
from ..client import Client
from ..errors import ChangeRefused, InvalidRequest, format_key


class QuotaPlan(NamedTuple):
    """The `changes` by prefix (None removes a quota), the prefixes `copied` after them, and the cluster's `own`."""

    changes: dict[bytes, int | None]
    copied: frozenset[bytes]
    own: list[bytes]


def plan_quotas(source: Sequence[Quota], present: Mapping[bytes, int], copied: frozenset[bytes]) -> QuotaPlan:
    """Plan how the `copied` quotas follow the source. Removals come first, because the number of quotas is limited."""
    wanted = {each.prefix: each.bytes_max for each in source}
    own = [prefix for prefix in present if prefix not in copied and present[prefix] != wanted.get(prefix)]
    prefixes = [*(each for each in present if each not in wanted), *wanted]
    changes = {each: wanted.get(each) for each in prefixes if each not in own and present.get(each) != wanted.get(each)}
    return QuotaPlan(changes, frozenset(wanted).difference(own), own)


def present_quotas(client: Client) -> dict[bytes, int]:
    """The cluster's quotas in bytes, by prefix. Raises RingholdError."""
    return {each.prefix: each.bytes_max for each in client.admin.quotas()}


def change_quota(client: Client, prefix: bytes, bytes_max: int | None) -> str:
    """Set or remove a quota. A refusal must not keep records out, so its message is returned; otherwise ""."""
    try:
        if bytes_max is None:
            client.admin.remove_quota(prefix)
        else:
            client.admin.set_quota(prefix, bytes_max)
    except (ChangeRefused, InvalidRequest) as error:
        return f"the quota of {format_key(prefix)} differs from the source: {error.message}"
    return ""


def own_quotas_text(plan: QuotaPlan) -> str:
    prefixes = ", ".join(map(format_key, plan.own))
    return f"this cluster keeps its own quotas, which differ from the source's, for {prefixes}"
