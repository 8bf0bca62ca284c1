"""The limits and timeouts of the gRPC server. `process/servers.py` derives them from the settings of a node."""

from dataclasses import dataclass
from math import inf

from ringhold.api.limits import KIB, MIB


@dataclass(frozen=True, slots=True, kw_only=True)
class Http2Config:
    """The settings of `Http2Server`. An *anonymous* call is one whose caller has not been authenticated."""

    message_bytes_max: int = 4 * MIB
    """The size of a request message, before and after decompression."""
    anonymous_message_bytes_max: int = 4 * MIB
    header_bytes_max: int = 16 * KIB
    """A call with more is refused."""
    streams_max: int = 256
    """Concurrent calls per connection. Clients queue the others."""
    window_bytes: int = 65_535
    """What a client may send on a stream without being asked. A larger message costs one more round trip."""

    call_bytes_max: int = 128 * MIB
    """The memory for the headers and unfinished requests of authenticated calls."""
    anonymous_call_bytes_max: int = 128 * MIB
    buffer_bytes_max: int = 64 * MIB
    """The memory for the input and output buffers of all connections."""

    handshake_s_max: float = 10.0
    """The time for the TLS handshake, and again for that of HTTP/2."""
    message_s_max: float = 60.0
    """The time in which a message must arrive once it has begun. A stream may be idle between messages."""
    unread_s_max: float = 60.0
    """The time in which a client must read the end of a response."""
    age_s: float = inf
    """After this time, give or take a tenth, a client is asked to reconnect. Its running calls continue."""

    ping_after_s: float = inf
    """A connection is pinged after this long without input. That also keeps firewalls from dropping it."""
    ping_timeout_s: float = 20.0
    """The time in which another node must answer a ping."""
    busy_ping_timeout_s: float = 50.0
    """The same for a client with open calls or buffered data, which hold memory. A debugger may have paused it."""
    idle_ping_timeout_s: float = 600.0
    """The same for any other client. It costs little, and would lose its next call if it is only paused."""
