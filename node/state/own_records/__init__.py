"""Records that a node stores about itself and its cluster, in its own engine."""
