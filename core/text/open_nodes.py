"""What the log, `status`, `doctor` and the console say about open nodes. See docs/operate/security.md.

A node is *open* while it serves other machines without a token or a certificate, with or without TLS. Only the node
can tell, by `RunningNode.is_open`.
"""

from collections.abc import Sequence

from .listing import listed

NAMES_SHOWN_MAX = 5

FIRST_USER_COMMAND = (
    "`ringhold user create root --role admin --endpoints ADDRESS`, with the gRPC address that the node listens on, "
    "and with --tls-ca-file if it uses TLS"
)
CLOSING_WITHOUT_OUTAGE = (
    'To keep running applications served, follow "Close an open cluster" in docs/operate/security.md instead.'
)
CLOSING_ADVICE = (
    f"To require a token, run this on the machine of a node, as its Unix user or root: {FIRST_USER_COMMAND}. "
    f"{CLOSING_WITHOUT_OUTAGE}"
)


def open_nodes_text(names: Sequence[str]) -> str:
    """The warning about these nodes, without the advice.

    >>> open_nodes_text("abcdefg")
    'there are no users, so anyone who can connect to a, b, c, d, e and 2 more can read and change all data'
    """
    shown = listed(names, NAMES_SHOWN_MAX)
    return f"there are no users, so anyone who can connect to {shown} can read and change all data"
