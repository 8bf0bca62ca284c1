"""Transactions that are one request: comparisons and two branches. See docs/guide/transactions.md."""

from typing import Self

from ..._internal.arguments import (
    Duration,
)
from ...proto.ringhold.v1.kv_pb2 import (
    TransactRequest,
)
from .._core.client_core import ClientCore
from ..operations import (
    Comparison,
    Operation,
    branch_of,
    comparison_of,
)
from ..results import (
    TransactionResult,
)
from .run import AsyncRun


class AsyncTransaction:
    """Comparisons, and the operations to execute if all of them hold and if not, in one atomic step."""

    def __init__(self, core: ClientCore, run: AsyncRun) -> None:
        self._core = core
        self._run = run
        self._parts = TransactRequest()

    def when(self, *comparisons: Comparison) -> Self:
        """Adds comparisons, all of which must hold for the operations of `then`."""
        self._parts.when.extend([comparison_of(each) for each in comparisons])
        return self

    def then(self, *operations: Operation) -> Self:
        """Adds operations for the case that all comparisons hold. Each observes those before it."""
        self._parts.then.extend(branch_of(operations))
        return self

    def otherwise(self, *operations: Operation) -> Self:
        """Adds operations for the case that a comparison does not hold."""
        self._parts.otherwise.extend(branch_of(operations))
        return self

    async def commit(
        self, *, request_id: bytes | None = None, anchor: int | None = None, timeout: Duration | None = None
    ) -> TransactionResult:
        """Executes the transaction. If an operation is refused, raises its error, and nothing changes.

        Keys of several partitions need feature level 2. See `AsyncClient.set` for InDoubt.
        """
        return await self._run(self._core.transact(self._parts, request_id, anchor, timeout))
