"""Unknown fields travel with the object. Each stored element has a `tag`, which its model does not know."""

import copy
import dataclasses
import json
from collections import Counter
from itertools import count
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from model.cluster import client_of
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, OnErrorOmit, PlainSerializer, create_model
from support.virtual_time import virtual_time

from ringhold import Codec
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.unknown_fields import remembered
from ringhold.api.client._collections.writes.writer import ModelWriter


def pydantic_model(name, fields, **generated):
    factories = {each: (UUID, Field(default_factory=make)) for each, make in generated.items()}
    return create_model(name, **{each: (kind, Field(alias=each.title())) for each, kind in fields.items()}, **factories)


def struct(name, fields, **generated):
    factories = [(each, UUID, msgspec.field(default_factory=make)) for each, make in generated.items()]
    return msgspec.defstruct(name, [*fields.items(), *factories], rename={each: each.title() for each in fields})


def dataclass(name, fields, **generated):
    factories = [(each, UUID, dataclasses.field(default_factory=make)) for each, make in generated.items()]
    return dataclasses.make_dataclass(name, [*fields.items(), *factories])


def changed_copy(value, **changes):
    if isinstance(value, BaseModel):
        return value.model_copy(update=changes)
    return (msgspec.structs.replace if isinstance(value, msgspec.Struct) else dataclasses.replace)(value, **changes)


class Family:
    """A model with lists in a field, in a dictionary, in a tuple and in a union. Each line has a list of leaves."""

    def __init__(self, make, **generated):
        self.spell = str if make is dataclass else str.title
        self.leaf = make("Leaf", {"name": str, "rank": int}, **generated)
        self.line = make("Line", {"name": str, "rank": int, "leaves": list[self.leaf]}, **generated)
        lines = list[self.line]
        fields = {"plain": lines, "keyed": dict[str, lines], "pair": tuple[int, lines], "either": lines | str}
        self.model = make("Holder", fields)

    def lists(self, holder, read=getattr):
        """All lists of an object, or with another `read` of a document, in one order: first those of lines."""
        lines = [read(holder, "plain"), read(holder, "keyed")["k"], read(holder, "pair")[1], read(holder, "either")]
        return lines, [read(line, "leaves") for each in lines for line in each]

    def elements(self, holder, read=getattr):
        return [element for group in self.lists(holder, read) for each in group for element in each]

    def tags(self, text):
        return [each.get("tag") for each in self.elements(json.loads(text), lambda it, name: it[self.spell(name)])]

    def drawn_record(self, data):
        tags = count()

        def drawn(length_max, **more):
            values = data.draw(st.lists(st.tuples(NAMES, RANKS), max_size=length_max))
            return [
                self.spelled(name=name, rank=rank, **{key: make() for key, make in more.items()}) | {"tag": next(tags)}
                for name, rank in values
            ]

        plain, keyed, pair, either = (drawn(each, leaves=lambda: drawn(2)) for each in (3, 2, 1, 1))
        return json.dumps(self.spelled(plain=plain, keyed={"k": keyed}, pair=[0, pair], either=either)).encode()

    def spelled(self, **fields):
        return {self.spell(name): each for name, each in fields.items()}


NAMES, RANKS = st.sampled_from(["ann", "bob"]), st.integers(1, 2)
FAMILIES = [Family(make, **it) for make in (pydantic_model, struct, dataclass) for it in ({}, {"id": uuid4})]


def edit_at_random(data, family, holder):
    lines, leaves = family.lists(holder)
    group, kind, rest = (leaves, family.leaf, {})
    if not leaves or data.draw(st.booleans()):
        group, kind, rest = (lines, family.line, {"leaves": []})
    source, target = (group[data.draw(st.integers(0, len(group) - 1))] for _ in range(2))
    actions = ["add", "remove", "move", "rename", "rank", "convert", "reverse", "copy"]
    action = data.draw(st.sampled_from(actions)) if source else "add"
    at, to = data.draw(st.integers(0, max(0, len(source) - 1))), data.draw(st.integers(0, len(target)))
    if action == "add":  # it resembles the others, but equals none
        text = json.dumps(family.spelled(name=data.draw(NAMES), rank=9, **rest))
        target.insert(to, load_model(kind, text.encode()))
    elif action == "remove":
        del source[at]
    elif action == "move":
        target.insert(to, source.pop(at))
    elif action == "rename":
        source[at].name = data.draw(NAMES)
    elif action == "rank":
        source[at].rank = data.draw(RANKS)
    elif action == "convert" and isinstance(holder, BaseModel):  # so that the object is written a second time
        source[at].rank = "7"
    elif action == "reverse":
        source.reverse()
    elif action == "copy":
        source[at] = changed_copy(source[at], rank=8)


@pytest.mark.long
@settings(max_examples=2 * settings().max_examples)
@given(st.sampled_from(FAMILIES), st.data())
def test_each_given_object_keeps_its_tag(family, data):
    """A given object keeps its tag wherever it moves. test_unknown_fields.py judges copies and new objects."""
    stored = family.drawn_record(data)
    holder = load_model(family.model, stored)
    given_objects = remembered(stored, holder)
    elements = family.elements(holder)
    tags = dict(zip(map(id, elements), family.tags(stored), strict=True))
    for _ in range(data.draw(st.integers(1, 5))):
        edit_at_random(data, family, holder)
    written = ModelWriter(family.model, "allow").encode_over(b"key", stored, holder, given_objects)
    found = dict(zip(map(id, family.elements(holder)), family.tags(written), strict=True))
    assert all(found[each] == tags[each] for each in found.keys() & tags.keys())
    assert max(Counter(tag for tag in found.values() if tag is not None).values(), default=1) == 1


class Member(BaseModel):
    name: str
    team: str = "none"
    visits: int = 0


class Generated(Member):
    id: UUID = Field(default_factory=uuid4)


class Grant(BaseModel):
    name: Literal["ann", "bob"]


def by_name(members):
    return sorted(members, key=lambda each: each.name)


def rename_first(members):
    members[0].name = "zoe"
    return members


ANN, BOB, CY = ({"name": name, "team": f"{name}'s", "tag": name} for name in ("ann", "bob", "cy"))
Members, Grants = list[Member], list[OnErrorOmit[Grant]]
KnownGrants = Annotated[list[Grant], BeforeValidator(lambda found: [each for each in found if each != CY])]
LastTwo = AfterValidator(lambda found: found[-2:])

EXAMPLES = {
    "a changed copy": (Members, lambda it: [it[0], changed_copy(it[1], name="rob"), it[2]], ["ann", None, "cy"]),
    "equal copies behind a removal": (Members, lambda it: [changed_copy(each) for each in it[1:]], ["bob", "cy"]),
    "a parsed stranger": (Members, lambda _: [Member.model_validate_json('{"name":"eve","team":"ann\'s"}')], [None]),
    "deep copies": (list[Generated], lambda it: copy.deepcopy(it)[::-1], ["cy", "bob", "ann"]),
    "a sorting validator": (Annotated[Members, AfterValidator(by_name)], rename_first, ["bob", "cy", "ann"]),
    "a random order": (
        Annotated[list[Generated], AfterValidator(lambda found: sorted(found, key=lambda each: each.id))],
        lambda it: [each for each in it if each.name == "bob"],
        ["bob"],
    ),
    "a sorting serializer": (Annotated[Members, PlainSerializer(by_name)], lambda it: it[::-1], ["ann", "bob", "cy"]),
    "pruned": (Annotated[list[Generated], LastTwo], rename_first, ["bob", "cy"]),
    "skipped": (Grants, lambda it: it[1:], ["bob", "cy"]),
    "filtered and invalid": (KnownGrants, lambda it: it[1:], ["bob", "cy"]),
    "emptied": (Grants, lambda _: [], []),
    "all skipped and untouched": (list[OnErrorOmit[int]], lambda it: it, ["ann", "bob", "cy"]),
    "all skipped and filtered": (list[OnErrorOmit[int]], lambda _: [], ["ann", "bob", "cy"]),
}


def updated(model, document, change):
    stored = json.dumps(document).encode()
    value = load_model(model, stored)
    given_objects = remembered(stored, value)
    change(value)
    return json.loads(ModelWriter(model, "allow").encode_over(b"key", stored, value, given_objects))


@pytest.mark.parametrize(("annotation", "edit", "tags"), EXAMPLES.values(), ids=EXAMPLES)
def test_the_tags_after_an_edit(annotation, edit, tags):
    model = create_model("Holder", it=annotation)
    result = updated(model, {"it": [ANN, BOB, CY]}, lambda holder: setattr(holder, "it", edit(holder.it)))
    assert [each.get("tag") for each in result["it"]] == tags


def test_an_object_from_another_field_brings_its_unknown_fields():
    def swap(club):
        club.former, club.chair = club.chair, club.former

    result = updated(create_model("Club", chair=Member, former=Member), {"chair": ANN, "former": BOB}, swap)
    assert (result["former"].get("tag"), result["chair"].get("tag")) == ("ann", "bob")


class Club(BaseModel):
    members: list[Member]
    visits: int = 0


def remove_ann_and_rename_bob(club: Any) -> Any:
    del club.members[0]
    club.members[0].name = "rob"
    return club


async def after_get(txn):
    txn.set("1", remove_ann_and_rename_bob((await txn.get("1")).value))


async def after_query(txn):
    txn.set("1", remove_ann_and_rename_bob((await txn.query().first()).value))


async def after_other_reads_and_writes(txn):
    (record,) = await txn.get_many(["1"])
    await txn.get("1")
    await txn.patch("1", {"visits": 1})
    record.value.members[1].name = "bobby"
    txn.set("1", record.value)
    txn.set("1", remove_ann_and_rename_bob(record.value))


@pytest.mark.long
@virtual_time
async def test_every_write_recognizes_the_objects_that_it_has_handed_out():
    async with client_of() as client:
        stored = client.with_codec("json")
        for clubs in client.collection(Club, prefix="c/"), client.namespace("c/").with_codec(Codec.json(Club)):
            for run in None, after_get, after_query, after_other_reads_and_writes:
                await stored.set("c/1", {"members": [ANN, BOB]})
                await (clubs.transaction(run) if run else clubs.update("1", remove_ann_and_rename_bob))
                assert (await stored.get("c/1")).value["members"] == [BOB | {"name": "rob", "visits": 0}], run


@pytest.mark.long
@virtual_time
async def test_an_edited_element_of_plain_json_keeps_its_digits():
    def count_one(document):
        document[0]["count"] = 1
        return document

    async with client_of() as client:
        await client.set("k", '[{"count":0,"ratio":0.12345678901234567890123}]')
        await client.with_codec("json").update("k", count_one)
        assert (await client.get("k")).value == b'[{"count":1,"ratio":0.12345678901234567890123}]'
        await client.with_codec("json").update("k", lambda document: [each | {"count": 2} for each in document])
        assert (await client.get("k")).value == b'[{"count":2,"ratio":0.12345678901234567890123}]'


def test_elements_are_recognized_under_the_generated_alias_of_a_dataclass():
    team = dataclasses.make_dataclass("Team", [("members", Members)])
    model = create_model("Holder", it=team, __config__={"alias_generator": str.title})
    result = updated(model, {"It": {"Members": [ANN]}}, lambda holder: rename_first(holder.it.members))
    assert result["It"]["Members"] == [ANN | {"name": "zoe", "visits": 0}]


def test_an_element_that_a_validator_also_puts_in_another_field_is_recognized():
    class Led(BaseModel):
        members: Members
        leader: Member | None = None

        def model_post_init(self, context):
            self.leader = self.members[0]

    result = updated(Led, {"members": [ANN, BOB]}, lambda led: rename_first(led.members))
    assert [each.get("tag") for each in result["members"]] == ["ann", "bob"]
