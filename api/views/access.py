"""Formats users, roles and tokens."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from .output import Json, OutputView, Unwrapped, borderless_table, printable, stacked, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client import AccessList, AuthenticatedUser, Grant, Role

YEAR_10000_MS = 253_402_300_800_000
"""`datetime` ends here."""


def token_view(what: str, token: str) -> OutputView:
    """A new token. `what` says in words what was created."""
    return OutputView(
        table=lambda: stacked(
            styled(what), Unwrapped(styled(f"token: {token}")), styled("It can't be shown again.", "dim")
        ),
        json=lambda: {"token": token},
        plain=f"{token}\n".encode,
    )


def users_view(access: "AccessList") -> OutputView:
    rows = [(user.name, ",".join(user.roles)) for user in access.users]
    fields = {"users": list(map(asdict, access.users))}
    return list_view(("user", "roles"), rows, "There are no users: those whom a node trusts may do everything.", fields)


def roles_view(access: "AccessList") -> OutputView:
    rows = [("admin", "admin"), *((role.name, " ".join(grant_texts(role.grants))) for role in access.roles)]
    json = {"roles": list(map(asdict, access.roles))}
    if not any(role.has_limits for role in access.roles):
        return list_view(("role", "permissions"), rows, "", json)
    limits = ["", *map(limits_text, access.roles)]
    return list_view(("role", "permissions", "limits"), [(*a, b) for a, b in zip(rows, limits, strict=True)], "", json)


def tokens_view(access: "AccessList") -> OutputView:
    rows = [(each.id, each.user, expiry_text(each.expires_at_ms), each.description) for each in access.tokens]
    fields = {"tokens": list(map(asdict, access.tokens))}
    return list_view(("id", "user", "expires", "description"), rows, "There are no tokens.", fields)


def identity_view(identity: "AuthenticatedUser") -> OutputView:
    permissions = " ".join(grant_texts(identity.grants)) or "none"
    text = (
        f"user {identity.user}, permissions: {permissions}"
        if identity.user
        else "The cluster has no users, and this node trusts you: everything is allowed."
    )
    if limits := limits_text(identity):
        text += f"; limits on each node: {limits}"
    return OutputView(
        table=lambda: styled(text),
        json=lambda: asdict(identity),
        plain=lambda: tab_separated([[identity.user or "-", permissions]]),
    )


def list_view(columns: Sequence[str], rows: Sequence[Sequence[str]], if_empty: str, json: Json) -> OutputView:
    def table() -> "RenderableType":
        if not rows:
            return styled(if_empty)
        shown = borderless_table(*columns)
        for row in rows:
            shown.add_row(*(styled(cell or "-") for cell in row))
        return Unwrapped(shown)

    return OutputView(
        table=table, json=lambda: json, plain=lambda: tab_separated([cell or "-" for cell in row] for row in rows)
    )


def grant_texts(grants: "Iterable[Grant]") -> list[str]:
    """The grants as the command line takes them."""
    return [f"{grant.right}:{printable(grant.prefix)}" if grant.prefix else str(grant.right) for grant in grants]


def limits_text(limited: "Role | AuthenticatedUser") -> str:
    rates = ((limited.requests_per_s_max, "requests/s"), (limited.written_bytes_per_s_max, "written bytes/s"))
    return ", ".join(f"{rate} {unit}" for rate, unit in rates if rate)


def expiry_text(expires_at_ms: int) -> str:
    """
    >>> expiry_text(0), expiry_text(1_800_000_000_000), expiry_text(2**53 - 1)
    ('never', '2027-01-15 08:00 UTC', 'after 9999')
    """
    if not expires_at_ms:
        return "never"
    if expires_at_ms >= YEAR_10000_MS:
        return "after 9999"
    return datetime.fromtimestamp(expires_at_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")
