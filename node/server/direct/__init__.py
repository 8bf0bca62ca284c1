"""Direct connections, the cheaper alternative to gRPC for Ringhold's own clients. Start with connection.py.

See docs/internals/network.md, "Direct connections".
"""
