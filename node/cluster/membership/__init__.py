"""How a node creates or joins a cluster, and follows changes of the topology.

Start at cluster_membership.py, which builds the parts, or at bootstrap.py for a new node. gossip/ detects failures, and
control/rebalance/ admits and removes nodes.
"""
