"""Gives a cluster the quotas of a backup or of a point, beside its own."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ...ring.topology import Quota
from ..client import Client
from ..errors import ChangeRefused, InvalidRequest, Unsupported, format_key


class QuotaPlan(NamedTuple):
    """The `changes` remove a quota with None. Then the prefixes `copied` have the source's, unlike the `own`."""

    changes: dict[bytes, int | None]
    copied: frozenset[bytes]
    own: list[bytes]


def plan_quotas(source: Sequence[Quota], present: Mapping[bytes, int], copied: frozenset[bytes]) -> QuotaPlan:
    """What was `copied` follows the source. Removals come first, because the number of quotas is limited."""
    wanted = {each.prefix: each.bytes_max for each in source}
    own = [prefix for prefix in present if prefix not in copied and present[prefix] != wanted.get(prefix)]
    prefixes = [*(each for each in present if each not in wanted), *wanted]
    changes = {each: wanted.get(each) for each in prefixes if each not in own and present.get(each) != wanted.get(each)}
    return QuotaPlan(changes, frozenset(wanted).difference(own), own)


def present_quotas(client: Client) -> dict[bytes, int]:
    """Raises RingholdError."""
    try:
        return {each.prefix: each.bytes_max for each in client.admin.quotas()}
    except Unsupported:  # such a release has none
        return {}


def change_quota(client: Client, prefix: bytes, bytes_max: int | None) -> str:
    """Returns why the cluster refuses it, which must not keep records out, or nothing. Raises RingholdError."""
    try:
        if bytes_max is None:
            client.admin.remove_quota(prefix)
        else:
            client.admin.set_quota(prefix, bytes_max)
    except (ChangeRefused, InvalidRequest, Unsupported) as error:
        return f"the quota of {format_key(prefix)} differs from the source: {error.message}"
    return ""


def own_quotas_text(plan: QuotaPlan) -> str:
    prefixes = ", ".join(map(format_key, plan.own))
    return f"this cluster keeps its own quotas, which differ from the source's, for {prefixes}"
