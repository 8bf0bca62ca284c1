"""What no gRPC library sends: a request on a stream of watches that lacks its last byte."""

import asyncio
import struct
from contextlib import closing, suppress

from h2.connection import H2Connection
from h2.exceptions import StreamClosedError

MESSAGE_BYTES = 15_000_000
"""gRPC accepts it, so that the node can reject it with a clear error."""

HTTP2_BEGINNING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000040000000000 000000040100000000")
"""The preface, empty settings, and the acknowledgement of the server's (RFC 9113, section 3.4)."""

HEADERS = (
    (":method", "POST"),
    (":scheme", "http"),
    (":path", "/ringhold.v1.KV/Watch"),
    (":authority", "ringhold"),
    ("te", "trailers"),
    ("content-type", "application/grpc"),
)


async def leave_unfinished(address: str) -> int:
    """Send as fast as the node allows, and wait until it ends the stream. Returns the bytes that were sent."""
    host, _, port = address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    connection, sent = H2Connection(), 0
    connection.initiate_connection()
    connection.send_headers(1, HEADERS)
    connection.send_data(1, struct.pack(">BI", 0, MESSAGE_BYTES))
    with closing(writer), suppress(ConnectionError, StreamClosedError):
        while True:
            window = min(connection.local_flow_control_window(1), MESSAGE_BYTES - 1 - sent)
            for at in range(0, window, connection.max_outbound_frame_size):
                connection.send_data(1, bytes(min(connection.max_outbound_frame_size, window - at)))
            sent += window
            writer.write(connection.data_to_send())
            if not (received := await reader.read(65_536)):
                break
            connection.receive_data(received)
            if not connection.open_outbound_streams:
                break
    return sent
