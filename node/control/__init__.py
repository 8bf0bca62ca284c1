"""The work that changes or inspects the cluster as a whole, mostly in the background and in steps that can resume.

A job belongs here if it outlives a request: an index build, a move of replicas, a backup or a purge. It sends its
commands through `requests/` as a client's call does, and may use all groups from there down.
"""
