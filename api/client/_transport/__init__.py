"""What both clients need to reach a node: channels, TLS, tokens, contexts, and their lifetime across forks.

Start at channel_pool.py for gRPC, and at direct_pool.py for direct connections. _core/routing.py chooses the node.
"""
