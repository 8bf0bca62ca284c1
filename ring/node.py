"""What a node reports about itself. Gossip, the topology and the formation of a cluster embed this description.

The types have the limits of their values. msgspec checks them when it decodes a message or a stored record, so an
invalid description is rejected before any other code reads it.
"""

import re
from dataclasses import dataclass
from typing import Annotated, TypeAlias

from msgspec import Meta

NAME_CHARACTERS_MAX = 128
WEIGHT_MAX = 256

PROCESS_SEPARATOR = "~"
"""Stands before the number in the name of a further process of a machine. No operator can put it into a name."""

PRINTABLE = r"^[ -~]*\Z"
"""ASCII without control characters: each character takes one byte, and none can forge a line of a log."""

_UNPRINTABLE = re.compile(
    r"[\x00-\x1f\x7f-\xa0\xad\u0600-\u0605\u061c\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200f\u2028-\u202f"
    r"\u205f-\u206f\u3000\ud800-\uf8ff\ufeff\ufff9-\ufffb\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3"
    r"\U0001d173-\U0001d17a\U000e0000-\U000e007f\U000f0000-\U0010ffff]"
)
"""What `isprintable` refuses among the characters of Unicode 16. Adding one would make stored text unreadable."""

HOST_AND_PORT = (
    r"^[A-Za-z0-9.\-_\[\]:%]+:0*"
    r"([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])\Z"
)
"""The highest port is 65535. A host may be a name, an IPv4 address, or an IPv6 address in brackets."""

NodeId: TypeAlias = Annotated[str, Meta(min_length=1, max_length=64, pattern=PRINTABLE)]
Address: TypeAlias = Annotated[str, Meta(max_length=262, pattern=HOST_AND_PORT)]
"""A DNS name of up to 255 characters, a colon and a port."""


@dataclass(frozen=True, slots=True, order=True)
class NodeDescriptor:
    """A node as it describes itself.

    `id` is random and never changes; the other values can change when the node restarts. `host` is the machine and
    `zone` the failure domain of the node; both may be empty. `weight` is its share of replicas and leaderships,
    relative to other nodes.
    """

    id: NodeId
    name: Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS_MAX, pattern=PRINTABLE)]
    grpc_address: Address
    http_address: Address
    host: Annotated[str, Meta(max_length=255, pattern=PRINTABLE)]
    zone: Annotated[str, Meta(max_length=128, pattern=PRINTABLE)]
    weight: Annotated[int, Meta(ge=1, le=WEIGHT_MAX)]


def process_name(first_name: str, number: int) -> str:
    """The name of a node that `serve --processes` runs.

    >>> process_name("a", 1), process_name("a", 2)
    ('a', 'a~2')
    """
    return first_name if number == 1 else f"{first_name}{PROCESS_SEPARATOR}{number}"


def first_process_name(name: str) -> str:
    """The name of the first process of a node's machine. It is also that of their certificate, and of their pod.

    >>> first_process_name("a~2"), first_process_name("a")
    ('a', 'a')
    """
    return name.partition(PROCESS_SEPARATOR)[0]


def is_plain_text(text: str) -> bool:
    r"""Whether a text has no character that could break a line, steer a terminal or change the direction of writing.

    This is the rule for free text in replicated state, and accepts all that any Python calls printable. `isprintable`
    refuses the characters that its Python does not know, so a node could not read what a newer one has stored.

    >>> is_plain_text("prices in \u20c1"), is_plain_text("two\nlines")
    (True, False)
    """
    return _UNPRINTABLE.search(text) is None
