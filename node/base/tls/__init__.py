"""TLS between nodes and for clients. Start with node_tls.py; subject.py defines the names in certificates."""
