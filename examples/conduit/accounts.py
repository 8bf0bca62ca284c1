"""The routes for users, their sessions and profiles, and whom they follow."""

import asyncio
import hashlib
import secrets
from datetime import timedelta
from typing import Annotated, Any
from uuid import UUID

from fastapi import APIRouter, Body, Depends, Header, HTTPException
from pydantic import BaseModel, Field
from store import Db, Follow, Session, Store, User

from ringhold import AsyncTransactionScope

FOLLOWS_MAX = 2_000  # a feed names them all in one `$in`

Json = dict[str, Any]
Username = Annotated[str, Field(pattern=r"^[\w.-]{1,60}$")]
Email = Annotated[str, Field(pattern=r"^[!-?A-~]+@[!-?A-~]+$", max_length=254)]
Password = Annotated[str, Field(min_length=8, max_length=200)]
Text = Annotated[str, Field(max_length=2_000)]

router = APIRouter()


class Login(BaseModel):
    email: Email
    password: Password


class NewUser(Login):
    username: Username


class UserChanges(BaseModel):
    username: Username | None = None
    email: Email | None = None
    password: Password | None = None
    bio: Text | None = None
    image: Text | None = None


async def hashed(password: str, salt: str) -> str:
    digest = await asyncio.to_thread(hashlib.scrypt, password.encode(), salt=salt.encode(), n=2**14, r=8, p=5)
    return f"{salt}:{digest.hex()}"


def session_key(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()


async def token_of(authorization: Annotated[str, Header()] = "") -> str:
    return authorization.removeprefix("Token ")


Token = Annotated[str, Depends(token_of)]


async def visitor(db: Db, token: Token) -> User | None:
    if not token:
        return None
    session = await db.sessions.get(session_key(token), default=None)
    if session is not None:
        user = (await db.users.get(session.value.user)).value
        if user.password_hash == session.value.password_hash:
            return user
    raise HTTPException(401, "this session has ended")


Visitor = Annotated[User | None, Depends(visitor)]


async def member(user: Visitor) -> User:
    if user is None:
        raise HTTPException(401, "log in first")
    return user


Me = Annotated[User, Depends(member)]


async def new_session(db: Store, user: User) -> str:
    token = secrets.token_urlsafe()
    session = Session(user=user.id, password_hash=user.password_hash)
    await db.sessions.set(session_key(token), session, ttl=timedelta(days=30))
    return token


def account(user: User, token: str) -> Json:
    return {"user": user.model_dump(include={"username", "email", "bio", "image"}) | {"token": token}}


async def user_named(db: Store, username: str) -> User:
    found = await db.users.query({"username": username}).first()
    if found is None:
        raise HTTPException(404, "there is no such user")
    return found.value


async def profiles(db: Store, ids: set[UUID], me: User | None) -> dict[UUID, Json]:
    """Two requests for any number of users."""
    users = await db.users.get_many(list(ids))
    follows = await db.follows.shard(me.id).get_many(list(ids)) if me else []
    followed = {each.key for each in follows if each}
    return {
        each.key: each.value.model_dump(include={"username", "bio", "image"}) | {"following": each.key in followed}
        for each in users
        if each
    }


@router.post("/users", status_code=201)
async def register(db: Db, user: Annotated[NewUser, Body(embed=True)]) -> Json:
    """The unique indexes refuse a name or an address that is taken."""
    password_hash = await hashed(user.password, secrets.token_hex(16))
    new = User(username=user.username, email=user.email, password_hash=password_hash)
    await db.users.set(new.id, new)
    return account(new, await new_session(db, new))


@router.post("/users/login")
async def log_in(db: Db, user: Annotated[Login, Body(embed=True)]) -> Json:
    found = await db.users.query({"email": {"$caseless": user.email}}).first()
    expected = found.value.password_hash if found else ""
    given = await hashed(user.password, expected.partition(":")[0])
    if found is None or not secrets.compare_digest(given, expected):
        raise HTTPException(401, "the address or the password is wrong")
    return account(found.value, await new_session(db, found.value))


@router.get("/user")
async def read_account(me: Me, token: Token) -> Json:
    return account(me, token)


@router.put("/user")
async def change_account(db: Db, me: Me, token: Token, user: Annotated[UserChanges, Body(embed=True)]) -> Json:
    changes = user.model_dump(exclude_none=True, exclude={"password"})
    changes |= user.model_dump(exclude_unset=True, include={"bio", "image"})  # null clears these
    if user.password:
        changes["password_hash"] = await hashed(user.password, secrets.token_hex(16))
    changed = (await db.users.patch(me.id, changes, return_record=True)).value
    return account(changed, await new_session(db, changed) if user.password else token)


@router.get("/profiles/{username}")
async def read_profile(db: Db, me: Visitor, username: Username) -> Json:
    user = await user_named(db, username)
    return {"profile": (await profiles(db, {user.id}, me))[user.id]}


@router.post("/profiles/{username}/follow")
async def follow(db: Db, me: Me, username: Username) -> Json:
    """The count is part of the transaction, so simultaneous requests can't exceed the limit."""
    author = await user_named(db, username)

    async def add(txn: AsyncTransactionScope[Follow, UUID]) -> None:
        if await txn.exists(author.id):
            return
        if await txn.query({}).count() >= FOLLOWS_MAX:
            raise HTTPException(422, f"you can follow at most {FOLLOWS_MAX} authors")
        txn.set(author.id, Follow(follower=me.id))

    await db.follows.shard(me.id).transaction(add)
    return await read_profile(db, me, username)


@router.delete("/profiles/{username}/follow")
async def unfollow(db: Db, me: Me, username: Username) -> Json:
    author = await user_named(db, username)
    await db.follows.shard(me.id).delete(author.id)
    return await read_profile(db, me, username)
