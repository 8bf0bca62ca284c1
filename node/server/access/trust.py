"""Whom a node serves while its cluster has no users. See docs/operate/security.md, "Before there are users".

The *owner* is the node's Unix user, or root. Both could read the data directory anyway.
"""

import os
import sys
from collections.abc import Collection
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
TRUST_HOST = ". Or start the node with RINGHOLD_TRUST=host to admit every user of its machine"
TRUST_EVERYONE = ". Or start the node with RINGHOLD_TRUST=everyone to admit anyone"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trust:
    """The setting `trust`, and what it takes to apply it."""

    level: Literal["owner", "host", "gateway", "everyone"]
    gateways: Collection[str] = ()
    """The IP addresses of the host, if the node runs in a container.

    Docker relays IPv6 clients and other containers from them too, so `host` does not admit them.
    """
    first_user_command: str = ""
    """What creates the first user inside of that container."""
    needs_certificate: bool = False
    """Whether each interface has verified a certificate of its caller, which is then a credential."""

    def check_served(self, caller: Caller) -> None:
        """Raises Unavailable (NOT_LOCAL), because another node may already know the caller's token."""
        if self.level == "everyone" or self.needs_certificate:
            return
        peer = caller.address()
        if is_from_this_machine(peer):
            if self.level == "owner":
                rule = "this cluster has no users yet, so a node serves only its Unix user and root"
                self._check_owner(caller, rule, TRUST_HOST)
        elif self.level != "gateway" or ip_of(peer) not in self.gateways:
            # A container can't see on which addresses its ports are published, so no setting is safe to advise there.
            place, alternative = ("container", "") if self.gateways else ("machine", TRUST_EVERYONE)
            raise error_for(
                Reason.NOT_LOCAL,
                f"this cluster has no users yet, and this client is outside of the node's {place}, at {ip_of(peer)}. "
                f"{self._how_to_create_a_user()}{alternative}",
            )

    def check_may_create_users(self, caller: Caller) -> None:
        """Raises Unavailable (NOT_LOCAL) unless the caller is the owner, whom the first user would lock out."""
        # Other systems don't tell the user of a connection, so there the machine is all that a node can go by.
        if sys.platform == "linux" or caller.is_forwarded or not is_from_this_machine(caller.address()):
            self._check_owner(caller, "the first user must be created by the Unix user of a node or by root")

    def _check_owner(self, caller: Caller, rule: str, alternatives: str = "") -> None:
        try:
            objection, advice = self._objection_to(caller), self._how_to_create_a_user()
        except UnknownUnixUser as error:
            objection, advice = f"the node can't identify this client: {error}", CREATE_USERS_UNATTENDED
        if objection:
            raise error_for(Reason.NOT_LOCAL, f"{rule}, but {objection}. {advice}{alternatives}")

    def _how_to_create_a_user(self) -> str:
        if self.gateways:
            return f"For a token, run `docker exec CONTAINER {self.first_user_command}`, or the same by `kubectl exec`"
        return CREATE_A_USER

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
