"""Generates edits whose truth is known, and counts where the unknown fields end up.

Each stored item has a unique `tag` that its model lacks. An edit is first made on plain `Item`s, which remember their
tag, and then repeated on the model's objects in one of the `WAYS`. To print the counts for a seed, run
`python -m model.known_edits SEED CASES`.
"""

import copy
import dataclasses
import json
import random
import sys
from collections import Counter
from functools import cache
from itertools import count
from typing import Annotated, Literal

import attrs
import msgspec
import pydantic

from ringhold import ModelMismatch
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.schema.models import unchecked_json
from ringhold.api.client._collections.unknown_fields import remembered
from ringhold.api.client._collections.writes.patches import ModelPatch
from ringhold.api.client._collections.writes.writer import ModelWriter

SHAPES = {
    "id": {"id": int, "state": str, "count": int},
    "key": {"sku": str, "count": int, "price": float},
    "late key": {"state": str, "sku": str, "count": int, "price": float},
    "false key": {"role": str, "sku": str, "count": int, "price": float},
    "inner": {"sku": str, "count": int, "parts": list[dict[str, str]]},
    "numbers": {"count": int, "price": float, "weight": float},
}
"""A `role` tells the stored items apart, but passes to a successor, and so do the objects in `parts`."""
FEATURES = {
    "pydantic": ["stamp", "alias", "union", "default", "earlier name", "sorting"],
    "msgspec": ["stamp", "alias", "union", "default"],
    "dataclass": ["stamp", "default"],
    "attrs": ["stamp", "default"],
}
WAYS = ["in place", "copy", "deepcopy", "JSON", "earlier get", "patch"]
EDITS = ["change", "change all", "rename", "shuffle", "remove", "insert", "replace", "succeed", "move"]
PATCH_EDITS = ["change", "remove", "insert"]
OUTCOMES = ["right", "refused", "lost", "wrong"]
TICKS = count()


def stamp(value):
    value.seen = f"tick {next(TICKS)}"
    return value


def read_earlier_name(fields):
    """The first records had `amount` for `count`."""
    if not isinstance(fields, dict) or "amount" not in fields:
        return fields
    return {name: each for name, each in fields.items() if name != "Count"} | {"count": fields["amount"]}


def item_class(library, name, fields, features):
    defaults = {"seen": ""} if "stamp" in features else {}
    defaults |= {"note": "none"} if "default" in features else {}
    hook = {"__attrs_post_init__" if library == "attrs" else "__post_init__": stamp} if "stamp" in features else {}
    declared = [*fields.items(), *((each, str, default) for each, default in defaults.items())]
    if library == "dataclass":
        return dataclasses.make_dataclass(name, declared, namespace=hook)
    if library == "attrs":
        annotations = fields | dict.fromkeys(defaults, str)
        return attrs.define(type(name, (), {"__annotations__": annotations, **defaults, **hook}))
    if library == "msgspec":
        rename = {"count": "Count"} if "alias" in features else None
        return msgspec.defstruct(name, declared, namespace=hook, rename=rename, tag_field="type", tag=name)
    validators = {"stamp": pydantic.model_validator(mode="after")(stamp)} if hook else {}
    if "earlier name" in features:
        validators["read"] = pydantic.model_validator(mode="before")(staticmethod(read_earlier_name))
    aliased = {"count": (int, pydantic.Field(alias="Count"))} if "alias" in features else {}
    optional = {each: (str, default) for each, default in defaults.items()} | {"type": (Literal[name], name)}
    config = {"validate_by_name": True}
    return pydantic.create_model(name, __config__=config, __validators__=validators, **fields | aliased | optional)


@cache
def models(library, shape, features):
    """Returns the class of the record, and those of its items by name. The members of a union have the same fields."""
    names = ["Goods", "Gift"] if "union" in features else ["Goods"]
    kinds = {name: item_class(library, name, SHAPES[shape], features) for name in names}
    item = kinds["Goods"] | kinds.get("Gift", kinds["Goods"])
    by_count = pydantic.AfterValidator(lambda items: sorted(items, key=lambda each: each.count))
    items = Annotated[list[item], by_count] if "sorting" in features else list[item]
    fields = {"items": items, "saved": list[item], "by_name": dict[str, item], "main": item}
    if library == "pydantic":
        return pydantic.create_model("Cart", **fields), kinds
    return (msgspec.defstruct if library == "msgspec" else dataclasses.make_dataclass)("Cart", fields.items()), kinds


@dataclasses.dataclass
class Item:
    kind: str
    values: dict
    tag: int | None = None
    predecessor: int | None = None
    """The tag of the removed item from which a new one has taken its first string, or an inner object."""


def mapped(cart, function):
    """Applies a function to each item of a cart, which is given as a dictionary."""
    lists = {name: [function(each) for each in cart[name]] for name in ("items", "saved")}
    by_name = {name: function(each) for name, each in cart["by_name"].items()}
    return lists | {"by_name": by_name, "main": function(cart["main"])}


def items_of(cart):
    return [*cart["items"], *cart["saved"], *cart["by_name"].values(), cart["main"]]


def fields_of(cart):
    return {name: getattr(cart, name) for name in ("items", "saved", "by_name", "main")}


class Case:
    """A model, a stored cart `before`, and the cart `after` one or two edits."""

    def __init__(self, seed):
        self.random = rng = random.Random(seed)
        self.library, self.shape, self.way = rng.choice([*FEATURES]), rng.choice([*SHAPES]), rng.choice(WAYS)
        self.features = tuple(each for each in FEATURES[self.library] if rng.random() < 0.35)
        self.model, self.kinds = models(self.library, self.shape, self.features)
        self.serials = count(1000)
        items, saved = ([self.new_item() for _ in range(rng.randint(*size))] for size in ((2, 5), (0, 2)))
        by_name = {"a": self.new_item(), "b": self.new_item()}
        self.before = {"items": self.as_loaded(items), "saved": saved, "by_name": by_name, "main": self.new_item()}
        for tag, each in enumerate(items_of(self.before)):
            each.tag = tag
        self.after = copy.deepcopy(self.before)
        self.patch = {"changes": {}, "edits": {}}
        self.edits = rng.sample(PATCH_EDITS if self.way == "patch" else EDITS, rng.randint(1, 2))
        for each in self.edits:
            (self.add_to_patch if self.way == "patch" else self.edit)(each)

    def __repr__(self):
        return f"{self.library} {self.shape} {self.features}, {self.way} {self.edits}: {self.before} -> {self.after}"

    def as_loaded(self, items):
        return sorted(items, key=lambda each: each.values["count"]) if "sorting" in self.features else items

    def drawn(self, name, other_than=None):
        if name in ("id", "sku"):
            return next(self.serials) if name == "id" else f"sku-{next(self.serials)}"
        if name in ("role", "parts"):
            return f"role {next(self.serials)}" if name == "role" else [{"name": f"part {next(self.serials)}"}]
        choices = {"state": ["open", "paid", "sent"], "count": range(1, 6)}.get(name, [0.5 + it for it in range(20)])
        return self.random.choice([each for each in choices if each != other_than])

    def new_item(self):
        return Item(self.random.choice([*self.kinds]), {name: self.drawn(name) for name in SHAPES[self.shape]})

    def successor_of(self, item):
        new = self.new_item()
        new.kind, new.predecessor = item.kind, item.tag
        new.values |= {name: item.values[name] for name in item.values.keys() & {"state", "role"}}
        if "parts" in new.values:
            new.values["parts"].insert(0, item.values["parts"][0])
        return new

    def edit(self, edit):
        rng, cart = self.random, self.after
        container = rng.choice([cart["items"], cart["items"], cart["by_name"]])
        places = list(container) if isinstance(container, dict) else list(range(len(container)))
        place, item = rng.choice(places), rng.choice(items_of(cart))
        plain = [name for name in item.values if name not in ("id", "sku")]
        if edit in ("change", "change all", "rename"):
            names = {"change": [rng.choice(plain)], "change all": plain, "rename": item.values.keys() & {"sku"}}[edit]
            item.values |= {name: self.drawn(name, item.values[name]) for name in names}
        elif edit == "shuffle":
            rng.shuffle(cart["items"])
        elif edit == "remove":
            del container[place]
        elif edit == "insert":
            cart["items"].insert(rng.randint(0, len(cart["items"])), self.new_item())
        elif edit == "replace":
            container[place] = self.new_item()
        elif edit == "succeed":
            removed = cart["items"].pop(rng.randrange(len(cart["items"])))
            cart["items"].append(self.successor_of(removed))
        elif rng.random() < 0.5:
            cart["saved"].append(container.pop(place))
        else:
            cart["main"], container[place] = container[place], cart["main"]

    def add_to_patch(self, edit):
        if edit == "change" and self.library != "attrs":  # a path does not lead into an attrs class
            self.patch["changes"]["by_name.a.count"] = self.after["by_name"]["a"].values["count"] = 9
        elif edit == "remove" and self.library != "attrs":
            removed = self.random.choice(self.before["items"])
            self.after["items"] = [
                each for each in self.after["items"] if each.values["count"] != removed.values["count"]
            ]
            self.patch["edits"]["remove_where"] = {"items": {"count": removed.values["count"]}}
        else:
            self.after["saved"].append(item := self.new_item())
            self.patch["edits"].setdefault("append", {"saved": []})["saved"].append(self.built(item))

    def built(self, item):
        return self.kinds[item.kind](**copy.deepcopy(item.values))

    def stored(self, *, has_tags=True):
        """The record, which lacks the defaults, and has the earlier name of a field."""

        def document(item):
            fields = json.loads(unchecked_json(self.built(item)))
            fields.pop("note", None)
            if "earlier name" in self.features:
                fields["amount"] = fields.pop("Count" if "alias" in self.features else "count")
            return fields | ({"tag": item.tag} if has_tags else {})

        return json.dumps(mapped(self.before, document)).encode()

    def edited(self, given, stored):
        """Repeats the edits on the object that the application was given."""
        source = load_model(self.model, stored) if self.way == "earlier get" else given
        originals = items_of(fields_of(copy.deepcopy(source) if self.way == "deepcopy" else source))

        def repeated(item):
            if item.tag is None:
                value = self.built(item)
                if self.shape == "inner" and item.predecessor is not None:  # it shares the very object, if unchanged
                    inner = originals[item.predecessor].parts[0]
                    value.parts = [inner if each == inner else each for each in value.parts]
                return value
            value, before = originals[item.tag], items_of(self.before)[item.tag].values
            changes = {name: each for name, each in item.values.items() if each != before[name]}
            value = copy.copy(value) if changes and self.way == "copy" else value
            for name, each in changes.items():
                setattr(value, name, each)
            return value

        cart = self.model(**mapped(self.after, repeated))
        return load_model(self.model, unchecked_json(cart)) if self.way == "JSON" else cart

    def written(self, stored, on_loss="refuse"):
        """Returns the new record, or None if the write is refused."""
        writer = ModelWriter(self.model, on_loss)
        try:
            if self.way == "patch":
                return ModelPatch(writer=writer, amounts=None, **self.patch).applied_to(b"key", stored)
            value = load_model(self.model, stored)
            given = remembered(stored, value)
            return writer.encode_over(b"key", stored, self.edited(value, stored), given)
        except ModelMismatch as error:
            if "edited copy" not in str(error):
                raise
            return None

    @property
    def must_succeed(self):
        """Whether the guide promises that the edit is not refused."""
        items = items_of(self.after)
        has_arrival = any(each.tag is None for each in items)
        has_departure = sum(each.tag is not None for each in items) < len(items_of(self.before))
        return self.shape == "id" or (self.way in ("in place", "patch") and not (has_arrival and has_departure))

    @property
    def has_twins(self):
        """Whether an item equals another stored one in all known fields, so that the rule may take it for that one."""
        stored = items_of(self.before)
        return any(new.values == old.values and new.tag != old.tag for new in items_of(self.after) for old in stored)

    def results(self, text):
        """Pairs each item with the tag that the new record has for it."""
        items = items_of(self.after | {"items": self.as_loaded(self.after["items"])})
        found = json.loads(text)
        if "sorting" in self.features:
            found["items"].sort(key=lambda each: each.get("Count", each.get("count")))
        return list(zip(items, [each.get("tag") for each in items_of(found)], strict=True))

    def outcome(self, text):
        """The worst of the `OUTCOMES` among the items."""
        if text is None:
            return "refused"
        mistakes = {"lost" if tag is None else "wrong" for item, tag in self.results(text) if tag != item.tag}
        return max(mistakes, key=OUTCOMES.index, default="right")


if __name__ == "__main__":
    cases = [Case(f"{sys.argv[1]}/{number}") for number in range(int(sys.argv[2]))]
    outcomes = Counter(each.outcome(each.written(each.stored())) for each in cases)
    print("\n".join(f"{outcomes[each]:6} {each}" for each in OUTCOMES))
