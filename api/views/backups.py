"""The output of the commands for backups."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from typing import TYPE_CHECKING

from ...core.text.listing import count_text
from ...ring.access import Role, Token, User
from ..errors import format_key
from .output import Json, OutputView, borderless_table, size_text, stacked, styled, tab_separated
from .restore_points import moment_text, series_json, series_lines

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..backup import BackupManifest, ListedBackup, ListedSeries, RestoreCounts, RestorePlan, VerifiedPoints

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def created_text(manifest: "BackupManifest") -> str:
    return f"{EPOCH + timedelta(milliseconds=manifest.created_ms):%Y-%m-%dT%H:%M:%SZ}"


def manifest_json(manifest: "BackupManifest") -> Json:
    return {
        "id": manifest.id,
        "parent": manifest.parent,
        "created": created_text(manifest),
        "encrypted": manifest.encrypted,
        "records": manifest.records,
        "bytes": manifest.size,
        "cluster_id": manifest.origin.cluster_id if manifest.origin else None,
    }


def id_view(manifest: "BackupManifest", sentence: str, fields: Json) -> OutputView:
    return OutputView(table=lambda: styled(sentence), json=lambda: fields, plain=lambda: tab_separated([[manifest.id]]))


def backup_view(manifest: "BackupManifest") -> OutputView:
    stored = size_text(manifest.size) + (f" of changes since {manifest.parent}" if manifest.parent else "")
    sentence = f"created backup {manifest.id}: {count_text(manifest.records, 'record')}, {stored}"
    return id_view(manifest, sentence, manifest_json(manifest))


def verified_view(verified: "VerifiedPoints") -> OutputView:
    chain = [each.manifest for each in verified.inventories]
    manifest, read = chain[0], sum(each.size for each in chain)
    sentence = f"backup {manifest.id} is intact: {count_text(manifest.records, 'record')}, {size_text(read)}"
    sentence += f" in a chain of {len(chain)} backups" if len(chain) > 1 else ""
    if verified.points:
        sentence += f", with {count_text(verified.points, 'point')} up to {moment_text(verified.last_ms)}"
    fields = {**manifest_json(manifest), "chain": [each.id for each in chain], "points": verified.points}
    return id_view(manifest, sentence, fields)


def plan_text(plan: "RestorePlan") -> str:
    manifest = plan.chain.inventory.manifest
    steps = [f"delete {count_text(plan.deleted, 'record')}"] if plan.deleted else []
    as_of = created_text(manifest) if plan.position.at_ms is None else moment_text(manifest.created_ms)
    steps += [f"restore {count_text(plan.records, 'record')} as of {as_of} from backup {manifest.id}"]
    if plan.selection.to_prefix:
        steps[-1] += f" under {format_key(plan.selection.to_prefix)}"
    steps += [f"add {len(plan.access)} of its users, roles and tokens"] if plan.access else []
    return ", then ".join(steps)


def planned_view(plan: "RestorePlan") -> OutputView:
    survey = plan.survey
    fields = {
        "id": plan.chain.inventory.manifest.id,
        "records": plan.records,
        "deleted": plan.deleted,
        "kept": survey.present,
        "expired": survey.expired,
        "with_ttl": survey.with_ttl,
        "dry_run": True,
    }
    remarks = remarks_text({"present and kept": survey.present, "expired since the backup": survey.expired})
    lines = [f"would {plan_text(plan)}{remarks}", *ttl_lines(plan, survey.with_ttl)]
    lines += [f"would declare index {name!r}" for name in plan.position.new_indexes]
    lines += [f"would add {each}" for each in access_lines(plan)]
    return summary_view(plan, plan.records, lines, fields)


def restored_view(plan: "RestorePlan", counts: "RestoreCounts") -> OutputView:
    fields = {name: value for name, value in counts._asdict().items() if name != "manifest"}
    fields |= {
        "with_ttl": counts.with_ttl,
        "expired": counts.expired,
        "vanished": counts.vanished,
        "failed_indexes": list(counts.failed_indexes),
        "failed_quotas": list(counts.failed_quotas),
    }
    parts = [count_text(counts.records, "record")]
    parts += [f"{counts.indexes} declared {'index' if counts.indexes == 1 else 'indexes'}"] if counts.indexes else []
    parts += [count_text(counts.users, "user")] if counts.users else []
    remarks = {
        "with new versions": counts.renumbered,
        "present and kept" if plan.position.only_missing else "left as clients wrote them meanwhile": counts.kept,
        "expired since the backup": counts.expired,
        "rejected by an index": counts.rejected,
        "deleted again meanwhile, which --only-missing brings back": counts.vanished,
    }
    done = "restored" if counts.is_complete else "incompletely restored"
    as_of = "" if plan.position.at_ms is None else f" as of {moment_text(counts.manifest.created_ms)}"
    lines = [f"{done} backup {counts.manifest.id}{as_of}: {', '.join(parts)}{remarks_text(remarks)}"]
    lines += [*counts.failed_indexes.values(), *counts.failed_quotas]
    lines += ttl_lines(plan, counts.with_ttl)
    lines += [f"added {each}" for each in access_lines(plan)]
    return summary_view(
        plan, counts.records, lines, {"id": counts.manifest.id, **fields, "complete": counts.is_complete}
    )


def summary_view(plan: "RestorePlan", records: int, lines: Sequence[str], fields: Json) -> OutputView:
    as_of = moment_text(plan.chain.inventory.manifest.created_ms)
    added = {
        "roles": [each.name for each in plan.access if isinstance(each, Role)],
        "users": [each.name for each in plan.access if isinstance(each, User)],
        "tokens": [{"id": each.id, "user": each.user} for each in plan.access if isinstance(each, Token)],
    }
    return OutputView(
        table=lambda: stacked(*map(styled, lines)),
        json=lambda: {**fields, "as_of": as_of, "ttl": plan.selection.ttl, "added": added},
        plain=lambda: tab_separated([[str(records)]]),
    )


def remarks_text(counts: dict[str, int]) -> str:
    return "".join(f"; {count_text(count, 'record')} {what}" for what, count in counts.items() if count)


def ttl_lines(plan: "RestorePlan", with_ttl: int) -> list[str]:
    if not with_ttl or plan.selection.ttl == "elapsed":
        return []
    return [f"{count_text(with_ttl, 'record')} with a TTL as it was in the backup, because of --ttl remaining"]


def access_lines(plan: "RestorePlan") -> list[str]:
    """A line for each added role, user and token, because any of them may have been revoked since the backup."""
    lines = [f"role {each.name}" for each in plan.access if isinstance(each, Role)]
    lines += [
        f"user {each.name} ({', '.join(each.roles) or 'no role'})" for each in plan.access if isinstance(each, User)
    ]
    lines += [f"token {each.id} of user {each.user}" for each in plan.access if isinstance(each, Token)]
    return lines


def listed_json(backup: "ListedBackup") -> Json:
    unknown = dict.fromkeys(("id", "parent", "created", "encrypted", "records", "cluster_id"))
    fields = {**(manifest_json(backup.manifest) if backup.manifest else unknown), "id": backup.id}
    if backup.state == "unfinished":
        fields["records"] = None
    return {**fields, "bytes": backup.size, "state": backup.state, "problem": backup.problem or None}


def listed_row(backup: "ListedBackup") -> list[str]:
    fields = listed_json(backup)
    fields = {**fields, "encrypted": {True: "yes", False: "no"}.get(fields["encrypted"])}
    cells = (fields[name] for name in ("id", "state", "created", "parent", "encrypted", "records", "bytes"))
    return ["-" if each is None else str(each) for each in cells]


def changes_of_cluster(backups: Sequence["ListedBackup"]) -> list[str]:
    manifests = [each.manifest for each in backups if each.manifest]
    return [
        f"another cluster has made the backups from {newer.id} on"
        for older, newer in pairwise(manifests)
        if newer.origin and newer.origin.took_over and newer.origin != older.origin
    ]


def backups_view(backups: Sequence["ListedBackup"], series: Sequence["ListedSeries"], if_none: str) -> OutputView:
    def table() -> "RenderableType":
        if not backups and not series:
            return styled(if_none)
        shown = borderless_table("backup", "state", "parent", "encrypted", figures=("records", "size"))
        for each in backups:
            name, state, _, parent, encrypted, records, _ = listed_row(each)
            shown.add_row(*map(styled, (name, state, parent, encrypted, records, size_text(each.size))))
        oldest_ms = min((each.manifest.created_ms if each.manifest else 0 for each in backups), default=0)
        return stacked(
            shown,
            *map(styled, changes_of_cluster(backups)),
            *map(styled, series_lines(series, oldest_ms)),
            *(styled(each.problem, "red") for each in backups if each.problem),
            *(styled(each.problem, "red") for each in series if each.problem),
        )

    return OutputView(
        table=table,
        json=lambda: {"backups": list(map(listed_json, backups)), "series": list(map(series_json, series))},
        plain=lambda: tab_separated(map(listed_row, backups)),
    )


def pruned_size(backups: Sequence["ListedBackup"], series: Sequence["ListedSeries"]) -> int:
    return sum(each.size for each in backups) + sum(each.size for each in series)


def pruned_text(backups: Sequence["ListedBackup"], series: Sequence["ListedSeries"]) -> str:
    points = f" and {count_text(sum(each.points for each in series), 'point')}" if series else ""
    return count_text(len(backups), "backup") + points


def pruned_view(backups: Sequence["ListedBackup"], series: Sequence["ListedSeries"], *, is_dry_run: bool) -> OutputView:
    size = pruned_size(backups, series)
    ids = [each.id for each in backups]
    sentence = f"{'would remove' if is_dry_run else 'removed'} {pruned_text(backups, series)}, {size_text(size)}"
    return OutputView(
        table=lambda: stacked(*map(styled, ids), styled(sentence)),
        json=lambda: {
            "removed": ids,
            "removed_series": [each.id for each in series],
            "bytes": size,
            "dry_run": is_dry_run,
        },
        plain=lambda: tab_separated([each] for each in ids),
    )
