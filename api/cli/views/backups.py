"""The output of the commands for backups."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from typing import TYPE_CHECKING

from ..output import (
    Json,
    OutputView,
    borderless_table,
    count_text,
    number_view,
    size_text,
    stacked,
    styled,
    tab_separated,
)

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ...backup import BackupManifest, ListedBackup, RestoreCounts, RestorePlan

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


def verified_view(chain: Sequence["BackupManifest"]) -> OutputView:
    """`chain` begins with the backup that was asked for."""
    manifest, read = chain[0], sum(each.size for each in chain)
    sentence = f"backup {manifest.id} is intact: {count_text(manifest.records, 'record')}, {size_text(read)}"
    sentence += f" in a chain of {len(chain)} backups" if len(chain) > 1 else ""
    return id_view(manifest, sentence, {**manifest_json(manifest), "chain": [each.id for each in chain]})


def plan_text(plan: "RestorePlan") -> str:
    manifest = plan.chain.inventory.manifest
    steps = [f"delete {count_text(plan.deleted, 'record')}"] if plan.deleted else []
    steps += [f"restore {count_text(plan.records, 'record')} as of {created_text(manifest)} from backup {manifest.id}"]
    steps += [f"add {len(plan.access)} of its users, roles and tokens"] if plan.access else []
    return ", then ".join(steps)


def planned_view(plan: "RestorePlan") -> OutputView:
    fields = {"id": plan.chain.inventory.manifest.id, "records": plan.records, "deleted": plan.deleted, "dry_run": True}
    return number_view(plan.records, f"would {plan_text(plan)}", fields)


def restored_view(counts: "RestoreCounts") -> OutputView:
    fields = {name: value for name, value in counts._asdict().items() if name != "manifest"}
    parts = [count_text(counts.records, "record")]
    parts += [f"{counts.indexes} declared {'index' if counts.indexes == 1 else 'indexes'}"] if counts.indexes else []
    parts += [count_text(counts.users, "user")] if counts.users else []
    remarks = {
        "with new versions": counts.renumbered,
        "left as clients wrote them meanwhile": counts.kept,
        "rejected by an index": counts.rejected,
    }
    sentence = f"restored backup {counts.manifest.id}: {', '.join(parts)}"
    sentence += "".join(f"; {count_text(count, 'record')} {what}" for what, count in remarks.items() if count)
    return number_view(counts.records, sentence, {"id": counts.manifest.id, **fields})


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


def backups_view(backups: Sequence["ListedBackup"], if_none: str) -> OutputView:
    def table() -> "RenderableType":
        if not backups:
            return styled(if_none)
        shown = borderless_table("backup", "state", "increment of", "encrypted", figures=("records", "size"))
        for each in backups:
            name, state, _, parent, encrypted, records, _ = listed_row(each)
            shown.add_row(*map(styled, (name, state, parent, encrypted, records, size_text(each.size))))
        return stacked(
            shown,
            *map(styled, changes_of_cluster(backups)),
            *(styled(each.problem, "red") for each in backups if each.problem),
        )

    return OutputView(
        table=table,
        json=lambda: {"backups": list(map(listed_json, backups))},
        plain=lambda: tab_separated(map(listed_row, backups)),
    )


def pruned_view(backups: Sequence["ListedBackup"], *, is_dry_run: bool) -> OutputView:
    size, ids = sum(each.size for each in backups), [each.id for each in backups]
    sentence = f"{'would remove' if is_dry_run else 'removed'} {count_text(len(ids), 'backup')}, {size_text(size)}"
    return OutputView(
        table=lambda: stacked(*map(styled, ids), styled(sentence)),
        json=lambda: {"removed": ids, "bytes": size, "dry_run": is_dry_run},
        plain=lambda: tab_separated([each] for each in ids),
    )
