"""Records that a node stores about itself and its cluster, in its own engine.

They are not replicated. Each module has one kind, such as the node's copy of the topology in topology_store.py.
"""
