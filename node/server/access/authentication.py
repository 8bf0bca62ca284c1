"""Finds out which user a request belongs to, by its token or the client's certificate. See docs/guide/access.md."""

from collections.abc import Callable, Iterable, Mapping
from hashlib import sha256
from time import time

from ....api.errors import Reason, error_for
from ....ring.access import TOKEN_ID_CHARACTERS, AccessRules, Permissions

SCHEME = "bearer "
CREDENTIALS_MAX = 10_000
"""Headers that are remembered. A token can be written in several ways, for example with spaces."""


def wall_clock_ms() -> int:
    """Milliseconds since the Unix epoch. Used only for the expiry of tokens."""
    return int(time() * 1000)


class Authentication:
    """Knows the tokens of the current access rules."""

    def __init__(self, *, rules: Callable[[], AccessRules], now_ms: Callable[[], int] = wall_clock_ms) -> None:
        self._rules = rules
        self._now_ms = now_ms
        self._indexed = AccessRules()
        self._permissions: Mapping[str, Permissions] = {}
        self._known_credentials: dict[str | bytes, tuple[int, Permissions]] = {}
        """The headers of valid tokens that have been used, so that they are not hashed again."""
        self._tokens: Mapping[bytes, tuple[int, str]] = {}

    def user_of(
        self, metadata: Iterable[tuple[str, str | bytes]], certificate_user: Callable[[], str | None]
    ) -> Permissions | None:
        """The user whose token is in the headers of a request; None if there are no users yet.

        If there is no token, `certificate_user` is called for the name in the client's certificate. Raises AccessDenied
        (UNAUTHENTICATED) if the request belongs to no known user.
        """
        rules = self._rules()
        if rules is not self._indexed:
            self._index(rules)
        if not rules.users:
            return None
        for name, value in metadata:
            if name == "authorization":
                expires_at_ms, owner = self._known_credentials.get(value) or self._find_token(value)
                if expires_at_ms and self._now_ms() >= expires_at_ms:
                    raise error_for(Reason.UNAUTHENTICATED, f"the token of user {owner.user} has expired")
                return owner
        user = certificate_user()
        if user is None:
            raise error_for(Reason.UNAUTHENTICATED, "the request has no token, which this cluster requires")
        permissions = self._permissions.get(user)
        if permissions is None:
            raise error_for(
                Reason.UNAUTHENTICATED, f"there is no user {user}, for whom the client's certificate was issued"
            )
        return permissions

    def _index(self, rules: AccessRules) -> None:
        self._permissions = rules.permissions()
        self._tokens = {each.sha256: (each.expires_at_ms, each.user) for each in rules.tokens}
        self._known_credentials.clear()
        self._indexed = rules

    def _find_token(self, header: str | bytes) -> tuple[int, Permissions]:
        """The expiry and the user of the token in a header. Raises AccessDenied (UNAUTHENTICATED)."""
        token = self._tokens.get(token_hash(header))
        if token is None:
            raise error_for(
                Reason.UNAUTHENTICATED, "the token is not valid: it was revoked, or belongs to another cluster"
            )
        expires_at_ms, user = token
        found = expires_at_ms, self._permissions[user]
        if len(self._known_credentials) < CREDENTIALS_MAX:
            self._known_credentials[header] = found
        return found


def token_hash(header: str | bytes) -> bytes:
    """The hash of the token in an authorization header. Raises AccessDenied (UNAUTHENTICATED)."""
    credentials = header if isinstance(header, str) else header.decode(errors="replace")
    if credentials[: len(SCHEME)].lower() != SCHEME:
        raise error_for(Reason.UNAUTHENTICATED, "the authorization header is not of the form `Bearer TOKEN`")
    return sha256(credentials[len(SCHEME) :].strip().encode(errors="replace")).digest()


def token_id(metadata: Iterable[tuple[str, str | bytes]]) -> str:
    """The id of the token by which `Authentication.user_of` has found a user; empty if it was a certificate."""
    header = next((value for name, value in metadata if name == "authorization"), None)
    return "" if header is None else token_hash(header).hex()[:TOKEN_ID_CHARACTERS]
