"""Finds out which user a request belongs to, by its token or the client's certificate. See docs/operate/security.md."""

from collections.abc import Callable, Mapping
from hashlib import sha256

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.ring.access import TOKEN_ID_CHARACTERS, AccessRules, Permissions, has_ended

from ...base.runtime.clock import wall_clock_ms
from .caller import Caller

SCHEME = "bearer "
CREDENTIALS_MAX = 10_000
"""The number of cached authorization headers. A token can be written in several ways, for example with spaces."""


class Authentication:
    """Identifies callers by the current access rules. User certificates must be issued for `cluster`."""

    def __init__(
        self, *, cluster: str, owner_token_hash: bytes | None = None, now_ms: Callable[[], int] = wall_clock_ms
    ) -> None:
        self._cluster = cluster
        self.owner_token_hash = owner_token_hash
        """If it is set, a node without users serves only callers with this token."""
        self._now_ms = now_ms
        self._indexed = AccessRules()
        self._permissions: Mapping[str, Permissions] = {}
        self._tokens: Mapping[bytes, tuple[int, str]] = {}  # by hash: (expires_at_ms or 0, user)
        self._ended_sessions: Mapping[str, tuple[bytes, ...]] = {}
        self._known_credentials: dict[str | bytes, tuple[int, Permissions]] = {}
        """The headers of valid tokens that have been used, so that they are not hashed again."""

    def identify(self, caller: Caller, rules: AccessRules) -> None:
        """Find the caller's user in `rules`, and store its permissions in `caller`. Raises AccessDenied."""
        if rules is not self._indexed:  # rules are immutable, so a change makes a new object
            self._permissions = rules.permissions()
            self._tokens = {each.sha256: (each.expires_at_ms, each.user) for each in rules.tokens}
            self._ended_sessions = dict(rules.ended_sessions)
            self._known_credentials.clear()
            self._indexed = rules
        for name, value in caller.headers:
            if name == "authorization":
                expires_at_ms, permissions = self._known_credentials.get(value) or self._find_token(value)
                if expires_at_ms and self._now_ms() >= expires_at_ms:
                    raise unauthenticated(f"the token of user {permissions.user} has expired")
                if caller.session_id and has_ended(caller.session_id, self._ended_sessions.get(token_id(caller), ())):
                    raise unauthenticated("the session has ended: its user has signed out")
                break
        else:  # no authorization header
            owner = caller.certificate()  # nodes ask for one only with `tls_client_auth`
            if owner is None or (owner.cluster, owner.kind) != (self._cluster, "user"):
                raise unauthenticated("the request has no token, which this cluster requires")
            if owner.name not in self._permissions:
                raise unauthenticated(f"there is no user {owner.name}, for whom the client's certificate was issued")
            expires_at_ms, permissions = 0, self._permissions[owner.name]
        caller.permissions, caller.rules, caller.expires_at_ms = permissions, rules, expires_at_ms

    def check_owner(self, caller: Caller) -> None:
        """Raises AccessDenied (UNAUTHENTICATED) unless the caller has the owner's token."""
        header = next((value for name, value in caller.headers if name == "authorization"), None)
        if header is None or token_hash(header) != self.owner_token_hash:
            raise unauthenticated("this node has no users, and serves only the owner of its directory")

    def has_expired(self, caller: Caller) -> bool:
        return 0 < caller.expires_at_ms <= self._now_ms()

    def _find_token(self, header: str | bytes) -> tuple[int, Permissions]:
        """The expiry and the user of the token in a header. Raises AccessDenied (UNAUTHENTICATED)."""
        token = self._tokens.get(token_hash(header))
        if token is None and token_hash(header) == self.owner_token_hash:
            raise unauthenticated("this directory has users: pass the token of one, as in Client.local(path, token=…)")
        if token is None:
            raise unauthenticated("the token is not valid: it was revoked, or belongs to another cluster")
        expires_at_ms, user = token
        found = expires_at_ms, self._permissions[user]
        if len(self._known_credentials) < CREDENTIALS_MAX:
            self._known_credentials[header] = found
        return found


def unauthenticated(message: str) -> RingholdError:
    return error_for(Reason.UNAUTHENTICATED, message)


def token_hash(header: str | bytes) -> bytes:
    """The hash of the token in an authorization header. Raises AccessDenied (UNAUTHENTICATED)."""
    credentials = header if isinstance(header, str) else header.decode(errors="replace")
    if credentials[: len(SCHEME)].lower() != SCHEME:
        raise unauthenticated("the authorization header is not of the form `Bearer TOKEN`")
    return sha256(credentials[len(SCHEME) :].strip().encode(errors="replace")).digest()


def token_id(caller: Caller) -> str:
    """The id of the token by which a user was identified; empty if it was a certificate."""
    header = next((value for name, value in caller.headers if name == "authorization"), None)
    return "" if header is None else token_hash(header).hex()[:TOKEN_ID_CHARACTERS]
