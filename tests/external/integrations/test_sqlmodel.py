"""A collection of SQLModel objects enforces each constraint, or refuses to write."""

import pytest
from model.cluster import client_of
from sqlmodel import CheckConstraint, Field, SQLModel, UniqueConstraint
from support.virtual_time import virtual_time

from ringhold import Client, DuplicateValue, Index, ModelMismatch


class Hero(SQLModel):
    __table_args__ = (UniqueConstraint("age", "team"), CheckConstraint("age > 0"))

    email: str = Field(unique=True)
    age: int = Field(index=True)
    team: int = Field(foreign_key="team.id")


class HeroTable(Hero, table=True):
    id: int = Field(primary_key=True)


class User(SQLModel):
    __indexes__ = (Index("by_email", "email", unique=True),)

    email: str = Field(unique=True, index=True, max_length=5)


@pytest.mark.parametrize(("model", "further"), [(Hero, []), (HeroTable, ["primary key on 'id'", "table=True"])])
def test_the_refusal_lists_every_ignored_constraint(model, further):
    with Client("127.0.0.1:1") as unconnected, pytest.warns(UserWarning, match="slow.* index on 'age'"):  # noqa: SIM117
        with pytest.raises(ModelMismatch, match="would not enforce") as caught:
            unconnected.collection(model, prefix="hero/").ensure_indexes()
    unique = ["unique constraint on 'email'", "unique constraint on 'age', 'team'"]
    for each in (*unique, "foreign key on 'team'", "check constraint", *further):
        assert each in str(caught.value)


@virtual_time
async def test_a_model_with_the_suggested_index_works_without_a_warning():
    async with client_of() as client:
        users = client.collection(User, prefix="user/")
        await users.ensure_indexes()
        await users.patch("1", {"email": "ann"}, upsert=True)
        with pytest.raises(DuplicateValue):
            await users.set("2", User(email="ann"))
        with pytest.raises(ModelMismatch, match="at most 5"):
            await users.patch("1", {"email": "too long"})
