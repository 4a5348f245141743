"""Offers a transaction as a `with` block, blocking or with asyncio."""

from typing import TYPE_CHECKING, Generic, TypeVar

from starling._steps import Steps
from starling._transaction_operations import Actions, commit

if TYPE_CHECKING:
    from starling._client import AsyncClient, Client

C = TypeVar("C", "Client", "AsyncClient")


class _Block(Actions, Generic[C]):
    repeated = False
    """After the block: whether an earlier attempt, or an earlier transaction with this name, had committed."""

    def __init__(self, client: C, name: str | None, idempotency_key: str | None, timeout: float | None) -> None:
        super().__init__(client._router)
        self._client: C = client
        self._name, self._idempotency_key, self._timeout = name, idempotency_key, timeout
        self._has_begun = False

    def _check_open(self) -> None:
        # Outside of a block, nothing would ever commit the action.
        if not self._has_begun:
            raise TypeError("a transaction needs a block: use `with client.transaction() as t`, or `async with`")
        super()._check_open()

    def _enter(self) -> None:
        if self._has_begun:
            raise TypeError("a transaction has only one block: begin a new transaction")
        self._has_begun = True

    def _exit(self, error_type: object) -> Steps[None]:
        actions = self._end()
        if error_type is None:
            deadline = self._router.deadline(self._timeout)
            self.repeated = yield from commit(self._router, actions, deadline, self._name, self._idempotency_key)


class Transaction(_Block["Client"]):
    """Commits its actions at the end of a `with` block, unless the block raises. `Client.transaction` returns it."""

    def __enter__(self) -> "Transaction":
        self._enter()
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self._client._run(self._exit(error_type))


class AsyncTransaction(_Block["AsyncClient"]):
    """`Transaction` for `async with`. The actions are not awaited, because they send nothing."""

    async def __aenter__(self) -> "AsyncTransaction":
        self._enter()
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        await self._client._run(self._exit(error_type))
