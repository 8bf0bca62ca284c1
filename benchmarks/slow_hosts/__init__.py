"""Clusters whose nodes have a CPU limit and a distance between them."""
