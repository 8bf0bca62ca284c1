"""Checks a backup and the cluster that shall get it, and says what a restore would do. It changes nothing."""

from contextlib import closing
from dataclasses import dataclass
from hashlib import sha256

import msgspec

from .._internal.access_rules import ADMIN_ROLE, AccessOperation, AccessRules, Right
from .._internal.arguments import Text, to_bytes
from .._internal.indexes.index_definitions import DEFINITIONS_MAX, FIRST_RULES, LATEST_RULES_LEVEL
from ..client import Client
from ..errors import KeyNotFound
from .admissibility import Admissibility
from .chains import BackupChain
from .contents import Amount, ArchivedIndex, BackupId
from .destination import BackupDestination
from .errors import RestoreRefused
from .workers import BackupEvents

POSITION_PREFIX = b"ringhold-restore/"
RESTORE_FEATURE_LEVEL = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """By default the newest backup is restored whole, and the cluster must have no records.

    With a `prefix`, that holds for these keys only, and no users are restored. `overwrite` first deletes all records
    of the cluster or under the prefix, also those that the backup lacks. `resume` continues an unfinished restore.
    """

    backup_id: str | None = None
    prefix: Text = b""
    overwrite: bool = False
    with_users: bool = True
    resume: bool = False
    bytes_per_s_max: int | None = None


class RestorePosition(msgspec.Struct):
    """How far a restore has come. It is a record of the cluster until the end, so any machine can resume.

    The segments below `next_segment` are written, except that those in `last_keys` are only up to that key.
    `new_indexes` are those that the cluster did not have; with `indexes_last` they are created after the records.
    """

    backup_id: BackupId
    new_indexes: list[str]
    indexes_last: bool = False
    next_segment: Amount = 0
    last_keys: dict[Amount, bytes] = {}
    records: Amount = 0
    renumbered: Amount = 0
    kept: Amount = 0
    rejected: Amount = 0
    first_rejections: list[str] = []


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    """What `run_restore` will do: delete `deleted` records, and write `records`, `indexes` and `access`."""

    chain: BackupChain
    options: RestoreOptions
    prefix: bytes
    records: int
    deleted: int
    indexes: list[ArchivedIndex]
    access: list[AccessOperation]
    position: RestorePosition
    is_resumed: bool


def position_key(prefix: bytes) -> bytes:
    return POSITION_PREFIX + sha256(prefix).hexdigest()[:16].encode()


def plan_restore(
    client: Client,
    destination: BackupDestination,
    options: RestoreOptions | None = None,
    events: BackupEvents | None = None,
) -> RestorePlan:
    """Check the cluster, and read the whole backup as `verify_backup` does. Raises BackupError and RingholdError."""
    options, events = options or RestoreOptions(), events or BackupEvents()
    prefix = to_bytes("prefix", options.prefix)
    caller = check_may_restore(client)
    saved = saved_position(client, prefix, options)
    if options.resume:
        events.note(f"resuming after {saved.records} records" if saved else "nothing to resume")
    chain = BackupChain(destination, destination.finished(saved.backup_id if saved else options.backup_id))
    if saved is None and not options.overwrite and any(client.scan(prefix=prefix, keys_only=True, limit=1)):
        where = "has records under this prefix" if prefix else "is not empty"
        raise RestoreRefused(f"the cluster {where}. To delete them and restore the backup, add --overwrite")
    indexes = [each for each in chain.inventory.indexes if each.prefix.startswith(prefix)]
    new_indexes = missing_indexes(client, indexes)
    access = missing_access(client, chain.inventory.access, caller) if options.with_users and not prefix else []
    if saved is None:
        with closing(Admissibility(client)) as admissibility:
            records = chain.verify(prefix, events, admissibility.observe)
        admissibility.check_limits()
    else:  # it was admitted at its start, and the indexes that it has created since may still give way to its records
        records = chain.verify(prefix, events)
    if prefix and not records:  # with --overwrite a misspelt prefix would only delete
        raise RestoreRefused(f"backup {chain.inventory.manifest.id} has no record under this prefix")
    return RestorePlan(
        chain=chain,
        options=options,
        prefix=prefix,
        records=records,
        deleted=client.count(prefix=prefix) if saved is None and options.overwrite else 0,
        indexes=indexes,
        access=access,
        position=saved or RestorePosition(chain.inventory.manifest.id, new_indexes),
        is_resumed=saved is not None,
    )


def check_may_restore(client: Client) -> str:
    """Returns the user of the client. The nodes check the same, but only after `overwrite` has deleted records."""
    caller = client.whoami()
    if caller.user and all(grant.right is not Right.ADMIN for grant in caller.grants):
        raise RestoreRefused(f"a restore needs the right admin, which user {caller.user} does not have")
    if client.admin.status().feature_level < RESTORE_FEATURE_LEVEL:
        raise RestoreRefused(f"a restore needs feature level {RESTORE_FEATURE_LEVEL}: run `ringhold cluster upgrade`")
    return caller.user


def saved_position(client: Client, prefix: bytes, options: RestoreOptions) -> RestorePosition | None:
    """The position to continue at; None if the restore starts from the beginning."""
    if options.overwrite and not options.resume:
        return None
    key = position_key(prefix)
    try:
        saved = msgspec.msgpack.decode(client.get(key).value, type=RestorePosition)
    except KeyNotFound:
        return None
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise RestoreRefused(f"the record {key.decode()} is not the position of a restore: delete it") from error
    if not options.resume or options.backup_id not in (None, saved.backup_id):
        raise RestoreRefused(
            f"the restore of backup {saved.backup_id} into this cluster is unfinished, or still running: continue it "
            "with --resume, or start again with --overwrite"
        )
    return saved


def missing_indexes(client: Client, indexes: list[ArchivedIndex]) -> list[str]:
    if any(each.rules > FIRST_RULES for each in indexes) and client.admin.status().feature_level < LATEST_RULES_LEVEL:
        raise RestoreRefused(
            f"the indexes of the backup need feature level {LATEST_RULES_LEVEL}: run `ringhold cluster upgrade`"
        )
    present = {each.name: each for each in client.list_indexes()}
    for index in indexes:
        other = present.get(index.name)
        if other is None:
            continue
        # Later rules will do: a program may have declared its indexes before an old backup is restored.
        is_alike = (other.prefix, other.fields, other.unique) == (index.prefix, index.fields, index.unique)
        if not is_alike or other.rules < index.rules:
            raise RestoreRefused(
                f"the cluster has another index {index.name} than the backup: remove it with `ringhold index drop`"
            )
    if (total := len(present.keys() | {each.name for each in indexes})) > DEFINITIONS_MAX:
        raise RestoreRefused(
            f"the cluster would have {total} declared indexes, and at most {DEFINITIONS_MAX} are allowed: remove some "
            "with `ringhold index drop`"
        )
    return [each.name for each in indexes if each.name not in present or present[each.name].state == "DROPPING"]


def missing_access(client: Client, rules: AccessRules, caller: str) -> list[AccessOperation]:
    """The roles, users and tokens to add, in an order in which the rules are valid after each of them.

    Nothing that the cluster has is changed, so nobody loses a right, however far the restore gets. Two different users
    or roles of one name are not merged, because the tokens of one would get the rights of the other.
    """
    if rules.users and not caller:
        raise RestoreRefused(
            "the backup has users, and this cluster has none, so they would lock you out. Create an administrator "
            f"with `ringhold user create NAME --role {ADMIN_ROLE.name}` and restore with its token, or add --no-users"
        )
    present = client.admin.list_access()
    roles, users = {each.name: each for each in present.roles}, {each.name: each for each in present.users}
    different = [f"role {each.name}" for each in rules.roles if roles.get(each.name, each) != each]
    different += [f"user {each.name}" for each in rules.users if {*users.get(each.name, each).roles} != {*each.roles}]
    if different:
        raise RestoreRefused(
            f"{different[0]} has other rights in the cluster than in the backup: delete it there, or add --no-users"
        )
    tokens = {each.id for each in present.tokens}
    return [
        *(each for each in rules.roles if each.name not in roles),
        *(each for each in rules.users if each.name not in users),
        *(each for each in rules.tokens if each.id not in tokens),
    ]
