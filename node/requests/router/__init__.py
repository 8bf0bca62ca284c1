"""Takes each call to the leader of its Raft group, and retries it until the deadline. Start at router.py.

forwarding.py sends one attempt to another node, and scatter.py asks the leaders of many groups at once.
"""
