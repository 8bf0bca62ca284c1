"""The way of a client's call, from any node to the leaders of its partitions. Start at gateway/.

`gateway/` checks a call and builds its commands, `query/` and `transactions/` divide it among partitions, and `router/`
finds each leader. leader_service.py receives the call there. services.py builds all of them for a node.
This group uses `cluster/`, `state/` and `base/`.
"""
