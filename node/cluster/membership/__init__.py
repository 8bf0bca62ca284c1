"""How a node creates or joins a cluster, and follows changes of the topology."""
