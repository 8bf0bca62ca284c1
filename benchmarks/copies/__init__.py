"""Copies of replicas at size: the drill, and the benchmark of their speed."""
