"""A stream of grpc.aio in a state that a real one has for a moment only."""

import asyncio

import grpc
from grpc.aio import AioRpcError, Metadata


class RefusedWhenCancelled:
    """A call that fails at the moment of its cancellation. grpc.aio then raises only its own error."""

    def __init__(self, *_: object, **_options: object) -> None:
        self.is_cancelled = False

    async def write(self, _: bytes) -> None:
        """The request is accepted."""

    async def read(self) -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            raise AioRpcError(grpc.StatusCode.PERMISSION_DENIED, Metadata(), Metadata(), "no") from None

    def cancel(self) -> None:
        self.is_cancelled = True
