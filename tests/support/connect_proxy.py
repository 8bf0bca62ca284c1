"""An HTTP proxy for CONNECT, which reaches only the ports of this machine that a test names."""

import select
import socket
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ringhold.api.client._transport.proxies import EXCLUSION_VARIABLES, PROXY_VARIABLES


class ConnectProxy(ThreadingHTTPServer):
    """`routes` has the local port for each target, and others are refused. `requests` has targets and credentials."""

    def __init__(self, routes):
        super().__init__(("127.0.0.1", 0), TunnelHandler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.routes = routes
        self.requests = []


class TunnelHandler(BaseHTTPRequestHandler):
    def do_CONNECT(self):
        self.server.requests.append((self.path, self.headers["Proxy-Authorization"]))
        if self.path not in self.server.routes:
            self.send_error(403)
            return
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", self.server.routes[self.path])) as node:
            self.send_response(200)
            self.end_headers()
            other_end = {self.connection: node, node: self.connection}
            while True:
                source = select.select(list(other_end), [], [])[0][0]
                if not (received := source.recv(65536)):
                    return
                other_end[source].sendall(received)

    def log_message(self, *_):
        """Nothing is printed."""


@contextmanager
def connect_proxy(monkeypatch, routes, variables="https_proxy=http://PROXY"):
    """Runs a proxy, and replaces the proxy variables of the environment. PROXY stands for its address."""
    with ConnectProxy(routes) as proxy:
        for name in (*PROXY_VARIABLES, *EXCLUSION_VARIABLES):
            monkeypatch.delenv(name, raising=False)
        for name, _, value in (each.partition("=") for each in variables.split(";")):
            monkeypatch.setenv(name, value.replace("PROXY", proxy.address))
        thread = threading.Thread(target=proxy.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
            thread.join()
