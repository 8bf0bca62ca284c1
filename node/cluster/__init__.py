"""What keeps the replicas of several nodes equal: connections, membership, replication, snapshot transfer and scrubs.

It does the I/O for the pure Raft and state machine in `state/`, and knows nothing of clients' calls. It uses `state/`,
`base/` and `gossip/`.
"""
