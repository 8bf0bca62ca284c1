"""The data directory of a node: its identity, its engine, and the free space."""
