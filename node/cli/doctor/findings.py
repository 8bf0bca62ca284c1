"""What a check finds, how that is shown, and the rules that hold both before and after the start of a node."""

import socket
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Literal, NamedTuple

from rich.console import RenderableType
from rich.table import Table

from ringhold.api.views.errors import runnable
from ringhold.api.views.output import OutputFormat, OutputView, Trimmed, show, stacked, styled, tab_separated
from ringhold.core.text.addresses import parse_address
from ringhold.core.text.listing import count_text

EXIT_CODES = {"ok": 0, "warning": 1, "failure": 2}
STYLES = {"ok": "green", "note": "yellow", "warning": "yellow", "failure": "bold red"}

SYNC_S_WARNING = 0.01
"""A slower sync gets a warning, because each write waits for one sync, and often for the one before."""
SYNC_S_FAILURE = 1.0
"""With a slower sync, a node gives up its leaderships."""

DESCRIPTORS_MIN = 3_500
"""What remains of a hard limit of 4,000, of which a node keeps an eighth in reserve."""
DESCRIPTORS_USED_RATIO_MAX = 0.5

DAY_S = 86_400
EXPIRY_WARNING_S = 30 * DAY_S

CONNECT_S_MAX = 2.0
CONNECTIONS_MAX = 32


class Finding(NamedTuple):
    """The result of one check. `advice` says what to do, if anything. `node` is set if it concerns a single node."""

    level: Literal["ok", "warning", "failure"]
    check: str
    message: str
    advice: str = ""
    node: str = ""

    @property
    def label(self) -> str:
        """The level as the table shows it. A note needs attention, but does not affect the exit code."""
        return "note" if self.level == "ok" and self.advice else self.level


def judge_sync(sync_s: float) -> Finding:
    message = f"a sync takes {sync_s * 1000:,.1f} ms"
    if sync_s < SYNC_S_WARNING:
        return Finding("ok", "sync", message)
    advice = "Each write waits for it. Put the data directory on a local SSD that no other busy application uses."
    return Finding("warning" if sync_s < SYNC_S_FAILURE else "failure", "sync", message, advice)


def judge_descriptors(used: int, limit: int) -> Finding:
    message = f"{used:,} of {limit:,} are in use" if used else f"a node may use {limit:,}"
    if limit >= DESCRIPTORS_MIN and used <= DESCRIPTORS_USED_RATIO_MAX * limit:
        return Finding("ok", "descriptors", message)
    advice = "A node that is short of them closes connections. Raise the hard limit: LimitNOFILE=65536, or `ulimit -n`."
    return Finding("warning", "descriptors", message, advice)


def judge_certificate(
    expires_in_s: float | None, authority_expires_in_s: float | None = None, *, is_exposed: bool
) -> Finding:
    """Judge a certificate together with its CA. Only its own expiry sets the level."""
    if expires_in_s is None and is_exposed:
        advice = "Create certificates with `ringhold certs`, unless you trust the network."
        return Finding("warning", "certificate", "other machines can connect without TLS", advice)
    if expires_in_s is None:
        return Finding("ok", "certificate", "none is needed, because only this machine can connect")
    left_s = expires_in_s if authority_expires_in_s is None else min(expires_in_s, authority_expires_in_s)
    message = f"it is valid for {left_s / DAY_S:,.1f} more days" if left_s > 0 else "it has expired"
    if left_s >= EXPIRY_WARNING_S:
        return Finding("ok", "certificate", message)
    advice = (
        "Renew it with `ringhold certs create-node NAME --replace`, and copy it and its key to the node, "
        "which needs no restart."
    )
    if authority_expires_in_s is not None and authority_expires_in_s < EXPIRY_WARNING_S:
        message += ", because of its CA" if left_s == authority_expires_in_s else ", and its CA expires soon, too"
        advice = "Renewing it is not enough. Rotate the certificate authority, as docs/operate/security.md describes."
    if expires_in_s >= EXPIRY_WARNING_S:
        return Finding("ok", "certificate", message, advice)
    return Finding("warning" if expires_in_s > 0 else "failure", "certificate", message, advice)


def connection_problems(addresses: Sequence[str]) -> dict[str, str]:
    """Try to connect to each address, without sending anything. Returns the error for each one that fails."""

    def problem_of(address: str) -> str:
        try:
            socket.create_connection(parse_address(address), CONNECT_S_MAX).close()
        except (OSError, ValueError) as error:
            return f"can't connect to {address}: {getattr(error, 'strerror', None) or error}"
        return ""

    with ThreadPoolExecutor(CONNECTIONS_MAX) as threads:
        problems = zip(addresses, threads.map(problem_of, addresses), strict=True)
        return {address: problem for address, problem in problems if problem}


def report(form: OutputFormat, findings: Sequence[Finding]) -> int:
    """Print the findings, and return the exit code."""
    worst = max((each.level for each in findings), key=EXIT_CODES.__getitem__)
    view = OutputView(
        table=lambda: stacked(*findings_table(findings)),
        json=lambda: {"level": worst, "findings": [each._asdict() for each in findings]},
        plain=lambda: tab_separated(findings),
    )
    show(form, view)
    return EXIT_CODES[worst]


def findings_table(findings: Sequence[Finding]) -> Iterator[RenderableType]:
    table = Table.grid(padding=(0, 2))
    for _ in range(3):
        table.add_column(overflow="fold")
    for each in findings:
        message = f"{each.node}: {each.message}" if each.node else each.message
        table.add_row(styled(each.label, STYLES[each.label]), styled(each.check), styled(message))
        if each.advice:
            table.add_row("", "", styled(runnable(each.advice), "bold"))
    labels = Counter(each.label for each in findings)
    summary = f"{count_text(labels['failure'], 'failure')}, {count_text(labels['warning'], 'warning')}"
    if labels["note"]:
        summary += f", {count_text(labels['note'], 'note')}"
    yield from (Trimmed(table), "", summary)
