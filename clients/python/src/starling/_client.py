"""Carries out the steps of operations, blocking or with asyncio."""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar, cast, overload

import httpx

from starling._bucket_types import BucketType
from starling._buckets import AsyncBucket, AsyncStrictBucket, Bucket, StrictBucket
from starling._connections import Pool, Waits
from starling._errors import InvalidRequest
from starling._failover import Failover
from starling._files import File
from starling._listing import BucketNames
from starling._locks import AsyncLocks, Locks
from starling._objects import Fetched, Resolve
from starling._operations import Operations, list_buckets
from starling._ordered_buckets import AsyncOrderedBucket, AsyncOrderedStrictBucket, OrderedBucket, OrderedStrictBucket
from starling._own_http import AsyncHttp, BlockingHttp
from starling._retry import Router
from starling._security import Security
from starling._steps import AwaitToken, Failure, Response, Send, Sleep, Steps
from starling._transaction_operations import Actions, Keys, ReadAndRetry, snapshot
from starling._transactions import AsyncTransaction, Transaction
from starling._typed_buckets import AsyncCounters, AsyncMaps, AsyncSets, Counters, Maps, Sets
from starling._waiting import SlotsOfNodes, run_async, run_blocking, within

T = TypeVar("T")

# How many requests one event loop sends to one node at once. Further requests wait for their turn.
MAX_REQUESTS = 64
# A lower limit for an httpx client, whose work per request grows with the square of its connections.
MAX_HTTPX_REQUESTS = 16


class Client:
    """A client for one cluster. Threads and forked processes may share it. Close it, or use it in `with`.

    Args:
        nodes: The HTTP addresses of some or all nodes. Without a scheme they are https:// if there is a certificate
            file, a password or a token, and otherwise http://.
        authority_file: The PEM certificate of the nodes' root or intermediate CA. Default: the system's CAs.
        certificate_file: The PEM certificate to log in with. All files are read again when they change.
        key_file: Its private key.
        user: The user to log in as, with `password` or `password_file`.
        password: Sent over https://, or to a loopback address, and nowhere else.
        password_file: A file with the password.
        token: A token of Starling or a JWT, instead of a password. A function is called for each request.
        token_file: A file with the token.
        timeout: The seconds for an operation with all its attempts.
        patience: The seconds without any progress after which the client fails over to another node.
        traceparent: Returns the W3C `traceparent` for the request that is about to be sent.
        http: Your own httpx client, for a proxy. It excludes the certificate files, and is closed with this client.
        failover: Clients of other regions, in the order of preference. They are closed with this client.
        failover_buckets: The linked buckets that may use those regions: names, or patterns such as `carts*`.
    """

    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        authority_file: File | None = None,
        certificate_file: File | None = None,
        key_file: File | None = None,
        user: str | None = None,
        password: str | None = None,
        password_file: File | None = None,
        token: str | Callable[[], str] | None = None,
        token_file: File | None = None,
        timeout: float = 5.0,
        patience: float = 1.0,
        traceparent: Callable[[], str | None] | None = None,
        http: httpx.Client | None = None,
        failover: Sequence["Client"] = (),
        failover_buckets: str | Sequence[str] = (),
    ) -> None:
        security = Security(
            authority_file=authority_file,
            certificate_file=certificate_file,
            key_file=key_file,
            user=user,
            password=password,
            password_file=password_file,
            token=token,
            token_file=token_file,
            has_own_http=http is not None,
        )
        self._region: Router = Router(nodes, security, timeout, patience, traceparent)
        self._router = _router_of(self, failover, failover_buckets)
        self._others = {node: other for other in failover for node in other._region.nodes}
        self._pool = Pool(self._region.nodes, security)
        self._region.pool = None if http else self._pool
        self._own = BlockingHttp(http) if http else None

    def bucket(self, name: str, *, resolve: Resolve | None = None) -> Bucket:
        """Returns a bucket, which need not be created first. `resolve` merges the siblings of its keys."""
        return Bucket(self, Operations(self._router, name, resolve))

    def counters(self, name: str) -> Counters:
        """Returns a bucket of counters, which need not be created first."""
        return Counters(self, Operations(self._router, name, type="counters"))

    def sets(self, name: str) -> Sets:
        """Returns a bucket of sets, which need not be created first."""
        return Sets(self, Operations(self._router, name, type="sets"))

    def maps(self, name: str) -> Maps:
        """Returns a bucket of maps, which need not be created first."""
        return Maps(self, Operations(self._router, name, type="maps"))

    def strict(self, name: str) -> StrictBucket:
        """Returns a bucket of linearizable keys, which need not be created first."""
        return StrictBucket(self, Operations(self._router, name, type="strict"))

    def ordered(self, name: str, *, resolve: Resolve | None = None) -> OrderedBucket:
        """Returns a bucket that behaves like a plain bucket, and also has ranges."""
        return OrderedBucket(self, Operations(self._router, name, resolve, type="ordered"))

    def ordered_strict(self, name: str) -> OrderedStrictBucket:
        """Returns a bucket that behaves like a strict bucket, and also has ranges."""
        return OrderedStrictBucket(self, Operations(self._router, name, type="ordered-strict"))

    def table(self, name: str) -> Bucket:
        """Returns a table of DynamoDB's API, to scan or watch it. Each value is an item in DynamoDB JSON."""
        return Bucket(self, Operations(self._router, name, type="tables"))

    def locks(self, name: str = "locks") -> Locks:
        """Returns a bucket of locks, which need not be created first."""
        return Locks(self, Operations(self._router, name, type="locks"))

    def buckets(self, type: BucketType = "default", *, allow_incomplete: bool = False) -> BucketNames:
        """The names of all buckets of this type that have keys. `allow_incomplete` is as for `Bucket.keys`."""
        return self._run(list_buckets(self._router, type, allow_incomplete))

    def transaction(
        self, name: str | None = None, *, idempotency_key: str | None = None, timeout: float | None = None
    ) -> Transaction:
        """Returns a transaction for `with`. The end of the block applies all its actions, or none.

        Args:
            name: 1 to 256 bytes, unique for this user. For `transaction_name_ttl`, the same name with the same actions
                gets the first outcome again, even a failure. Other actions raise `NameInUse`.
            idempotency_key: The `idempotency_key` of an `OutcomeUnknown`, to repeat the same actions. Unlike a name,
                it identifies a transaction only together with the transaction's keys.
            timeout: The time limit of the commit, in seconds.
        """
        return Transaction(self, name, idempotency_key, timeout)

    def snapshot(self, keys: Keys, *, timeout: float | None = None) -> list[Fetched]:
        """Reads 1 to 100 distinct strict keys, given as `(bucket, key)`, at one instant. The results are in order."""
        return self._run(snapshot(self._router, keys, timeout))

    def transact_with(
        self, keys: Keys, function: Callable[[list[Fetched], Actions], T], *, timeout: float | None = None
    ) -> T:
        """Calls `function(values, t)` with a snapshot, and commits its actions if all `keys` are still unchanged.

        Otherwise it begins again, so `function` may be called several times. Returns the result of the last call.
        `timeout` is for all rounds together. Shortly before that deadline, a conflict raises `ConditionNotMet`.
        A put of one of the `keys` keeps the key's expiry and all fields that are not given, as `Bucket.update` does.
        """
        rounds = ReadAndRetry(self._router, keys, timeout)
        while True:
            values, actions = self._run(rounds.read())
            result = function(values, actions)
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError("`Client` cannot await the function: use a plain one, or `AsyncClient`")
            if self._run(rounds.commit(actions)):
                return result

    def close(self) -> None:
        self._pool.close()
        if self._own:
            self._own.http.close()
        for other in set(self._others.values()):
            other.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, steps: Steps[T]) -> T:
        answer: object = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Sleep):
                time.sleep(step.seconds)
            elif isinstance(step, AwaitToken):
                if inspect.iscoroutine(step.token):
                    step.token.close()
                raise InvalidRequest("`Client` cannot await the `token` function: use a plain one, or `AsyncClient`")
            else:
                client = self._others.get(step.node, self)
                answer = client._own.send(step) if client._own else run_blocking(_waits_of(client._pool, step))


class AsyncClient:
    """`Client` for asyncio. Event loops may share it, and `token` may be an async function.

    A write that is cancelled may still be applied.
    """

    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        authority_file: File | None = None,
        certificate_file: File | None = None,
        key_file: File | None = None,
        user: str | None = None,
        password: str | None = None,
        password_file: File | None = None,
        token: str | Callable[[], str | Awaitable[str]] | None = None,
        token_file: File | None = None,
        timeout: float = 5.0,
        patience: float = 1.0,
        traceparent: Callable[[], str | None] | None = None,
        http: httpx.AsyncClient | None = None,
        failover: Sequence["AsyncClient"] = (),
        failover_buckets: str | Sequence[str] = (),
    ) -> None:
        security = Security(
            authority_file=authority_file,
            certificate_file=certificate_file,
            key_file=key_file,
            user=user,
            password=password,
            password_file=password_file,
            token=token,
            token_file=token_file,
            has_own_http=http is not None,
        )
        self._region: Router = Router(nodes, security, timeout, patience, traceparent)
        self._router = _router_of(self, failover, failover_buckets)
        self._others = {node: other for other in failover for node in other._region.nodes}
        self._pool = Pool(self._region.nodes, security)
        self._region.pool = None if http else self._pool
        self._own = AsyncHttp(http) if http else None
        self._slots = SlotsOfNodes(MAX_HTTPX_REQUESTS if http else MAX_REQUESTS)

    def bucket(self, name: str, *, resolve: Resolve | None = None) -> AsyncBucket:
        """Returns a bucket, which need not be created first. `resolve` merges the siblings of its keys."""
        return AsyncBucket(self, Operations(self._router, name, resolve))

    def counters(self, name: str) -> AsyncCounters:
        """Returns a bucket of counters, which need not be created first."""
        return AsyncCounters(self, Operations(self._router, name, type="counters"))

    def sets(self, name: str) -> AsyncSets:
        """Returns a bucket of sets, which need not be created first."""
        return AsyncSets(self, Operations(self._router, name, type="sets"))

    def maps(self, name: str) -> AsyncMaps:
        """Returns a bucket of maps, which need not be created first."""
        return AsyncMaps(self, Operations(self._router, name, type="maps"))

    def strict(self, name: str) -> AsyncStrictBucket:
        """Returns a bucket of linearizable keys, which need not be created first."""
        return AsyncStrictBucket(self, Operations(self._router, name, type="strict"))

    def ordered(self, name: str, *, resolve: Resolve | None = None) -> AsyncOrderedBucket:
        """Returns a bucket that behaves like a plain bucket, and also has ranges."""
        return AsyncOrderedBucket(self, Operations(self._router, name, resolve, type="ordered"))

    def ordered_strict(self, name: str) -> AsyncOrderedStrictBucket:
        """Returns a bucket that behaves like a strict bucket, and also has ranges."""
        return AsyncOrderedStrictBucket(self, Operations(self._router, name, type="ordered-strict"))

    def table(self, name: str) -> AsyncBucket:
        """Returns a table of DynamoDB's API, to scan or watch it. Each value is an item in DynamoDB JSON."""
        return AsyncBucket(self, Operations(self._router, name, type="tables"))

    def locks(self, name: str = "locks") -> AsyncLocks:
        """Returns a bucket of locks, which need not be created first."""
        return AsyncLocks(self, Operations(self._router, name, type="locks"))

    async def buckets(self, type: BucketType = "default", *, allow_incomplete: bool = False) -> BucketNames:
        """The names of all buckets of this type that have keys. `allow_incomplete` is as for `Bucket.keys`."""
        return await self._run(list_buckets(self._router, type, allow_incomplete))

    def transaction(
        self, name: str | None = None, *, idempotency_key: str | None = None, timeout: float | None = None
    ) -> AsyncTransaction:
        """Returns a transaction for `async with`. See `Client.transaction`."""
        return AsyncTransaction(self, name, idempotency_key, timeout)

    async def snapshot(self, keys: Keys, *, timeout: float | None = None) -> list[Fetched]:
        """See `Client.snapshot`."""
        return await self._run(snapshot(self._router, keys, timeout))

    @overload
    async def transact_with(
        self, keys: Keys, function: Callable[[list[Fetched], Actions], Awaitable[T]], *, timeout: float | None = None
    ) -> T: ...

    @overload
    async def transact_with(
        self, keys: Keys, function: Callable[[list[Fetched], Actions], T], *, timeout: float | None = None
    ) -> T: ...

    async def transact_with(
        self, keys: Keys, function: Callable[[list[Fetched], Actions], object], *, timeout: float | None = None
    ) -> object:
        """See `Client.transact_with`. `function` may be an async function."""
        rounds = ReadAndRetry(self._router, keys, timeout)
        while True:
            values, actions = await self._run(rounds.read())
            result = function(values, actions)
            if inspect.isawaitable(result):
                result = await result
            if await self._run(rounds.commit(actions)):
                return result

    async def aclose(self) -> None:
        self._pool.close()
        if self._own:
            await self._own.http.aclose()
        for other in set(self._others.values()):
            await other.aclose()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _run(self, steps: Steps[T]) -> T:
        answer: object = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Sleep):
                await asyncio.sleep(step.seconds)
            elif isinstance(step, AwaitToken):
                answer = await within(step.seconds, step.token, otherwise=step)
            else:
                answer = await self._others.get(step.node, self)._send(step)

    async def _send(self, step: Send) -> Response | Failure:
        if step.is_long_poll:
            # A long poll takes no slot, or quiet watches would starve other requests. A watch sends one at a time.
            return await self._exchange(step)
        slots = self._slots.of(step.node)
        if failure := await slots.acquire(step.queue_patience):
            return failure
        try:
            answer = await self._exchange(step)
            if isinstance(answer, Failure) and answer.kind in {"silent", "unreachable"}:
                slots.dismiss_waiting(answer)
            elif step.hedge and step.hedge.has_won:
                slots.dismiss_waiting(Failure("silent", "no answer before that of another node"))
            return answer
        finally:
            slots.release()

    def _exchange(self, step: Send) -> Awaitable[Response | Failure]:
        return self._own.send(step) if self._own else run_async(_waits_of(self._pool, step))


def _waits_of(pool: Pool, step: Send) -> Waits[Response | Failure]:
    return step.hedge.race(pool, step) if step.hedge else pool.exchange(step)


def _router_of(
    first: Client | AsyncClient, others: Sequence[Client | AsyncClient], buckets: str | Sequence[str]
) -> Router | Failover:
    kind = Client if isinstance(first, Client) else AsyncClient
    if not isinstance(others, Sequence) or not all(isinstance(other, kind) for other in others):
        raise TypeError(f"`failover` is a list with one {kind.__name__} for each other region")
    return Failover([first._region, *(other._region for other in others)], buckets) if others else first._region
