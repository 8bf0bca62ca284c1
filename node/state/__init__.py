"""What one node stores, and the rules by which that changes. Nothing here uses the network.

`raft/` orders commands, `statemachine/` applies them and `reading/` answers queries, all without I/O. `storage/` keeps
the rows, `own_records/` this node's own metadata, and `datadir/` the directory around them. Of the other groups, it
uses only `base/`.
"""
