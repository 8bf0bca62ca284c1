"""Describes the permissions that a gRPC method requires, from its check in node/server/methods.py."""

from inspect import getclosurevars

from ringhold.node.server.access.permission_checks import AccessPolicy, Check, anybody

from . import Undescribed

SCOPE_BY_FACTORY = {
    "needs": "",
    "needs_for_key": " on the key",
    "needs_for_range": " on one prefix that covers the range",
    "needs_for_criteria": " on the prefix",
}
"""The functions of access/permission_checks.py that build a check from a list of permissions."""

SPECIAL_CHECKS = {
    "KV/Set": "`write` on the key; `read` for `return_previous`",
    "KV/Delete": "`write` on the key; `read` for `return_previous`",
    "KV/Batch": "checked for each operation; only the forbidden ones fail",
    "KV/Transact": "`read` for the comparisons, `query` on a read token's index, and the permissions of both branches",
    "KV/GetByIndex": "`query` on each index; unreadable keys are skipped, and a plain count needs `read` on all keys",
    "KV/DeleteMatches": "`query` on each index, and `write` on all readable keys under `key_prefix`",
    "KV/Watch": "`watch` on the key or prefix; for an index entry, `query` on the index and `watch` on some keys",
    "Turns/TakeTurn": "`read` on the keys that were read",
    "Auth/ChangeAccess": "`admin`, except to end your own console session",
    "Indexes/CreateIndex": "`index` on the name and `read` on the prefix; for a new index, also `write`",
    "Indexes/DropIndex": "`index` on the name and `read` on the prefix, "
    "with [an exception for the keys' owners](../operate/security.md#index-permissions)",
    "Indexes/RebuildIndex": "`index` on the name, `read` on the old and new prefixes, and `write` on the new one",
    "Indexes/CancelRebuild": "`index` on the name and `read` on the prefix",
    "Usage/CountUsage": "`read` on some keys under the prefix",
    "Usage/ChangeQuota": "`quota` on the prefix",
    "DistributedStorageEngine/GetByIndex": "`query` on the index",
}
"""The methods whose check has logic of its own, which has to be described in words."""


def required_permissions(check: Check) -> list[str]:
    """The arguments of the factory that built a check."""
    captured = getclosurevars(check).nonlocals
    if "check" in captured:
        return required_permissions(captured["check"])
    return list(captured["needed"]) if "needed" in captured else [captured["permission"]]


def permission_text(method: AccessPolicy) -> str:
    factory = method.check.__qualname__.partition(".")[0]
    if factory in SCOPE_BY_FACTORY:
        return " and ".join(f"`{name}`" for name in required_permissions(method.check)) + SCOPE_BY_FACTORY[factory]
    if method.check is anybody and not method.operation_checks:
        return "any user"
    name = method.name.rpartition(".")[2]
    if name not in SPECIAL_CHECKS:
        raise Undescribed(f"SPECIAL_CHECKS needs the permissions of {name}")
    return SPECIAL_CHECKS[name]
