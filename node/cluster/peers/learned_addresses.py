"""Finds a peer whose name has a new IP address, while DNS still gives the old one.

A node that has restarted calls its peers, and proves that it knows the cluster secret. The source of that call may be a
proxy or a NAT, so this node calls it back, and believes only what the authenticated answer says. The name remains the
address of the peer: its certificate is verified as before. See docs/internals/network.md, "New addresses".
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from math import inf

from ringhold.core.text.addresses import is_dns_name, is_ip, join_address, parse_address
from ringhold.gossip.config import BODY_BYTES_MAX
from ringhold.gossip.ports import GossipRequestFailed, GossipTransport

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog

CHECK_INTERVAL_S = 5.0
"""The interval between two calls to an IP address at which no node was found, or a connection has failed."""
TRUSTED_S = 60.0
"""The interval between two calls to an IP address that works."""
IPS_MAX = 4_096
CHECKS_AT_ONCE_MAX = 16


class LearnedAddresses:
    """The IP addresses of the names that nodes advertise, as far as calls have shown them.

    `own_address` is the advertised HTTP address of this node. Only peers with the same port are found, as containers
    have it, and only if that address has a name. `identify` asks the node at an address for its advertised HTTP
    address, and returns None if no node of this cluster answers.
    """

    def __init__(
        self, *, own_address: str, identify: Callable[[str], Awaitable[str | None]], clock: Clock, log: EventLog
    ) -> None:
        self._own_name, self._port = parse_address(own_address)
        self._is_used = is_dns_name(self._own_name)
        self._identify = identify
        self._clock = clock
        self._log = log
        self._ips: dict[str, str] = {}
        """The learned IP address of each name."""
        self._checked_at: dict[str, float] = {}  # by IP address, when a call back was last scheduled
        self._due: dict[str, None] = {}  # the IP addresses that wait for their call back
        self._has_due = asyncio.Event()
        self._failed_ips: dict[str, str] = {}
        """The learned IP address at which the last attempt has failed, by advertised address."""

    def observe(self, ip: str) -> None:
        """Record that an authenticated call came from this IP address, and schedule a call back if one is due."""
        self._check_if_older(ip, TRUSTED_S if ip in self._ips.values() else CHECK_INTERVAL_S)

    def observe_own(self, ip: str) -> None:
        """Record the IP address at which an authenticated caller reached this node. A call back would prove nothing."""
        if self._is_used and is_ip(ip) and ip not in self._due:
            self._ips[self._own_name] = ip

    def ip_of(self, address: str) -> str:
        """The IP address of the name in an address; empty if it is unknown."""
        return self._ips.get(address.rpartition(":")[0], "")

    def target(self, address: str) -> str:
        """Where to look for the node with this address. After failures, its IP address and its name take turns."""
        ip = self.ip_of(address)
        return join_address(ip, address.rpartition(":")[2]) if ip and self._failed_ips.get(address) != ip else address

    def record_failure(self, address: str, target: str) -> None:
        """Record a failed attempt to reach `address` at `target`, so that the next one tries the other way."""
        if target == address:
            self._failed_ips.pop(address, None)
        else:
            ip = self._failed_ips[address] = parse_address(target)[0]
            self._check_if_older(ip, CHECK_INTERVAL_S)

    @contextmanager
    def attempt(self, address: str, failure: type[Exception]) -> Iterator[str]:
        """The target for a block, which has failed if it raises `failure`."""
        target = self.target(address)
        try:
            yield target
        except failure:
            self.record_failure(address, target)
            raise

    async def run(self) -> None:
        """Call the observed addresses back, until cancelled."""
        while True:
            await self._has_due.wait()
            self._has_due.clear()
            while ips := list(self._due)[:CHECKS_AT_ONCE_MAX]:
                await asyncio.gather(*map(self._check, ips))

    def _check_if_older(self, ip: str, age_s: float) -> None:
        now = self._clock.now()
        if not self._is_used or now - self._checked_at.get(ip, -inf) < age_s:
            return
        if not is_ip(ip) or len(self._due) >= IPS_MAX:
            return
        if len(self._checked_at) >= IPS_MAX:
            self._checked_at.clear()
        self._checked_at[ip], self._due[ip] = now, None
        self._has_due.set()

    async def _check(self, ip: str) -> None:
        advertised = await self._identify(join_address(ip, self._port))
        del self._due[ip]
        name, _, port = (advertised or "").rpartition(":")
        is_found = is_dns_name(name) and port == str(self._port)
        if is_found and self._ips.get(name) == ip:
            return
        self._ips = {other: known for other, known in self._ips.items() if known != ip}
        self._failed_ips = {address: failed for address, failed in self._failed_ips.items() if failed != ip}
        # A sidecar or a published port leads back to this node, at an address that means nothing to others.
        if is_found and name != self._own_name and len(self._ips) < IPS_MAX:
            self._ips[name] = ip
            self._log("address_learned", name=name, ip=ip)


class GossipByLearnedAddresses:
    """A `GossipTransport` that sends to learned addresses."""

    def __init__(self, transport: GossipTransport, addresses: LearnedAddresses) -> None:
        self._transport = transport
        self._addresses = addresses

    async def request(
        self, address: str, route: str, body: bytes, timeout_s: float, *, answer_bytes_max: int = BODY_BYTES_MAX
    ) -> bytes:
        with self._addresses.attempt(address, GossipRequestFailed) as target:
            return await self._transport.request(target, route, body, timeout_s, answer_bytes_max=answer_bytes_max)
