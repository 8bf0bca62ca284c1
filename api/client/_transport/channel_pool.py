"""The channels of a client by address, and the failures after which a channel is replaced."""

from collections.abc import Callable

import grpc

from ringhold.core.text.addresses import join_address, parse_address, split_ip
from ringhold.core.wire.channels import ChannelTls
from ringhold.core.wire.status import REFUSED_STREAM, from_rpc_error

from ...connecting.connection_failures import HttpPorts, in_plain_words
from ...errors import Reason, RingholdError
from .channels import RECONNECT_S_MAX, now_s
from .tls import ClientTls, explain_failure


class ChannelPool[Opened]:
    """The open channels by address, as `connect` returns them. A replaced channel closes after its last call.

    `connect` gets the target, its TLS, and the `connection_id` for `channel_options`. `reconnected_at` is that of the
    client's `Routing`, which decides when an endpoint needs a new connection.
    """

    def __init__(
        self,
        *,
        tls: ClientTls | None,
        connect: Callable[[str, ChannelTls | None, str], Opened],
        reconnected_at: Callable[[str], float | None],
        use_proxy: bool = False,
    ) -> None:
        self.tls = tls
        self.opened: dict[str, Opened] = {}
        self._connect = connect
        self._reconnected_at = reconnected_at
        self._use_proxy = use_proxy
        self._opened_for: dict[str, float] = {}  # the value of `reconnected_at` when a channel was opened
        self._first_failed_at: dict[str, float] = {}
        self._http_ports = HttpPorts()

    def get(self, address: str) -> Opened:
        """The channel for the next attempt at an address."""
        reconnected_at = self._reconnected_at(address)
        if reconnected_at is not None and reconnected_at != self._opened_for.get(address):
            self._opened_for[address] = reconnected_at
            return self.open(address)
        return self.opened.get(address) or self.open(address)

    def open(self, address: str) -> Opened:
        """Opens and stores a channel. An address `name:port@ip` connects to that IP, and checks the name for TLS."""
        named, ip = split_ip(address)
        for other in self.opened.copy():
            if ip and other.startswith(f"{named}@"):  # an earlier IP address of the node
                self.opened.pop(other, None)
                self._first_failed_at.pop(other, None)
        opened = self.opened[address] = self.open_unshared(address)
        self._first_failed_at.pop(address, None)
        return opened

    def open_unshared(self, address: str) -> Opened:
        named, ip = split_ip(address)
        tls = self.tls.channel if self.tls else None
        reconnected_at = self._reconnected_at(address)
        connection_id = "" if reconnected_at is None else str(reconnected_at)
        if not ip:
            return self._connect(address, tls, connection_id)
        host, port = parse_address(named)
        return self._connect(
            join_address(ip, port), tls and ChannelTls(tls.credentials, server_name=host), connection_id
        )

    def take_all(self) -> list[Opened]:
        opened, self.opened = self.opened, {}
        return list(opened.values())

    def record_failure(self, address: str, error: grpc.RpcError) -> RingholdError:
        """Returns the error of a failed call. The next attempt gets a new channel if that may help."""
        failure = from_rpc_error(error)
        is_unreachable = failure.reason == Reason.NO_ENDPOINT and REFUSED_STREAM not in failure.message
        if is_unreachable and self.tls and (changed := self.tls.changed()):
            self.tls = changed
            self.take_all()
        elif (is_unreachable or failure.reason == Reason.CLUSTER_MISMATCH) and is_name(address):
            # The name may have a new address. A channel does not ask for it while it is connected to the old one, and
            # pauses for up to two minutes if the name has had none.
            now = now_s()
            if now - self._first_failed_at.setdefault(address, now) >= RECONNECT_S_MAX:
                self.opened.pop(address, None)
        if not self._use_proxy:  # otherwise the proxy may have failed, and only gRPC's text says where
            failure = in_plain_words(self._http_ports.most_telling(failure, address), address)
        return explain_failure(failure, self.tls)


def is_name(address: str) -> bool:
    """Whether the host of an address is a DNS name rather than an IP address.

    >>> is_name("db-1:50051"), is_name("10.0.0.1:50051"), is_name("[::1]:50051")
    (True, False, False)
    """
    return not address.startswith("[") and not address.replace(".", "").replace(":", "").isdecimal()
