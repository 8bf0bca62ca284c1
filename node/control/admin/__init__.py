"""Answers operators: status and health (start with status.py), activity, access rules, quotas and scrubs.

A field of `status` takes this way. Each node describes itself (node_description.py, in a message of peer.proto), and
status.py combines the descriptions (cluster.proto). The client converts them in api/client/_core/wire.py to the types
of api/client/results.py. api/views/cluster.py shows those on the command line, and node/server/console/pages/cluster.py
in the console.
"""
