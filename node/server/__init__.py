"""Receives the requests of clients. To trace a Set from the socket to the gateway, read in this order:

1. An *interface* reads the request: http2/ and grpc/services.py for gRPC, direct/ for Ringhold's own clients, rest/ for
   HTTP, or console/ for browsers. process/servers.py builds them.
2. dispatcher.py applies the deadline, admission control (admission/) and permissions (access/) in `Dispatcher.call`.
3. methods.py has the table of handlers. A Set goes to `Gateway.mutate` in node/requests/gateway/gateway.py.

distributed_storage_engine.py serves the simple interface: Get, Set, Delete and GetByIndex.
"""
