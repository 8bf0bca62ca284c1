"""A shop with users and their orders. README.md says how to run it."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum
from typing import Annotated
from uuid import UUID, uuid4

from fastapi import Depends, FastAPI, HTTPException, Path, Query, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

from ringhold import AsyncClient, AsyncCollection, ConditionNotMet, Index, KeyNotFound, Reason, RingholdError


class User(BaseModel):
    name: str = Field(min_length=1, max_length=100)


class Status(StrEnum):
    OPEN = "open"
    PAID = "paid"


class NewOrder(BaseModel):
    items: list[Annotated[str, Field(max_length=100)]] = Field(min_length=1, max_length=100)
    total: Decimal = Field(gt=0, max_digits=12, decimal_places=2)


class Order(NewOrder):
    __indexes__ = (Index("shop_orders_by_customer", "customer", "created"),)

    id: UUID
    customer: str
    created: datetime
    status: Status = Status.OPEN
    paid: datetime | None = None


class OrderPage(BaseModel):
    orders: list[Order]
    next_page_token: str | None


@dataclass(frozen=True)
class Store:
    users: AsyncCollection[User]
    orders: AsyncCollection[Order]


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    """Each worker process has one client, and makes sure that the index exists before it serves."""
    async with AsyncClient() as client:
        store = Store(client.collection(User, prefix="shop/user/"), client.collection(Order, prefix="shop/order/"))
        await store.orders.ensure_indexes()
        app.state.store = store
        yield


async def store_of(request: Request) -> Store:
    store: Store = request.app.state.store
    return store


Shop = Annotated[Store, Depends(store_of)]
Login = Annotated[str, Path(pattern="^[a-z0-9_]{1,30}$")]

app = FastAPI(title="Shop", lifespan=lifespan)


@app.exception_handler(RingholdError)
async def report_error(_request: Request, error: RingholdError) -> JSONResponse:
    """The client has already retried what can be retried."""
    if isinstance(error, KeyNotFound):
        return JSONResponse({"detail": "not found"}, 404)
    if error.reason == Reason.BAD_PAGE_TOKEN:
        return JSONResponse({"detail": "the page token is not one of this list"}, 422)
    return JSONResponse({"detail": f"the store has failed: {error.reason}"}, 503)


@app.put("/users/{login}", status_code=201)
async def register(login: Login, user: User, shop: Shop) -> User:
    try:
        await shop.users.set(login, user, if_absent=True)
    except ConditionNotMet:
        raise HTTPException(409, "this login is taken") from None
    return user


@app.get("/users/{login}")
async def read_user(login: Login, shop: Shop) -> User:
    return (await shop.users.get(login)).value


@app.post("/users/{login}/orders", status_code=201)
async def place_order(login: Login, wanted: NewOrder, shop: Shop) -> Order:
    await shop.users.get(login)  # 404 for an unknown user
    order = Order(id=uuid4(), customer=login, created=datetime.now(UTC), items=wanted.items, total=wanted.total)
    await shop.orders.set(str(order.id), order)
    return order


@app.get("/users/{login}/orders")
async def newest_orders(
    login: Login, shop: Shop, limit: Annotated[int, Query(ge=1, le=100)] = 20, page_token: str | None = None
) -> OrderPage:
    """An order is in this list as soon as it is placed."""
    page = shop.orders.find("shop_orders_by_customer", login, descending=True, limit=limit, page_token=page_token)
    orders = [record.value async for record in page]
    return OrderPage(orders=orders, next_page_token=page.next_page_token)


@app.post("/orders/{order_id}/payment")
async def pay(order_id: UUID, shop: Shop) -> Order:
    """Of several payments at the same time, the condition lets only one succeed."""
    record = await shop.orders.get(str(order_id))
    if record.value.status is Status.PAID:
        raise HTTPException(409, "this order is already paid")
    changes = {"status": Status.PAID, "paid": datetime.now(UTC)}
    try:
        await shop.orders.patch(record.key, changes, if_version=record.version)
    except ConditionNotMet:
        raise HTTPException(409, "this order has just been changed") from None
    return record.value.model_copy(update=changes)
