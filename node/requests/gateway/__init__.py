"""The entry point of every client call. Start at `Gateway` in gateway.py: `mutate` for Set, `get_by_index` for queries.

batches.py and bulk/ serve the calls on many keys. leader_service.py receives what other gateways forward to this node.
"""
