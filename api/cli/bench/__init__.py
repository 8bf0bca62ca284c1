"""`ringhold bench`: the core workloads of YCSB against a running cluster. See docs/reference/cli.md.

Start at run.py.
"""
