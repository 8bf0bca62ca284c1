"""The side of the leader: answers gateways, on this node and on others, from the groups of this node."""
