"""One node. Start with node.py, which connects its packages, or with server/, where requests arrive.

docs/internals/architecture.md shows the layers, and lists the guarantees that comments cite as P1 to P23.
"""
