"""Refuses the patches whose names look like MongoDB's notation. See core/language/documents/patch_names.py."""

from collections.abc import Iterable

from ringhold.api.proto.ringhold.v1.kv_pb2 import Edits, PatchRequest
from ringhold.core.language.documents.patch_names import may_have_misread_names, misread_names

from ...base.runtime.slices import with_pauses


async def check_patch_names(patches: Iterable[PatchRequest | Edits]) -> None:
    """Raises InvalidRequest if a patch has an update operator or a dotted top-level name, and no `literal_names`."""
    for patch in patches:
        edits = patch.edits if isinstance(patch, PatchRequest) else patch
        merge = patch.merge or edits.merge
        if may_have_misread_names(merge) and not (patch.literal_names or edits.literal_names):
            for name in await with_pauses(misread_names(merge)):
                raise name.refusal()
