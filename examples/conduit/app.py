"""Conduit, the blog of the RealWorld project, on FastAPI. README.md says how to run it."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

import accounts
import articles
from fastapi import FastAPI, HTTPException, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from store import Store

from ringhold import AsyncClient, DuplicateValue, KeyNotFound


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    """Each worker process has one client, and makes sure that the indexes exist before it serves."""
    async with AsyncClient() as client:
        store = Store(client)
        await store.ensure_indexes()
        app.state.store = store
        yield


app = FastAPI(title="Conduit", lifespan=lifespan)
app.include_router(accounts.router, prefix="/api")
app.include_router(articles.router, prefix="/api")


def refusal(status: int, *messages: str) -> JSONResponse:
    return JSONResponse({"errors": {"body": messages}}, status)


@app.exception_handler(HTTPException)
async def refused(_request: Request, error: HTTPException) -> JSONResponse:
    return refusal(error.status_code, error.detail)


@app.exception_handler(RequestValidationError)
async def invalid(_request: Request, error: RequestValidationError) -> JSONResponse:
    return refusal(422, *(f"{each['loc'][-1]}: {each['msg']}" for each in error.errors()))


@app.exception_handler(DuplicateValue)
async def taken(_request: Request, error: DuplicateValue) -> JSONResponse:
    return refusal(422, f"this {error.index.partition('_by_')[2]} is taken")


@app.exception_handler(KeyNotFound)
async def gone(_request: Request, _error: KeyNotFound) -> JSONResponse:
    return refusal(404, "not found")
