"""How long the status of a response waits for the end of its request.

A handler starts as soon as it has the message, but some clients end their request in a later frame. If the response
ends first, Envoy resets the client's stream, and discards the messages that did not fit into the client's window yet.
A status without messages needs no window, so a refusal never waits.
"""

REQUEST_END_WAIT_S = 0.5
"""Higher: covers clients on slower links, but delays those that end their request only after the status."""


def request_end_wait_s(time_left_s: float | None) -> float:
    """The longest wait. It leaves half of the time until the deadline for delivering the status.

    >>> request_end_wait_s(None), request_end_wait_s(10.0), request_end_wait_s(0.2)
    (0.5, 0.5, 0.1)
    """
    if time_left_s is None:
        return REQUEST_END_WAIT_S
    return min(REQUEST_END_WAIT_S, time_left_s / 2)
