"""One node. Start with node.py, which connects its packages, or with server/, where requests arrive.

CONTRIBUTING.md shows the layers. docs/guarantees.md lists the guarantees that comments cite as P1 to P25.
"""
