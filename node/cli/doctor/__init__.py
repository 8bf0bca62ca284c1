"""The checks of `ringhold doctor`. See docs/operate/troubleshoot.md.

machine.py checks a machine before a node starts on it, and cluster.py a running cluster. findings.py has the results.
"""
