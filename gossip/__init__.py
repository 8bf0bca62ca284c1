"""Cluster membership and failure detection: SWIM over HTTP. It determines liveness only, never where data is stored.

Start at agent.py, which runs the state machine of core/ over http.py. ports.py has the Protocols for what it needs from
its surroundings.
"""
