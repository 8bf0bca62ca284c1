"""Draws classes of all four kinds of model, with the features that decide how an object is written and read."""

import dataclasses
import math
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pydantic
from hypothesis import strategies as st
from pydantic.alias_generators import to_camel

PYDANTIC, PYDANTIC_DATACLASS, DATACLASS, STRUCT = LIBRARIES = ("pydantic", "pydantic dataclass", "dataclass", "struct")
VALIDATED = (PYDANTIC, PYDANTIC_DATACLASS)


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


class Shouting(str):
    __slots__ = ()

    def __str__(self) -> str:
        return "not the text"


@dataclass
class Point:
    x: int
    y: int = 0


@dataclass
class HighPoint(Point):
    z: int = 1


class Pet(pydantic.BaseModel):
    name: str


class Dog(Pet):
    breed: str = "pug"


class Twin(pydantic.BaseModel):
    name: str


class Card(pydantic.BaseModel):
    kind: Literal["card"] = "card"
    number: int


class Cash(pydantic.BaseModel):
    kind: Literal["cash"] = "cash"


class Left(msgspec.Struct, tag=True):
    a: int


class Right(msgspec.Struct, tag=True, rename="upper"):
    b: str


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


@dataclass(frozen=True)
class Kind:
    """A type with values to give. One that `is_sound` always comes back as it is, so it must never be refused."""

    name: str
    annotation: Any
    values: st.SearchStrategy[Any]
    libraries: tuple[str, ...] = LIBRARIES
    is_sound: bool = True
    amounts: st.SearchStrategy[Any] | None = None

    def __repr__(self) -> str:
        return self.name


INTEGERS = st.integers(-5, 5) | st.integers(-(2**70), 2**70)
TEXTS = st.sampled_from(["", "Ann", " bob ", "é😀", '"\\', "2026-01-31", "5"])
FLOATS = st.floats(allow_nan=False, allow_infinity=False) | st.sampled_from([0.1, 0.2, 1.7e308])
DECIMALS = st.sampled_from(["0", "9.90", "-0.001", "1E+3", "123456789012345678901234567890.123456789"]).map(Decimal)
REPEATED_HOUR = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Oslo"))
MOMENTS = st.sampled_from([datetime(2026, 1, 31, 12, 0, 0, 123, tzinfo=UTC), REPEATED_HOUR + timedelta(days=1)])
POINTS = st.builds(Point, INTEGERS, INTEGERS)
PETS = st.builds(Pet, name=TEXTS)
ONLY_PYDANTIC = (PYDANTIC,)
Email = pydantic.RootModel[str]
Revealed = Annotated[pydantic.SecretStr, pydantic.PlainSerializer(lambda it: it.get_secret_value(), when_used="json")]
Joined = Annotated[
    list[str],
    pydantic.BeforeValidator(lambda it: it.split(",") if isinstance(it, str) else it),
    pydantic.WrapSerializer(lambda it, write: ",".join(write(it))),
]

NUMBERS = (
    Kind("int", int, INTEGERS, amounts=INTEGERS),
    Kind("float", float, FLOATS, amounts=FLOATS | INTEGERS | DECIMALS),
    Kind("decimal", Decimal, DECIMALS, amounts=DECIMALS | INTEGERS | st.just(0.1)),
    Kind("optional", int | None, st.none() | INTEGERS, amounts=INTEGERS),
    Kind("at least 0", Annotated[int, pydantic.Field(ge=0)], st.integers(0, 3), VALIDATED, amounts=INTEGERS),
    Kind("at least 0", Annotated[int, msgspec.Meta(ge=0)], st.integers(0, 3), (DATACLASS, STRUCT), amounts=INTEGERS),
)
KINDS = (
    *NUMBERS,
    Kind("text", str, TEXTS),
    Kind("subclass of str", str, TEXTS.map(Shouting)),
    Kind("bool", bool, st.booleans()),
    Kind("datetime", datetime, MOMENTS),
    Kind("uuid", UUID, st.uuids()),
    Kind("enum", Colour, st.sampled_from(Colour)),
    Kind("set", set[int], st.sets(INTEGERS, max_size=3)),
    Kind("tuple", tuple[int, ...], st.lists(INTEGERS, max_size=2).map(tuple)),
    Kind("dict", dict[str, int], st.dictionaries(TEXTS, INTEGERS, max_size=2)),
    Kind("dict by int", dict[int, str], st.dictionaries(st.integers(0, 9), TEXTS, max_size=2)),
    Kind("dataclass", Point, POINTS),
    Kind("optional dataclass", Point | None, st.none() | POINTS),
    Kind("dataclasses", list[Point], st.lists(POINTS, max_size=3)),
    Kind("model", Pet, PETS),
    Kind("root model", Email, TEXTS.map(Email)),
    Kind("tagged structs", Left | Right, st.builds(Left, INTEGERS) | st.builds(Right, TEXTS), (DATACLASS, STRUCT)),
    Kind("tagged models", Card | Cash, st.builds(Card, number=INTEGERS) | st.builds(Cash), ONLY_PYDANTIC),
    Kind("revealed secret", Revealed, TEXTS.map(pydantic.SecretStr), ONLY_PYDANTIC),
    Kind("base64", pydantic.Base64Str, st.sampled_from(["YWJj", "WVdKag=="]), ONLY_PYDANTIC),
    Kind("json", pydantic.Json[list[int]], st.sampled_from(["[]", "[1, 2]"]), ONLY_PYDANTIC),
    Kind("joined", Joined, st.lists(st.sampled_from("ab"), min_size=1, max_size=3), ONLY_PYDANTIC),
    Kind("lowered", Annotated[str, pydantic.AfterValidator(str.lower)], TEXTS, VALIDATED),
    Kind("wrapped", Annotated[int, pydantic.WrapValidator(lambda it, check: abs(check(it)))], INTEGERS, VALIDATED),
    Kind("plainly validated", Annotated[str, pydantic.PlainValidator(str.strip)], TEXTS, VALIDATED),
    # Some or all values of these do not survive JSON.
    Kind("bytes", bytes, st.sampled_from([b"abc", b"\xff"]), is_sound=False),
    Kind("infinity", float | None, st.sampled_from([math.inf, -math.inf, 1.5]), is_sound=False),
    Kind("untyped", Any, MOMENTS | TEXTS | st.sampled_from([(1,), [1], math.inf, {1: 2}]), is_sound=False),
    Kind("subclass", Point, st.builds(HighPoint, INTEGERS) | POINTS, is_sound=False),
    Kind("subclass of model", Pet, st.builds(Dog, name=TEXTS) | PETS, is_sound=False),
    Kind("nested secret", Login, st.builds(Login, password=TEXTS), is_sound=False),
    Kind("secret", pydantic.SecretStr, TEXTS.map(pydantic.SecretStr), VALIDATED, is_sound=False),
    Kind("twins", Pet | Twin, PETS | st.builds(Twin, name=TEXTS), ONLY_PYDANTIC, is_sound=False),
    Kind("text or time", str | datetime, MOMENTS | TEXTS, ONLY_PYDANTIC, is_sound=False),
    Kind("hashed", Annotated[str, pydantic.AfterValidator(lambda text: f"#{text}")], TEXTS, VALIDATED, is_sound=False),
    Kind("rounded", Annotated[float, pydantic.PlainSerializer(round)], FLOATS, VALIDATED, is_sound=False),
)
PLAIN_KINDS = tuple(
    each for each in KINDS if each.name in ("int", "float", "text", "optional", "dataclass", "infinity")
)

OPTIONS = {
    PYDANTIC: ("alias", "earlier name", "frozen", "excluded", "written only", "validator", "serializer"),
    PYDANTIC_DATACLASS: ("alias", "frozen", "validator"),
    DATACLASS: (),
    STRUCT: ("alias",),
}
"""Of a field."""
LOSSY_OPTIONS = ("excluded", "written only")
SETTINGS = {
    PYDANTIC: ("frozen", "derived", "camel", "extra", "assignment", "before", "wrap", "computed", "serializer", "id"),
    PYDANTIC_DATACLASS: ("frozen", "derived", "id"),
    DATACLASS: ("frozen", "derived", "slots", "id"),
    STRUCT: ("frozen", "derived", "camel", "omit defaults", "id"),
}
"""Of a model. It has a field `digest` that is "derived" from the others, or an "id" that a factory makes."""


@dataclass(frozen=True)
class FieldPlan:
    """`default` has the default if there is one, which a factory gives if it is not hashable."""

    name: str
    kind: Kind
    option: str | None
    default: tuple[Any, ...]


@dataclass(frozen=True)
class ModelPlan:
    library: str
    fields: tuple[FieldPlan, ...]
    settings: frozenset[str]

    @property
    def is_sound(self) -> bool:
        return all(each.kind.is_sound and each.option not in LOSSY_OPTIONS for each in self.fields)

    def arguments(self) -> st.SearchStrategy[dict[str, Any]]:
        """For the constructor, which takes the names of Python."""
        return st.fixed_dictionaries({each.name: each.kind.values for each in self.fields})

    def build(self) -> type:
        builders: dict[str, Callable[[ModelPlan], type]] = {
            PYDANTIC: pydantic_model,
            PYDANTIC_DATACLASS: pydantic_dataclass,
            DATACLASS: plain_dataclass,
            STRUCT: struct,
        }
        return builders[self.library](self)


@st.composite
def model_plans(draw: st.DrawFn, library: str, kinds: tuple[Kind, ...] = KINDS) -> ModelPlan:
    fields = []
    for name in ("first_field", "second", "third")[: draw(st.integers(1, 3))]:
        kind = draw(st.sampled_from([each for each in kinds if library in each.libraries]))
        option = draw(st.none() | st.sampled_from([None, *OPTIONS[library]]))
        default = draw(st.just(()) | st.tuples(kind.values | st.just(0) if kind.name == "int" else kind.values))
        fields.append(FieldPlan(name, kind, option, default))
    return ModelPlan(library, tuple(fields), draw(st.frozensets(st.sampled_from(SETTINGS[library]), max_size=2)))


def digest_of(plan: ModelPlan, value: Any) -> str:
    """It depends on the numbers and texts of an object."""
    found = [getattr(value, each.name) for each in plan.fields]
    return "|".join(
        str.__str__(each) if isinstance(each, str) else f"{each:d}" for each in found if isinstance(each, int | str)
    )


def deriving(plan: ModelPlan) -> Callable[[Any], Any]:
    def derive(self: Any) -> Any:
        assign = msgspec.structs.force_setattr if plan.library == STRUCT else object.__setattr__
        assign(self, "digest", digest_of(plan, self))
        return self

    return derive


def default_of(field: FieldPlan) -> dict[str, Any]:
    if not field.default:
        return {}
    (default,) = field.default
    return {"default": default} if isinstance(default, int | str | None) else {"default_factory": lambda: default}


def further_fields(plan: ModelPlan, make: Callable[..., Any]) -> list[tuple[str, Any, Any]]:
    fields = {"derived": ("digest", str, make(default="")), "id": ("id", UUID, make(default_factory=uuid4))}
    return [each for setting, each in fields.items() if setting in plan.settings]


def pydantic_field(field: FieldPlan) -> Any:
    options: dict[str | None, dict[str, Any]] = {
        "alias": {"alias": field.name.upper()},
        "earlier name": {"validation_alias": pydantic.AliasChoices(f"old_{field.name}", field.name)},
        "frozen": {"frozen": True},
        "excluded": {"exclude": True},
        "written only": {"serialization_alias": f"out_{field.name}"},
    }
    chosen = options.get(field.option, {})
    if field.option == "earlier name":
        chosen |= {"serialization_alias": field.name}
    return pydantic.Field(**default_of(field), **chosen)


def pydantic_hooks(plan: ModelPlan) -> dict[str, Any]:
    hooks: dict[str, Any] = {}
    for each in plan.fields:
        if each.option == "validator":
            hooks[f"check_{each.name}"] = pydantic.field_validator(each.name)(classmethod(lambda _, it: it))
        if each.option == "serializer" and not isinstance(each.kind.annotation, type(Joined)):
            hooks[f"write_{each.name}"] = pydantic.field_serializer(each.name, mode="wrap")(
                lambda self, it, write: write(it)
            )
    by_setting = {
        "derived": pydantic.model_validator(mode="after")(deriving(plan)),
        "before": pydantic.model_validator(mode="before")(classmethod(lambda _, given: given)),
        "wrap": pydantic.model_validator(mode="wrap")(classmethod(lambda _, given, check: check(given))),
        "computed": pydantic.computed_field(property(lambda _: 1), return_type=int),
        "serializer": pydantic.model_serializer(mode="wrap")(lambda self, write: write(self)),
    }
    return hooks | {f"hook_{name}": each for name, each in by_setting.items() if name in plan.settings}


def pydantic_model(plan: ModelPlan) -> type:
    fields = [(each.name, each.kind.annotation, pydantic_field(each)) for each in plan.fields]
    fields += further_fields(plan, pydantic.Field)
    config = pydantic.ConfigDict(
        validate_by_name=True,
        frozen="frozen" in plan.settings,
        alias_generator=to_camel if "camel" in plan.settings else None,
        extra="allow" if "extra" in plan.settings else "ignore",
        validate_assignment="assignment" in plan.settings,
    )
    return type("Drawn", (pydantic.BaseModel,), namespace_of(fields) | pydantic_hooks(plan) | {"model_config": config})


def namespace_of(fields: list[tuple[str, Any, Any]]) -> dict[str, Any]:
    annotations = {name: annotation for name, annotation, _ in fields}
    return {"__module__": __name__, "__annotations__": annotations} | {name: field for name, _, field in fields}


def pydantic_dataclass(plan: ModelPlan) -> type:
    fields = [(each.name, each.kind.annotation, pydantic_field(each)) for each in plan.fields]
    bare = type("Drawn", (), namespace_of(fields + further_fields(plan, pydantic.Field)) | pydantic_hooks(plan))
    config = pydantic.ConfigDict(validate_by_name=True)
    return pydantic.dataclasses.dataclass(bare, config=config, kw_only=True, frozen="frozen" in plan.settings)


def post_init(plan: ModelPlan) -> dict[str, Any]:
    return {"__post_init__": deriving(plan)} if "derived" in plan.settings else {}


def plain_dataclass(plan: ModelPlan) -> type:
    fields = [(each.name, each.kind.annotation, dataclasses.field(**default_of(each))) for each in plan.fields]
    return dataclasses.make_dataclass(
        "Drawn",
        fields + further_fields(plan, dataclasses.field),
        namespace=post_init(plan),
        kw_only=True,
        frozen="frozen" in plan.settings,
        slots="slots" in plan.settings,
    )


def struct(plan: ModelPlan) -> type:
    fields = [
        (each.name, each.kind.annotation, msgspec.field(**default_of(each), name=each.option and each.name.upper()))
        for each in plan.fields
    ]
    return msgspec.defstruct(
        "Drawn",
        fields + further_fields(plan, msgspec.field),
        namespace=post_init(plan),
        kw_only=True,
        frozen="frozen" in plan.settings,
        rename="camel" if "camel" in plan.settings else None,
        omit_defaults="omit defaults" in plan.settings,
    )
