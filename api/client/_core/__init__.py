"""The part of both clients that decides and does no I/O: calls, retries, routing, and the wire format.

Start at calls.py, the state machine of one call. retry_state.py decides whether a failed attempt is repeated, and
routing.py chooses the node for each attempt. wire.py converts responses to the types of ../results.py.
"""
