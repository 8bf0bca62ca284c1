"""How a client says who it is: the headers of a request, and the names in its certificate."""

from hashlib import sha256

from fuzz.choices import Choices

from ringhold.api.errors import AccessDenied
from ringhold.node.base.tls.node_tls import subject_of_caller
from ringhold.node.server.access.authentication import Authentication
from ringhold.node.server.access.caller import Caller
from ringhold.ring.access import AccessRules, Token, User

RULES = AccessRules((User("u", ("admin",)),), (), (Token(sha256(b"token").digest(), "u"),))
URIS = (b"ringhold://c/user/", b"ringhold://", b"")


def check(data: bytes) -> None:
    """A caller is a known user, or is refused with AccessDenied."""
    choices = Choices(data)
    authentication = Authentication(cluster="c", now_ms=lambda: 1)
    content = choices.pick((b"Bearer ", b"bearer", b"", b"Basic ")) + choices.octets()
    header = content.decode(errors="surrogateescape") if choices.byte() % 2 else content
    metadata = [("authorization", header)] if choices.byte() % 4 else []
    uris = [choices.pick(URIS) + choices.octets() for _ in range(choices.byte() % 4)]
    owner = subject_of_caller({"peer_uri": uris} if uris else {})
    caller = Caller(metadata, address=str, certificate=lambda: owner, has_gone=bool)
    try:
        authentication.identify(caller, RULES)
    except AccessDenied:
        return
    assert caller.permissions is not None
    assert caller.permissions.user == "u"
