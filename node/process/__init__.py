"""Runs a node as a process, with the real clock, network and disk. `lifetime.run_node` is the entry point."""
