"""Whom a node serves while its cluster has no users. See docs/operate/security.md, "Before there are users".

The *owner* is the node's Unix user, or root. Both could read the data directory anyway.
"""

import os
import sys
from collections.abc import Container
from dataclasses import dataclass
from typing import Literal

from ringhold.api.errors import Reason, error_for
from ringhold.core.text.open_nodes import FIRST_USER_COMMAND

from .caller import Caller
from .own_machine import ip_of, is_from_this_machine
from .unix_users import UnknownUnixUser

ROOT = 0

# A refusal must fit into MESSAGE_BYTES_MAX, or gRPC clients get it without its middle.
CREATE_A_USER = f"For a token, run as the node's user on its machine, or by `docker exec`: {FIRST_USER_COMMAND}"
CREATE_USERS_UNATTENDED = "For a token, start the node with RINGHOLD_FIRST_USERS_DIR"
TRUST_HOST = "RINGHOLD_TRUST=host to admit its machine or its container's host"
TRUST_EVERYONE = "RINGHOLD_TRUST=everyone to admit anyone, such as other containers and Docker Desktop"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trust:
    """The setting `trust`, and what it takes to apply it."""

    level: Literal["owner", "host", "everyone"]
    gateways: Container[str] = ()
    """The IP addresses of the host, if the node runs in a container."""
    needs_certificate: bool = False
    """Whether each interface has verified a certificate of its caller, which is then a credential."""

    def check_served(self, caller: Caller) -> None:
        """Raises Unavailable (NOT_LOCAL), because another node may already know the caller's token."""
        if self.level == "everyone" or self.needs_certificate:
            return
        if self.level == "owner":
            self._check_owner(
                caller,
                "this cluster has no users yet, so a node serves only its Unix user and root",
                f". Or start the node with {TRUST_HOST}, or {TRUST_EVERYONE}",
            )
        elif not is_from_this_machine(peer := caller.address()) and ip_of(peer) not in self.gateways:
            raise error_for(
                Reason.NOT_LOCAL,
                f"this cluster has no users yet, so this node serves only its own machine, and not {ip_of(peer)}. "
                f"{CREATE_A_USER}. Or start the node with {TRUST_EVERYONE}",
            )

    def check_may_create_users(self, caller: Caller) -> None:
        """Raises Unavailable (NOT_LOCAL) unless the caller is the owner, whom the first user would lock out."""
        # Other systems don't tell the user of a connection, so there the machine is all that a node can go by.
        if sys.platform == "linux" or caller.is_forwarded or not is_from_this_machine(caller.address()):
            self._check_owner(caller, "the first user must be created by the Unix user of a node or by root")

    def _check_owner(self, caller: Caller, rule: str, alternatives: str = "") -> None:
        try:
            objection, advice = self._objection_to(caller), CREATE_A_USER
        except UnknownUnixUser as error:
            objection, advice = f"the node can't identify this client: {error}", CREATE_USERS_UNATTENDED
        if objection:
            raise error_for(Reason.NOT_LOCAL, f"{rule}, but {objection}. {advice}{alternatives}")

    def _objection_to(self, caller: Caller) -> str:
        """Why the caller is not the owner; empty if it is. Raises UnknownUnixUser."""
        if caller.is_forwarded:
            return "a proxy has forwarded this request"
        if not is_from_this_machine(peer := caller.address()):
            return f"this client is elsewhere, at {ip_of(peer)}"
        user = caller.unix_user()
        if user is None:
            raise UnknownUnixUser("the kernel reports no open socket for it, as if its address had been translated")
        return "" if user in (ROOT, os.geteuid()) else f"this client runs as user {user}"
