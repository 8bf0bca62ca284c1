"""Brings replicas to their targets: admin commands, admission of nodes, moves, removal of orphaned replicas.

Start at rebalancer.py, which carries out what steps.py decides. healer.py replaces dead nodes, and cluster_upgrade.py
raises the feature level. snapshot_advice.py offers a snapshot to a replica for which that is quicker than the log.
"""
