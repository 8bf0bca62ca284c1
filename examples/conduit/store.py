"""What Conduit stores: its models, their indexes and their collections."""

from datetime import UTC, datetime
from typing import Annotated, ClassVar
from uuid import UUID, uuid4

from fastapi import Depends, Request
from pydantic import BaseModel, Field

from ringhold import AsyncClient, Index


def now() -> datetime:
    return datetime.now(UTC)


class User(BaseModel):
    __indexes__: ClassVar = (
        Index("users_by_username", "username", unique=True),
        Index("users_by_email", "email:caseless", unique=True),
    )

    id: UUID = Field(default_factory=uuid4)
    username: str
    email: str
    password_hash: str
    bio: str | None = None
    image: str | None = None


class Session(BaseModel):
    """Its key is the hash of a token. A new password ends it."""

    user: UUID
    password_hash: str


class Follow(BaseModel):
    """Its key is the id of the author."""

    follower: UUID


class Article(BaseModel):
    __indexes__: ClassVar = (
        Index("articles_by_slug", "slug", unique=True),
        Index("articles_by_time", "created"),
        Index("articles_by_author", "author", "created"),
        Index("articles_by_tag", "tags", "created"),
    )

    id: UUID
    slug: str
    author: UUID
    title: str
    description: str
    body: str
    tags: list[str]
    created: datetime = Field(default_factory=now)
    updated: datetime = Field(default_factory=now)
    favorites: int = 0
    last_comment: int = 0


class Favorite(BaseModel):
    """Its key is the id of the article. It repeats what never changes there, so that a list needs no join."""

    __indexes__: ClassVar = (
        Index("favorites_by_user", "user", "created"),
        Index("favorites_by_article", "article"),
    )

    user: UUID
    article: UUID
    author: UUID
    tags: list[str]
    created: datetime


class Comment(BaseModel):
    """Its key is its number within the article."""

    article: UUID
    author: UUID
    body: str
    created: datetime = Field(default_factory=now)


class Store:
    def __init__(self, client: AsyncClient) -> None:
        self.users = client.collection(User, prefix="conduit/user/", key_type=UUID)
        self.sessions = client.collection(Session, prefix="conduit/session/")
        self.follows = client.collection(Follow, prefix="conduit/follow/", shard_key="follower", key_type=UUID)
        self.articles = client.collection(Article, prefix="conduit/article/", key_type=UUID)
        self.favorites = client.collection(Favorite, prefix="conduit/favorite/", shard_key="user", key_type=UUID)
        self.comments = client.collection(Comment, prefix="conduit/comment/", shard_key="article", key_type=int)

    async def ensure_indexes(self) -> None:
        await self.users.ensure_indexes()
        await self.articles.ensure_indexes()
        await self.favorites.ensure_indexes()


async def store_of(request: Request) -> Store:
    store: Store = request.app.state.store
    return store


Db = Annotated[Store, Depends(store_of)]
