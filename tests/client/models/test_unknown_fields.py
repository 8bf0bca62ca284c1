"""Updates through a model keep unknown fields, or are refused. test_list_updates.py has more examples."""

import copy
import json
from collections import deque
from contextlib import nullcontext
from dataclasses import dataclass, make_dataclass, replace
from datetime import datetime
from enum import Enum
from functools import partial
from itertools import count
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import attrs
import msgspec
import pytest
from model.cluster import client_of
from model.known_edits import Case
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, OnErrorOmit, create_model, model_validator
from support.virtual_time import virtual_time
from typing_extensions import TypedDict

from ringhold import Codec, ConditionNotMet, MigrationFailed, ModelMismatch, PartlyPatched, Patch, Set
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.unknown_fields import LoadedRecord, remembered, trial_loads
from ringhold.api.client._collections.writes.patches import ModelPatch
from ringhold.api.client._collections.writes.writer import ModelWriter


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(150), marks=pytest.mark.long), pytest.param(range(150, 3000), marks=pytest.mark.exhaustive)],
)
def test_generated_edits_are_right_or_refused(seeds):
    """A record without unknown fields is never refused, and on_loss="allow" gives no object the fields of another."""
    for case in map(Case, seeds):
        outcome = case.outcome(case.written(case.stored()))
        assert outcome == "right" or (outcome == "refused" and not case.must_succeed) or case.has_twins, case
        if outcome == "refused":
            assert case.written(case.stored(has_tags=False)) is not None, case
            assert case.outcome(case.written(case.stored(), "allow")) != "wrong" or case.has_twins, case


def updated(model, document, change, on_loss="refuse"):
    """Assigns the result of `change` to the field `it`, and returns what is stored for that."""
    stored = json.dumps({"it": document}).encode()
    value = load_model(model, stored)
    given = remembered(stored, value)
    value.it = change(value.it)
    return json.loads(ModelWriter(model, on_loss).encode_over(b"key", stored, value, given))["it"]


def holding(annotation):
    return create_model("Holder", it=annotation)


class User(BaseModel):
    name: str
    city: str


ANN, BOB = {"name": "Ann", "city": "Rome", "admin": True}, {"name": "Bob", "city": "Bern", "admin": False}
EVE = {"name": "Eve", "city": "Rome"}


def eve_for_ann(users):
    return [User.model_validate_json(json.dumps(EVE)), *users[1:]]


REFUSED = "may be an edited copy"


@pytest.mark.parametrize(
    ("annotation", "stored", "change", "allowed"),
    [
        (list[User], [ANN, BOB], eve_for_ann, [EVE, BOB]),
        (list[User], [ANN, BOB], lambda it: [it[0].model_copy(update={"name": "Eve"}), it[1]], [EVE, BOB]),
        (list[User], [ANN], lambda _: [EVE], [EVE]),
        (User, ANN, lambda _: User(**EVE), EVE),
        (User, ANN, lambda _: EVE, EVE),
        (dict[str, User], {"a": ANN}, lambda _: {"a": User(**EVE)}, {"a": EVE}),
        (dict[str, User | None], {"a": EVE | {"x": 1}, "b": None}, lambda _: {"b": User(**EVE)}, {"b": EVE}),
        (list[list[User]], [[EVE | {"x": 1}], [BOB]], lambda it: [[*it[1], User(**EVE)]], [[BOB, EVE]]),
        (list[User], [EVE | {"x": 1}, EVE | {"x": 2}], lambda it: copy.deepcopy(it[1:]), [EVE]),
        (list[TypedDict("Person", {"name": str, "city": str})], [ANN], lambda it: [it[0] | EVE], [EVE]),
    ],
)
def test_an_unmatched_object_in_place_of_one_with_unknown_fields_is_refused(annotation, stored, change, allowed):
    """With on_loss="allow", it starts without them."""
    with pytest.raises(ModelMismatch, match=f"field 'it'.*{REFUSED}"):
        updated(holding(annotation), stored, change)
    assert updated(holding(annotation), stored, change, "allow") == allowed


@pytest.mark.parametrize(
    ("stored", "change", "admins"),
    [
        ([ANN, BOB], lambda users: users[1:], [False]),
        ([ANN, BOB], lambda users: [*users, User(**EVE)], [True, False, None]),
        ([ANN, BOB], lambda users: [*users, copy.copy(users[0])], [True, False, None]),
        ([ANN, BOB], lambda users: copy.deepcopy(users)[::-1], [False, True]),
        ([ANN, BOB], lambda _: [{"name": "Bob", "city": "Bern"}], [False]),
        ([ANN, ANN | {"admin": False}], copy.deepcopy, [True, False]),
        ([ANN, ANN], lambda users: copy.deepcopy(users[1:]), [True]),
        ([ANN, EVE], lambda users: [users[0], User(name="Zoe", city="Oslo")], [True, None]),
    ],
)
def test_a_certain_edit_runs_undisturbed(stored, change, admins):
    assert [each.get("admin") for each in updated(holding(list[User]), stored, change)] == admins


def test_the_further_elements_of_a_struct_that_is_stored_as_an_array_are_unknown_fields():
    point = msgspec.defstruct("Point", [("x", int)], array_like=True)
    model = make_dataclass("Holder", [("it", point)])
    assert updated(model, [1, "red"], copy.copy) == [1, "red"]
    assert REFUSED in refusal_of(model, [1, "red"], lambda _: point(2))
    assert updated(model, [1, "red"], lambda _: point(2), "allow") == [2]


def test_an_object_of_another_class_is_no_copy():
    robot = create_model("Robot", serial=int)
    assert updated(holding(list[User | robot]), [ANN], lambda _: [robot(serial=1)]) == [{"serial": 1}]


class Task(BaseModel):
    id: int | None = None
    title: str = ""


def task(number, tag):
    return {"id": number, "title": "wash", "tag": tag}


@pytest.mark.parametrize(
    ("stored", "ids", "tags"),
    [
        ({"a": [task(1, "x"), task(2, "y")]}, {"a": [2, 3, 1]}, {"a": ["y", None, "x"]}),
        ({"a": [task(1, "x")]}, {"a": [2]}, {"a": [None]}),
        ({"a": [task(1, "x")], "b": []}, {"a": [], "b": [1]}, {"a": [], "b": ["x"]}),
        ({"a": [task(1, "x")], "b": [task(1, "y")]}, {"a": [1], "b": [1]}, {"a": ["x"], "b": ["y"]}),
        ({"a": [task(1, "x"), task(2, "y")], "b": [task(1, "z")]}, {"a": [1], "b": [1, 2]}, None),
        ({"a": [task(1, "x"), task(1, "y")]}, {"a": [1]}, None),
        ({"a": [task(1, "x")]}, {"a": [1, 1]}, None),
        ({"a": [task(1, "x")]}, {"a": [None]}, None),
        ({"a": [task(None, "x")]}, {"a": [1]}, None),
    ],
)
def test_an_id_counts_where_it_is_unique(stored, ids, tags):
    def rebuilt(_):
        return {name: [Task(id=each, title="cook") for each in numbers] for name, numbers in ids.items()}

    with pytest.raises(ModelMismatch, match=REFUSED) if tags is None else nullcontext():
        found = updated(holding(dict[str, list[Task]]), stored, rebuilt)
        assert {name: [each.get("tag") for each in tasks] for name, tasks in found.items()} == tags


class Renamed(User):
    secret: str = Field("", exclude=True)

    @model_validator(mode="before")
    @classmethod
    def read_town(cls, fields):
        return fields | {"city": fields["town"]} if "town" in fields else fields


@pytest.mark.parametrize("ann", [{"name": "Ann", "town": "Rome"}, {"name": "Ann", "city": "Rome", "secret": ""}])
def test_a_field_that_the_model_reads_causes_no_doubt(ann):
    assert updated(holding(list[Renamed]), [ann], lambda _: [Renamed(**EVE)], "refuse") == [EVE]


class Draft(BaseModel):
    text: str
    previous: "Draft | None" = None


@pytest.mark.parametrize("inner", [{}, {"tag": 1}])
def test_the_outermost_object_can_change_its_depth(inner):
    first = {"text": "first", "previous": None} | inner
    second = {"text": "second", "previous": first, "tag": 2}

    def written(change):
        stored = json.dumps(second).encode()
        given = remembered(stored, value := load_model(Draft, stored))
        return json.loads(ModelWriter(Draft, "refuse").encode_over(b"key", stored, change(value), given))

    assert written(lambda draft: draft.previous) == first
    assert written(lambda draft: Draft(text="third", previous=draft)) == {"text": "third", "previous": second, "tag": 2}


def test_copies_that_differ_only_in_a_generated_value_are_told_apart():
    ticket = create_model("Ticket", seat=str, id=(UUID, Field(default_factory=uuid4)))
    tickets = [{"seat": "any", "tag": each} for each in (1, 2)]
    found = updated(holding(list[ticket]), tickets, lambda found: copy.deepcopy(found)[::-1])
    assert [each["tag"] for each in found] == [2, 1]


def refusal_of(model, stored, change):
    with pytest.raises(ModelMismatch) as caught:
        updated(model, stored, change)
    return str(caught.value)


def test_a_refusal_names_the_key_and_all_unknown_fields_but_no_value():
    stored = [ANN | {"pin": "hidden"}, BOB | {"note": "hidden"}]
    text = refusal_of(holding(list[User]), stored, lambda _: [User(**EVE), User(name="Zoe", city="Bern")])
    assert "record 'key'" in text
    assert "('admin', 'note', 'pin')" in text
    assert not any(each in text for each in ("hidden", "Ann", "Eve", "Rome"))


def test_a_refusal_does_not_show_the_keys_of_a_dictionary():
    box = create_model("Box", name=str, sizes=dict[str, OnErrorOmit[int]])
    stored = [{"name": "a", "sizes": {"hidden": "x"}}]
    text = refusal_of(holding(list[box]), stored, lambda _: [box(name="b", sizes={})])
    assert "(elements that it can't load)" in text


def test_unchanged_digits_stay_in_a_rebuilt_element():
    line = make_dataclass("Line", [("sku", str), ("added", datetime)])
    stored = {"sku": "ink", "added": "2027-01-01T10:00:00.123456789Z"}
    found = updated(holding(list[line]), [stored], lambda lines: [line("pen", copy.deepcopy(lines[0].added))])
    assert found == [stored | {"sku": "pen"}]


Channels = list[OnErrorOmit[Literal["mail", "sms", "fax"]]]


@pytest.mark.parametrize(
    ("stored", "change", "expected"),
    [
        (["push"], sorted, ["push"]),
        (["push", "fax"], lambda _: ["sms"], ["push", "sms"]),
        (["push", "fax"], lambda _: [], []),
    ],
)
def test_a_skipped_element_stays_until_all_visible_ones_are_removed(stored, change, expected):
    assert updated(holding(Channels), stored, change) == expected


def test_a_list_keeps_its_skipped_elements_under_another_key_and_a_copy_is_refused():
    model, stored = holding(dict[str, Channels]), {"home": ["push", "fax"]}
    assert updated(model, stored, lambda it: {"work": it["home"]}) == {"work": ["push", "fax"]}
    assert REFUSED in refusal_of(model, stored, lambda it: {"work": list(it["home"])})


class Channel(Enum):
    MAIL = "mail"
    OTHER = "other"

    @classmethod
    def _missing_(cls, value):
        return cls.OTHER


@pytest.mark.parametrize("library", [holding, lambda it: make_dataclass("Holder", [("it", it)])])
@pytest.mark.parametrize(
    ("stored", "changes", "expected"),
    [
        ({"mail": 1, "push": 2, "sms": 3}, {}, {"mail": 1, "push": 2, "sms": 3}),
        ({"push": 2, "mail": 1}, {Channel.MAIL: 9}, {"push": 2, "mail": 9}),
        ({"other": 1, "push": 2}, {}, {"other": 1, "push": 2}),
        ({"push": 2, "other": 1}, {}, {"push": 2, "other": 1}),
        ({"push": 2, "sms": 3}, {Channel.OTHER: 9}, {"push": 2, "sms": 3, "other": 9}),
        ({"other": 1, "push": 2}, {Channel.OTHER: 9}, {"push": 2, "other": 9}),
        ({"mail": 1, "push": 2, "sms": 3}, {Channel.OTHER: None}, {"mail": 1}),
    ],
)
def test_items_whose_keys_load_as_a_fallback_stay_until_that_is_removed(library, stored, changes, expected):
    def change(found):
        return {name: each for name, each in (found | changes).items() if each is not None}

    assert list(updated(library(dict[Channel, int]), stored, change, "refuse").items()) == list(expected.items())


def test_a_patch_and_a_migration_keep_the_objects_under_fallback_keys():
    model = create_model("Holder", it=dict[Channel, User], count=int)
    stored = {"it": {"push": ANN, "sms": BOB}, "count": 1}
    text = json.dumps(stored).encode()
    patch = ModelPatch(writer=ModelWriter(model, "refuse"), changes={"count": 2}, amounts=None)
    assert json.loads(patch.applied_to(b"key", text)) == stored | {"count": 2}
    assert json.loads(LoadedRecord(stored=text, load=partial(load_model, model)).migrated()) == stored


def without_zeros(found):
    return (
        {name: each for name, each in found.items() if each}
        if isinstance(found, dict)
        else type(found)(filter(None, found))
    )


@pytest.mark.parametrize("validator", [AfterValidator, BeforeValidator])
@pytest.mark.parametrize(
    ("annotation", "stored", "expected"),
    [
        (list[OnErrorOmit[int]], [0, "x", 1], ["x", 1]),
        (set[int], [0, 1], [1]),
        (tuple[int, ...], [0, 1], [1]),
        (deque[int], [0, 1], [1]),
        (dict[str, OnErrorOmit[int]], {"a": 0, "b": "x", "c": 1}, {"b": "x", "c": 1}),
        (dict, {"a": 0, "c": 1}, {"c": 1}),
        (Any, {"a": 0, "c": 1}, {"c": 1}),
    ],
)
def test_what_a_validator_prunes_is_dropped(validator, annotation, stored, expected):
    assert updated(holding(Annotated[annotation, validator(without_zeros)]), stored, copy.copy) == expected


def loads_for(annotation, element, change, length):
    loads = count()
    model = holding(Annotated[list[annotation], AfterValidator(lambda found: (next(loads), found)[1])])
    return updated(model, [element(each) for each in range(length)], change), next(loads)


@pytest.mark.long
def test_a_field_that_is_renamed_in_each_element_takes_a_constant_number_of_loads():
    """The earlier name goes only where it would undo the edit."""

    def move_every_other(users):
        for each in users[::2]:
            each.city = "Oslo"
        return users

    def user(number):
        return {"name": f"user {number}", "town": "Rome", "admin": True}

    (_, few), (found, many) = (loads_for(Renamed, user, move_every_other, each) for each in (4, 100))
    assert many == few
    assert found[:2] == [{"name": "user 0", "city": "Oslo", "admin": True}, user(1) | {"city": "Rome"}]


def test_a_search_that_takes_too_many_loads_is_refused(monkeypatch):
    monkeypatch.setattr(trial_loads, "TRIALS_MAX", 1)
    monkeypatch.setattr(trial_loads, "TRIAL_BYTES_MAX", 0)

    def move(user):
        user.city = "Oslo"
        return user

    stored = {"name": "Ann", "town": "Rome", "admin": True}
    with pytest.raises(ModelMismatch, match=r"too many undeclared fields .*'admin'"):
        updated(holding(Renamed), stored, move)
    assert updated(holding(Renamed), stored, move, "allow") == {"name": "Ann", "city": "Oslo"}


TICKS = count()


@attrs.define
class Line:
    sku: str
    quantity: int = 1


@dataclass
class Account:
    name: str
    lines: list[Line]
    seen: int = 0

    def __post_init__(self):
        self.seen = next(TICKS)


def renamed(account):
    return replace(account, name="Ann", lines=[attrs.evolve(each) for each in account.lines])


async def rename(txn):
    txn.set("1", renamed((await txn.get("1")).value))


@pytest.mark.long
@virtual_time
async def test_a_value_that_each_load_generates_changes_nothing_else():
    stored = {"name": "ann", "plan": "paid", "lines": [{"sku": "pen", "quantity": 2, "discount": 10}]}
    async with client_of() as client:
        documents = client.namespace("a/").with_codec("json")
        view = client.namespace("a/").with_codec(Codec.json(Account))
        accounts = client.collection(Account, prefix="a/")
        for write in (
            lambda: view.update("1", renamed),
            lambda: view.transaction(rename),
            lambda: accounts.update("1", renamed),
            lambda: accounts.transaction(rename),
            lambda: accounts.patch("1", {"name": "Ann"}),
            lambda: accounts.migrate(lambda document: document | {"name": "Ann"}),
        ):
            await documents.set("1", stored)
            await write()
            assert (await documents.get("1")).value | {"seen": 0} == stored | {"name": "Ann", "seen": 0}


@pytest.mark.long
@virtual_time
async def test_a_view_refuses_to_drop_unknown_fields_unless_that_is_allowed():
    hiding = create_model("Hiding", secret=(str, Field("", exclude=True)))
    async with client_of() as client:
        for kind, stored, change, allowed in (
            (list[User], [ANN, BOB], eve_for_ann, [EVE, BOB]),
            (hiding, {"secret": "old", "admin": True}, lambda _: hiding(secret="new"), {"admin": True}),
        ):
            version = await client.set("k", json.dumps(stored))
            with pytest.raises(ModelMismatch, match='on_loss="allow"'):
                await client.with_codec(Codec.json(kind)).update("k", change)
            assert (await client.get("k")).version == version
            await client.with_codec(Codec.json(kind, on_loss="allow")).update("k", change)
            assert json.loads((await client.get("k")).value) == allowed


def test_a_flat_record_takes_its_unknown_fields_into_a_new_outer_object():
    first = {"text": "first", "previous": None, "tag": 1}
    given = remembered(stored := json.dumps(first).encode(), draft := load_model(Draft, stored))
    text = ModelWriter(Draft, "refuse").encode_over(b"key", stored, Draft(text="second", previous=draft), given)
    assert json.loads(text) == {"text": "second", "previous": first, "tag": 1}


class Team(BaseModel):
    users: list[User]
    lead: User | None = None


async def pop_and_put_back(txn):
    team = (await txn.get("1")).value
    ann = team.users.pop(0)
    txn.set("1", team)
    bob = team.users.pop()
    txn.set("1", team)
    ann.name, team.users, team.lead = "Anne", [bob], ann
    txn.set("1", team)


async def pop_and_replace_the_lead(txn):
    team = (await txn.get("1")).value
    eve = team.users.pop()
    txn.set("1", team)
    team.lead = eve
    txn.set("1", team)


async def pop_and_delete(txn):
    team = (await txn.get("1")).value
    ann = team.users.pop()
    txn.set("1", team)
    txn.delete("1")
    txn.set("1", team)
    txn.set("1", Team(users=[ann]))


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "stored", "expected"),
    [
        (pop_and_put_back, {"users": [ANN, BOB]}, {"users": [BOB], "lead": ANN | {"name": "Anne"}}),
        (pop_and_put_back, {"users": [ANN, EVE], "tag": 1}, {"users": [EVE], "lead": ANN | {"name": "Anne"}, "tag": 1}),
        (pop_and_replace_the_lead, {"users": [EVE], "lead": ANN}, {"users": [], "lead": EVE}),
        (pop_and_delete, {"users": [ANN]}, {"users": [{"name": "Ann", "city": "Rome"}], "lead": None}),
    ],
)
@virtual_time
async def test_an_object_that_a_transaction_removes_and_puts_back_has_its_own_fields(function, stored, expected):
    async with client_of() as client:
        documents = client.namespace("t/").with_codec("json")
        for teams in client.collection(Team, prefix="t/"), client.namespace("t/").with_codec(Codec.json(Team)):
            await documents.set("1", stored)
            await teams.transaction(function)
            assert (await documents.get("1")).value == expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"users": []}, {"users": [ANN], "lead": BOB}),
        ({"users": [], "lead": None}, {"users": [ANN], "lead": BOB}),
        ({"lead": {"admin": True, "city": "Oslo"}}, {"users": [ANN], "lead": BOB | {"admin": True}}),
        ({"users": [], "lead": {"admin": None}}, {"users": [ANN], "lead": {"name": "Bob", "city": "Bern"}}),
    ],
)
@virtual_time
async def test_an_object_that_a_patch_has_removed_returns_with_its_fields(changes, expected):
    """One that is still there has those that the patch has left it."""
    async with client_of() as client:
        documents = client.namespace("t/").with_codec("json")

        async def patch_and_set(txn):
            team = (await txn.get("1")).value
            await txn.of(documents).patch("1", changes)
            txn.set("1", team)

        for teams in client.collection(Team, prefix="t/"), client.namespace("t/").with_codec(Codec.json(Team)):
            await documents.set("1", {"users": [ANN], "lead": BOB})
            await teams.transaction(patch_and_set)
            assert (await documents.get("1")).value == expected


class Member(BaseModel):
    name: str
    deputy: User | None = None


class Board(BaseModel):
    members: list[Member]
    lead: User | None = None


@pytest.mark.long
@pytest.mark.parametrize("returns_too", [False, True])
@virtual_time
async def test_an_inner_object_that_stays_leaves_nothing_to_its_successor(returns_too):
    """Its outer object is removed by one `set`, and put back by the next."""

    async def promote_the_deputy(txn):
        board = (await txn.get("1")).value
        member = board.members.pop()
        board.lead = member.deputy
        txn.set("1", board)
        if returns_too:
            board.lead = None
        else:
            member.deputy = User(name="Zoe", city=member.deputy.city)
        board.members.append(member)
        txn.set("1", board)

    async with client_of() as client:
        documents = client.namespace("t/").with_codec("json")
        await documents.set("1", {"members": [{"name": "Max", "tag": 1, "deputy": ANN}]})
        await client.collection(Board, prefix="t/").transaction(promote_the_deputy)
        deputy, lead = (ANN, None) if returns_too else ({"name": "Zoe", "city": ANN["city"]}, ANN)
        expected = {"members": [{"name": "Max", "tag": 1, "deputy": deputy}], "lead": lead}
        assert (await documents.get("1")).value == expected


def in_steps(*steps):
    """A transaction that writes the team after each step. A dictionary is a patch."""

    async def run(txn):
        team = (await txn.get("1")).value
        for step in steps:
            if isinstance(step, dict):
                await txn.patch("1", step)
                team = (await txn.get("1")).value
            else:
                step(team.users)
                txn.set("1", team)

    return run


def remove_ann(users):
    del users[0]


def add_eve(users):
    users.append(User(**EVE))


@pytest.mark.long
@virtual_time
async def test_every_edit_of_a_record_keeps_its_unknown_fields_or_is_refused():
    stored, eve = {"users": [ANN, BOB], "lead": None, "plan": "pro"}, User(**EVE)
    async with client_of() as client:
        documents = client.namespace("t/").with_codec("json")
        teams, view = client.collection(Team, prefix="t/"), client.namespace("t/").with_codec(Codec.json(Team))

        async def by_version(records, users):
            await records.set("1", Team(users=users), if_version=(await records.get("1")).version)

        async def by_batch(records, users):
            await records.batch([Set("1", Team(users=users), if_version=(await records.get("1")).version)])

        for write in (
            *(partial(way, records) for way in (by_version, by_batch) for records in (teams, view)),
            lambda users: teams.patch("1", {"users": users}),
            lambda users: teams.patch_matches({"lead": None}, {"users": users}, allow_scan=True),
            lambda users: teams.transaction(in_steps({"users": users})),
            lambda users: teams.migrate(lambda _: Team(users=users)),
        ):
            await documents.set("1", stored)
            await write((await teams.get("1")).value.users[1:])
            assert (await documents.get("1")).value == stored | {"users": [BOB]}
            with pytest.raises((ModelMismatch, MigrationFailed, PartlyPatched)):
                await write([eve])
            assert (await documents.get("1")).value == stored | {"users": [BOB]}
        with pytest.raises(ModelMismatch, match=REFUSED):
            await teams.patch("1", {"lead": User(**BOB)}, remove={"users": [User(**BOB)]})


@pytest.mark.long
@virtual_time
async def test_no_patch_of_a_view_erases_unknown_fields_or_passes_them_on():
    async with client_of() as client:
        view = client.namespace("t/").with_codec(Codec.json(Team))
        documents = view.with_codec("json")
        stored, eve = {"users": [ANN], "lead": ANN}, User(**EVE)
        await documents.set("1", stored)
        for patch in (
            partial(view.patch, "1"),
            view.query({}, allow_scan=True).patch_first,
            lambda merge: view.transaction(lambda txn: txn.patch("1", merge)),
        ):
            for merge in ({"users": [eve]}, {"lead": eve}):
                with pytest.raises(ModelMismatch, match="on_loss"):
                    await patch(merge)
            await patch({"lead": {"name": ANN["name"]}})
            assert (await documents.get("1")).value == stored
        assert "on_loss" in str(*await view.batch([Patch("1", {"users": [eve]})], raise_on_error=False))
        await view.with_codec(Codec.json(Team, on_loss="allow")).patch("1", {"users": [eve], "lead": eve})
        assert (await documents.get("1")).value == {"users": [eve.model_dump()], "lead": eve.model_dump()}


@pytest.mark.long
@virtual_time
async def test_a_set_for_another_version_fails_its_condition_and_a_repeated_one_applies_once():
    async with client_of() as client:
        teams = client.collection(Team, prefix="t/")
        first = await client.set("t/1", json.dumps({"users": [ANN], "plan": "pro"}))
        write = partial(teams.set, "1", Team(users=[User(**ANN), User(**EVE)]), if_version=first, request_id=b"r" * 16)
        assert await write() == await write()
        with pytest.raises(ConditionNotMet):
            await teams.set("1", Team(users=[User(**BOB)]), if_version=first)


@pytest.mark.long
@virtual_time
async def test_the_writes_of_a_transaction_count_together():
    """An object that has been put back is not missing, and two transactions can replace an object."""
    taken = []

    def take_ann(users):
        taken.append(users.pop(0))

    async with client_of() as client:
        documents, teams = client.namespace("t/").with_codec("json"), client.collection(Team, prefix="t/")
        await documents.set("1", {"users": [ANN]})
        for steps in (
            (remove_ann, add_eve),
            (add_eve, remove_ann),
            ({"users": []}, add_eve),
            (remove_ann, {"lead": EVE}),
        ):
            with pytest.raises(ModelMismatch, match=REFUSED):
                await teams.transaction(in_steps(*steps))
        await teams.transaction(in_steps(take_ann, lambda users: users.append(taken.pop()), add_eve))
        assert (await documents.get("1")).value["users"] == [ANN, EVE]
        await teams.transaction(in_steps(remove_ann))
        await teams.transaction(in_steps(add_eve))
        assert (await documents.get("1")).value["users"] == [EVE, EVE]


@pytest.mark.long
@virtual_time
async def test_a_migration_to_an_object_keeps_no_field_that_it_replaces():
    """A second run would overwrite later edits with its value. A field that the function ignores stays."""
    async with client_of() as client:
        users = client.collection(User, prefix="u/")
        await client.set("u/1", '{"name":"Ann","city":"","town":"Rome","plan":"pro"}')
        with pytest.raises(MigrationFailed, match=r"field 'town'.*pop"):
            await users.migrate(lambda old: User(name=old["name"], city=old.get("town")))
        await users.migrate(lambda old: User(name=old["name"], city=old.pop("town")))
        assert json.loads((await client.get("u/1")).value) == {"name": "Ann", "city": "Rome", "plan": "pro"}


@pytest.mark.long
@virtual_time
async def test_a_migration_to_an_object_drops_only_what_its_function_removes():
    """The model can't load this record, so nothing tells its former names from unknown fields."""
    async with client_of() as client:
        users = client.collection(User, prefix="u/")
        await client.set("u/1", '{"name": "Ann", "town": "Rome"}')
        with pytest.raises(MigrationFailed, match=r"field 'town'.*remove them"):
            await users.migrate(lambda old: User(name=old["name"], city=old["town"]))
        await users.migrate(lambda old: User(name=old["name"], city=old.pop("town")))
        assert (await client.get("u/1")).value == b'{"name":"Ann","city":"Rome"}'
