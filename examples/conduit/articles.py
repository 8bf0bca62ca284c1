"""The routes for articles, their lists, favorites and comments."""

import re
from typing import Annotated
from uuid import UUID, uuid4

from accounts import Json, Me, Text, Username, Visitor, profiles
from fastapi import APIRouter, Body, Depends, HTTPException, Path, Query
from pydantic import BaseModel, Field
from store import Article, Comment, Db, Favorite, Store, User, now

from ringhold import AsyncTransactionScope, Record

Title = Annotated[str, Field(min_length=1, max_length=200)]
Markdown = Annotated[str, Field(min_length=1, max_length=100_000)]
Tag = Annotated[str, Field(min_length=1, max_length=50)]
Limit = Annotated[int, Query(ge=1, le=100)]
Offset = Annotated[int, Query(ge=0, le=10_000)]

router = APIRouter()


class NewArticle(BaseModel):
    title: Title
    description: Text
    body: Markdown
    tags: list[Tag] = Field(default=[], alias="tagList", max_length=20)


class ArticleChanges(BaseModel):
    title: Title | None = None
    description: Text | None = None
    body: Markdown | None = None


class NewComment(BaseModel):
    body: Annotated[str, Field(min_length=1, max_length=2_000)]


class Selection(BaseModel):
    tag: Tag | None = None
    author: Username | None = None
    favorited: Username | None = None
    limit: Limit = 20
    offset: Offset = 0


def slug_of(title: str, article: UUID) -> str:
    return "-".join([*re.findall(r"\w+", title.lower()), article.hex[:8]])[-200:]


async def article_at(db: Db, slug: Annotated[str, Path(max_length=200)]) -> Article:
    found = await db.articles.query({"slug": slug}).first()
    if found is None:
        raise HTTPException(404, "there is no such article")
    return found.value


Found = Annotated[Article, Depends(article_at)]


def check_author(author: UUID, me: User) -> None:
    if author != me.id:
        raise HTTPException(403, "only its author may do that")


async def previews(db: Store, articles: list[Article], me: User | None) -> list[Json]:
    authors = await profiles(db, {each.author for each in articles}, me)
    favorites = await db.favorites.shard(me.id).get_many([each.id for each in articles]) if me else []
    favorited = {each.key for each in favorites if each}
    return [
        {
            **each.model_dump(include={"slug", "title", "description"}),
            "tagList": each.tags,
            "createdAt": each.created,
            "updatedAt": each.updated,
            "favorited": each.id in favorited,
            "favoritesCount": each.favorites,
            "author": authors[each.author],
        }
        for each in articles
    ]


async def shown(db: Store, article: Article, me: User | None) -> Json:
    (preview,) = await previews(db, [article], me)
    return {"article": preview | {"body": article.body}}


async def newest(db: Store, wanted: Json, me: User | None, limit: int, offset: int) -> Json:
    page = db.articles.query(wanted, order_by="-created", limit=limit, offset=offset)
    articles = [each.value async for each in page]
    return {"articles": await previews(db, articles, me), "articlesCount": await page.count()}


@router.get("/articles")
async def list_articles(db: Db, me: Visitor, by: Annotated[Selection, Query()]) -> Json:
    wanted: Json = {"tags": by.tag} if by.tag else {}
    for field, username in (("author", by.author), ("user", by.favorited)):
        if username:
            user = await db.users.query({"username": username}).first()
            if user is None:
                return {"articles": [], "articlesCount": 0}
            wanted[field] = user.key
    if not by.favorited:
        return await newest(db, wanted, me, by.limit, by.offset)
    page = db.favorites.query(wanted, order_by="-created", limit=by.limit, offset=by.offset)
    found = await db.articles.get_many([each.value.article async for each in page])
    articles = [each.value for each in found if each]
    return {"articles": await previews(db, articles, me), "articlesCount": await page.count()}


@router.get("/articles/feed")
async def feed(db: Db, me: Me, limit: Limit = 20, offset: Offset = 0) -> Json:
    followed = [each.key async for each in db.follows.shard(me.id).scan()]
    return await newest(db, {"author": {"$in": followed}}, me, limit, offset)


@router.get("/tags")
async def popular_tags(db: Db) -> Json:
    counts = await db.articles.count_by_value("articles_by_tag")
    return {"tags": [each.value for each in sorted(counts, key=lambda each: -each.matches)[:20]]}


@router.post("/articles", status_code=201)
async def publish(db: Db, me: Me, article: Annotated[NewArticle, Body(embed=True)]) -> Json:
    key = uuid4()
    fields: Json = {**article.model_dump(), "tags": sorted(set(article.tags))}
    new = Article(id=key, slug=slug_of(article.title, key), author=me.id, **fields)
    await db.articles.set(key, new)
    return await shown(db, new, me)


@router.get("/articles/{slug}")
async def read_article(db: Db, me: Visitor, found: Found) -> Json:
    return await shown(db, found, me)


@router.put("/articles/{slug}")
async def edit(db: Db, me: Me, found: Found, article: Annotated[ArticleChanges, Body(embed=True)]) -> Json:
    check_author(found.author, me)
    changes = article.model_dump(exclude_none=True) | {"updated": now()}
    if article.title:
        changes["slug"] = slug_of(article.title, found.id)
    changed = await db.articles.patch(found.id, changes, return_record=True)
    return await shown(db, changed.value, me)


@router.delete("/articles/{slug}", status_code=204)
async def withdraw(db: Db, me: Me, found: Found) -> None:
    """The article goes first. Comments and favorites are added by transactions that read it, so none can follow."""
    check_author(found.author, me)
    await db.articles.delete(found.id)
    await db.favorites.query({"article": found.id}).delete()
    await db.comments.shard(found.id).query({}).delete()


@router.post("/articles/{slug}/favorite")
async def favorite(db: Db, me: Me, found: Found) -> Json:
    async def add(txn: AsyncTransactionScope[Article, UUID]) -> Article:
        mine = txn.of(db.favorites.shard(me.id))
        if not await mine.exists(found.id):
            new = Favorite(user=me.id, article=found.id, author=found.author, tags=found.tags, created=found.created)
            mine.set(found.id, new)
            await txn.patch(found.id, add={"favorites": 1})
        return (await txn.get(found.id)).value

    return await shown(db, await db.articles.transaction(add), me)


@router.delete("/articles/{slug}/favorite")
async def unfavorite(db: Db, me: Me, found: Found) -> Json:
    async def remove(txn: AsyncTransactionScope[Article, UUID]) -> Article:
        mine = txn.of(db.favorites.shard(me.id))
        if await mine.exists(found.id):
            mine.delete(found.id)
            await txn.patch(found.id, add={"favorites": -1})
        return (await txn.get(found.id)).value

    return await shown(db, await db.articles.transaction(remove), me)


async def shown_comments(db: Store, comments: list[Record[Comment, int]], me: User | None) -> list[Json]:
    authors = await profiles(db, {each.value.author for each in comments}, me)
    return [
        {
            "id": each.key,
            "body": each.value.body,
            "createdAt": each.value.created,
            "updatedAt": each.value.created,
            "author": authors[each.value.author],
        }
        for each in comments
    ]


@router.post("/articles/{slug}/comments")
async def add_comment(db: Db, me: Me, found: Found, comment: Annotated[NewComment, Body(embed=True)]) -> Json:
    comments = db.comments.shard(found.id)

    async def add(txn: AsyncTransactionScope[Article, UUID]) -> int:
        number = (await txn.get(found.id)).value.last_comment + 1
        await txn.patch(found.id, {"last_comment": number})
        txn.of(comments).set(number, Comment(article=found.id, author=me.id, body=comment.body))
        return number

    added = await comments.get(await db.articles.transaction(add))
    return {"comment": (await shown_comments(db, [added], me))[0]}


@router.get("/articles/{slug}/comments")
async def list_comments(db: Db, me: Visitor, found: Found) -> Json:
    """An article has few comments, so the nodes sort them without an index."""
    comments = [each async for each in db.comments.shard(found.id).query(order_by="-created")]
    return {"comments": await shown_comments(db, comments, me)}


@router.delete("/articles/{slug}/comments/{number}", status_code=204)
async def delete_comment(db: Db, me: Me, found: Found, number: Annotated[int, Path(ge=1, lt=2**63)]) -> None:
    comments = db.comments.shard(found.id)
    check_author((await comments.get(number)).value.author, me)
    await comments.delete(number)
