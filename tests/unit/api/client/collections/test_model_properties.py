"""P18 over drawn models. The constructor of a model says what is meant, and its own `==` whether that comes back."""

import decimal
import json
from contextlib import suppress
from decimal import Decimal
from fractions import Fraction
from typing import Any

import pytest
from hypothesis import HealthCheck, event, given, settings
from hypothesis import strategies as st
from support.generated_models import KINDS, LIBRARIES, PLAIN_KINDS, FieldPlan, Kind, ModelPlan, model_plans

from ringhold import ModelMismatch, Patch
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.schema.models import model_fields
from ringhold.api.client._collections.writes.patches import ModelPatch
from ringhold.api.client._collections.writes.writer import ModelWriter
from ringhold.api.proto.ringhold.v1.kv_pb2 import PatchRequest
from ringhold.core.language.documents.merge_patch import NotPatchable, Patcher, check_patch

pytestmark = pytest.mark.long

UNKNOWN = b'"unknown":{"digits":1.10,"list":[null]}'
CONTEXTS = st.sampled_from([decimal.Context(), decimal.Context(prec=3, capitals=0, traps=[decimal.Inexact])])


def stored_object(data: st.DataObject, plan: ModelPlan, writer: ModelWriter) -> tuple[dict[str, Any], bytes] | None:
    """The arguments of an object, and its record. None if it is refused, which a sound model must not be."""
    arguments = data.draw(plan.arguments())
    value = writer.model(**arguments)
    try:
        stored = writer.encode(value)
    except ModelMismatch:
        assert not plan.is_sound
        return None
    assert load_model(writer.model, stored) == value
    return arguments | ({"id": value.id} if "id" in plan.settings else {}), stored


def with_unknown_field(stored: bytes) -> bytes:
    return b"{" + UNKNOWN + (b"" if stored == b"{}" else b",") + stored[1:]


def constructed(plan: ModelPlan, model: type, arguments: dict[str, Any]) -> Any:
    """The object that a program means, as a newer version that also knows `unknown` has stored it."""
    return model(**arguments, **(json.loads(b"{" + UNKNOWN + b"}") if "extra" in plan.settings else {}))


def exact_sum(field: FieldPlan, present: Any, amount: Any) -> Any:
    total = Fraction(str(present or 0)) + Fraction(str(amount))
    if field.kind.annotation is Decimal:
        return decimal.Context(prec=200).divide(total.numerator, total.denominator)
    if field.kind.annotation is not float:
        return int(total)
    try:
        return float(total)
    except OverflowError:
        return None


def patched_by_cluster(stored: bytes, merge: bytes, sums: dict[str, Any]) -> bytes:
    """With the code of the nodes. Raises NotPatchable, after which a collection patches the loaded record."""
    Patch("key", merge, add=sums)._fill(request := PatchRequest())
    check_patch(request.merge, request.add)
    return Patcher().patched(stored, request.merge, request.add)


def check_patch_of(data: st.DataObject, plan: ModelPlan) -> None:
    writer = ModelWriter(plan.build(), "refuse")
    if (found := stored_object(data, plan, writer)) is None:
        return
    arguments, stored = found[0], with_unknown_field(found[1])
    changes, amounts, is_valid = {}, {}, True
    for field in data.draw(st.lists(st.sampled_from(plan.fields), min_size=1, unique_by=id)):
        if field.kind.amounts is not None and data.draw(st.booleans()):
            amounts[field.name] = data.draw(field.kind.amounts)
            arguments[field.name] = total = exact_sum(field, arguments[field.name], amounts[field.name])
            is_valid &= total is not None and (field.kind.name != "at least 0" or total >= 0)
        elif field.kind.name == "dataclass" and data.draw(st.booleans()):
            changes[f"{field.name}.y"] = y = data.draw(st.integers(0, 3))
            arguments[field.name] = type(arguments[field.name])(arguments[field.name].x, y)
        else:
            changes[field.name] = arguments[field.name] = data.draw(field.kind.values)
    results = []
    with decimal.localcontext(data.draw(CONTEXTS)):
        patch = ModelPatch(writer=writer, changes=changes, amounts=amounts)
        try:
            results.append(patch.applied_to(b"key", stored))
        except ModelMismatch:
            assert not (plan.is_sound and is_valid)
        if (parts := patch.for_cluster()) is not None:
            with suppress(NotPatchable):
                by_cluster = patched_by_cluster(stored, *parts)
                assert results, "the cluster stores what the client refuses"
                results.append(by_cluster)
    event(f"{len(results)} ways of patching")
    for result in results:
        assert is_valid
        assert load_model(writer.model, result) == constructed(plan, writer.model, arguments)
        assert UNKNOWN in result


def check_upsert_of(data: st.DataObject, plan: ModelPlan) -> None:
    """A patch of a missing record means what the constructor makes of it. A sum starts at the default, or at 0."""
    writer = ModelWriter(plan.build(), "refuse")
    fields = model_fields(writer.model)
    drawn = data.draw(plan.arguments())
    changes = {name: each for name, each in drawn.items() if fields[name].is_required or data.draw(st.booleans())}
    arguments = dict(changes)
    amounts = {}
    is_valid = True
    for field in plan.fields:
        if field.kind.amounts is not None and data.draw(st.booleans()):
            changes.pop(field.name, None)
            amounts[field.name] = data.draw(field.kind.amounts)
            others = {name: each for name, each in drawn.items() if name != field.name}
            start = 0 if fields[field.name].is_required else getattr(writer.model(**others), field.name)
            arguments[field.name] = total = exact_sum(field, start, amounts[field.name])
            is_valid &= total is not None and (field.kind.name != "at least 0" or total >= 0)
    try:
        with decimal.localcontext(data.draw(CONTEXTS)):
            result = ModelPatch(writer=writer, changes=changes, amounts=amounts).created(b"key")
    except ModelMismatch:
        assert not (plan.is_sound and is_valid)
        return
    assert is_valid
    if "id" in plan.settings:  # a random default must be stored, or each read would have another one
        arguments["id"] = load_model(writer.model, result).id
    assert load_model(writer.model, result) == writer.model(**arguments)


def check_rewrite_of(data: st.DataObject, plan: ModelPlan) -> None:
    writer = ModelWriter(plan.build(), "refuse")
    if (found := stored_object(data, plan, writer)) is None:
        return
    value = constructed(plan, writer.model, data.draw(plan.arguments()))
    try:
        result = writer.encode_over(b"key", with_unknown_field(found[1]), value)
    except ModelMismatch:
        assert not plan.is_sound
        return
    assert load_model(writer.model, result) == value
    assert json.loads(result)["unknown"] == {"digits": 1.1, "list": [None]}


@pytest.mark.parametrize(
    ("check", "kinds"),
    [(check_patch_of, KINDS), (check_patch_of, PLAIN_KINDS), (check_rewrite_of, KINDS), (check_upsert_of, KINDS)],
    ids=["patch", "plain patch", "set over a record", "upsert"],
)
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_write_loads_as_it_was_meant_or_is_refused(library: str, check: Any, kinds: tuple[Kind, ...]):
    """Both ways of patching agree, unknown fields stay, and a model that loses nothing is never refused."""

    @settings(max_examples=settings().max_examples // 4, suppress_health_check=list(HealthCheck))
    @given(st.data(), model_plans(library, kinds))
    def run(data: st.DataObject, plan: ModelPlan) -> None:
        check(data, plan)

    run()
