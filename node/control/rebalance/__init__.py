"""Brings replicas to their targets: admin commands, admission of nodes, moves, removal of orphaned replicas."""
