"""Checks the author of a change again, on the leader of the system group, against the rules that it is committed on.

The node that the client has called may have missed a revocation. A change must not turn that into a lasting permission.
"""

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.ring.access import AccessRules, Right


def check_author(author: Author | None, right: Right, rules: AccessRules, subject: bytes = b"") -> None:
    """Check that the author has the permission, for `subject` if it concerns keys. Raises AccessDenied.

    There is no author if a node has made the change itself.
    """
    if author is None or not (author.user or rules.users):
        return
    if not author.user:
        raise error_for(Reason.UNAUTHENTICATED, "the request has no token, which this cluster requires")
    permissions = rules.permissions().get(author.user)
    if permissions is None:
        raise error_for(Reason.UNAUTHENTICATED, f"user {author.user} has been deleted")
    if author.token_id and all((each.id, each.user) != (author.token_id, author.user) for each in rules.tokens):
        raise error_for(Reason.UNAUTHENTICATED, "the token has been revoked")
    if not permissions.allows(right, subject):
        raise error_for(
            Reason.PERMISSION_DENIED, f"user {author.user} does not have the permission {right}", {"right": right}
        )
