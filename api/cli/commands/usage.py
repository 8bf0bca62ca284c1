"""`du` and `quota`: commands that show which prefixes take the space, and limit it. See docs/operate/quotas.md."""

import re
from decimal import Decimal
from typing import Annotated

from ringhold.core.text.durations import parse_duration

from ...errors import format_key
from ...views.errors import CommandFailed, ExitCode, UsageError
from ...views.usage import quota_set_view, quotas_view, removed_view, usage_view
from ..declarations import Commands, argument, option
from ..options import ClientOptions, as_bytes

SIZE = re.compile(r"([0-9]{1,16}(?:\.[0-9]{1,6})?) ?(?:([KMGT])(i?))?B|([0-9]{1,16})", re.IGNORECASE | re.ASCII)

QuotaPrefix = Annotated[str, argument("KEY_PREFIX", "The prefix of the keys. '' means all keys.")]

app = Commands("Cluster")
quota = app.group(
    "quota", "Limit the bytes under a prefix of keys.", "ringhold quota set team-a/ 10GiB", "ringhold quota list"
)


@app.subcommand(
    "du", "ringhold du", "ringhold du shop/ --depth 3 -o json", "ringhold du --partition 7 --separators '}' --depth 1"
)
def show_usage(
    options: ClientOptions,
    prefix: Annotated[str, argument("KEY_PREFIX", "The root of the tree. Default: all keys.")] = "",
    depth: Annotated[int, option("--depth -d N", "The levels below the root, at most 8.", min=0)] = 2,
    limit: Annotated[
        int | None, option("--limit N", "Show the N largest children of each prefix. Default: 20.", min=1)
    ] = None,
    separators: Annotated[str, option("--separators CHARACTERS", "Each of these ends a prefix.")] = "/:",
    partition: Annotated[int | None, option("--partition N", "Count only this partition.", min=0)] = None,
    max_age: Annotated[
        str | None, option("--max-age TIME", "Accept a cached count up to this age, such as 5m.")
    ] = None,
) -> None:
    """Show records, bytes and index bytes as a tree of prefixes.

    It reads every record under the prefix that you may read, and waits as long as the count advances.
    """
    if not separators.isascii():
        raise UsageError("a separator is one byte, so --separators takes only ASCII characters")
    with options.connect() as client:
        usage = client.admin.usage(
            as_bytes(prefix),
            depth=depth,
            limit=limit,
            separators=separators,
            partition=partition,
            max_age=0 if max_age is None else parse_duration(max_age),
        )
    options.show(usage_view(usage))


@quota.subcommand("set", "ringhold quota set team-a/ 10GiB", "ringhold quota set cache: 500MB")
def set_quota(
    options: ClientOptions,
    prefix: QuotaPrefix,
    size: Annotated[str, argument("SIZE", "Bytes and index bytes, such as 500MB or 10GiB.")],
) -> None:
    """Set the quota of a prefix.

    Once it is used up, writes that make a record under the prefix larger are refused. Backups include quotas.
    """
    bytes_max = parse_size(size)
    with options.connect() as client:
        client.admin.set_quota(as_bytes(prefix), bytes_max)
    options.show(quota_set_view(as_bytes(prefix), bytes_max))


@quota.subcommand("list", "ringhold quota list", "ringhold quota list -o json")
def list_quotas(options: ClientOptions) -> None:
    """Show the quotas, and how much of each is used."""
    with options.connect() as client:
        options.show(quotas_view(client.admin.quotas()))


@quota.subcommand("remove", "ringhold quota remove team-a/")
def remove_quota(options: ClientOptions, prefix: QuotaPrefix) -> None:
    """Remove the quota of a prefix. The records stay."""
    removed = as_bytes(prefix)
    with options.connect() as client:
        existed = any(each.prefix == removed for each in client.admin.quotas())
        client.admin.remove_quota(removed)  # in any case: the node that has listed them may have missed a new one
    if not existed:
        raise CommandFailed(f"{format_key(removed)} has no quota (see `ringhold quota list`)", ExitCode.NOT_FOUND)
    options.show(removed_view(removed))


def parse_size(text: str) -> int:
    """Raises UsageError.

    >>> [parse_size(text) for text in ("100", "2kB", "1.5 KiB", "10GiB")]
    [100, 2000, 1536, 10737418240]
    """
    found = SIZE.fullmatch(text)
    if found is None:
        raise UsageError(f"{text!r} is not a size such as 4096, 500MB or 10GiB")
    number, unit, binary, plain = found.groups()
    power = "KMGT".index(unit.upper()) + 1 if unit else 0
    return int(Decimal(plain or number) * (1024 if binary else 1000) ** power)
