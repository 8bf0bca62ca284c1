"""Checks the quotas of a running cluster, and names the hash tag that makes a partition large."""

import re
from collections.abc import Iterator

from ....api.cli.errors import error_message
from ....api.cli.output import size_text
from ....api.client import Client, ClusterStatus
from ....api.errors import AccessDenied, RingholdError, Unsupported, format_key
from ....ring.hashing import hashed_part
from .findings import Finding

NEARLY_FULL_RATIO = 0.9
COUNT_AGE_S_MAX = 600
NAMED_SHARE_MIN = 0.1
"""Of the bytes of its partition that a hash tag must have to be named."""


def check_usage(client: Client, status: ClusterStatus) -> Iterator[Finding]:
    """Names only the prefixes and tags that the user may read."""
    try:
        yield from check_quotas(client)
        for problem in status.problems:
            if problem.reason == "PARTITION_LARGE" and (named := re.match(r"partition (\d+) ", problem.message)):
                yield from check_tags(client, int(named[1]))
    except (Unsupported, AccessDenied):  # an earlier release has neither, and the user need not read any key
        return
    except RingholdError as error:
        yield Finding("warning", "usage", f"it is unknown: {error_message(error)}", "Try again.")


def check_quotas(client: Client) -> Iterator[Finding]:
    for quota in client.admin.quotas():
        if quota.used_bytes >= NEARLY_FULL_RATIO * quota.bytes_max:
            uses = f"{format_key(quota.prefix)} uses {size_text(quota.used_bytes)} of {size_text(quota.bytes_max)}"
            message = f"{uses}, so writes that add to it are refused" if quota.is_full else uses
            yield Finding("warning", "quota", message, "Delete records, or raise it with `ringhold quota set`.")


def check_tags(client: Client, partition: int) -> Iterator[Finding]:
    root = client.admin.usage(depth=1, limit=3, separators="}", partition=partition, max_age=COUNT_AGE_S_MAX).root
    for child in root.children:
        if hashed_part(child.prefix) != child.prefix and child.total_bytes >= NAMED_SHARE_MIN * root.total_bytes:
            tag = f"the hash tag {format_key(hashed_part(child.prefix))}"
            has = f"{size_text(child.total_bytes)} under {format_key(child.prefix)} in partition {partition}"
            advice = "Give these keys several tags, or none if no query or transaction needs them together."
            yield Finding("warning", "usage", f"{tag} has {has}", advice)
