"""Direct connections, our clients' cheaper alternative to gRPC (docs/internals/network.md). See connection.py."""
