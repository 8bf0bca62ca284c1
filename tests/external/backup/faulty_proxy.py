"""An HTTP proxy in front of a server of S3, which spoils the requests that a test chooses."""

from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

BREAK_OFF = "break off"
HANG_UP = "hang up"
CHUNKED = "chunked"
"""No fault: the reply has chunks instead of a length."""


class Forwarder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        """The tests read stderr."""

    def forward(self):
        self.close_connection = True
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fault = self.server.fault_for(self)
        if fault == HANG_UP:
            return
        if isinstance(fault, tuple):
            status, code = fault
            content = f"<Error><Code>{code}</Code><Message>planted</Message></Error>".encode()
            self.answer(status, [("Content-Length", len(content))], content)
            return
        with closing(HTTPConnection(self.server.target, timeout=60)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))  # the signature covers Host
            response = connection.getresponse()
            content = response.read()
        if fault == CHUNKED:
            headers = [each for each in response.getheaders() if each[0] != "Content-Length"]
            chunks = b"%x\r\n%b\r\n0\r\n\r\n" % (len(content), content) if content else b"0\r\n\r\n"
            self.answer(response.status, [*headers, ("Transfer-Encoding", "chunked")], chunks)
            return
        self.answer(response.status, response.getheaders(), content[: len(content) // 2] if fault else content)

    do_GET = do_PUT = do_POST = do_DELETE = forward  # noqa: N815

    def answer(self, status, headers, content):
        self.send_response_only(status)
        for name, value in [*headers, ("Connection", "close")]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)


@contextmanager
def faulty_proxy(url, fault_for):
    """Yields its URL. `fault_for` gets each request, and returns None, a constant above, or a status and a code."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Forwarder) as server:
        server.target = url.removeprefix("http://")
        server.fault_for = fault_for
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
