"""Carries out the steps of operations, blocking or with asyncio."""

import asyncio
import functools
import inspect
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from typing import Any, Concatenate, ParamSpec, TypeVar, cast, get_args

import httpx

from starling._bulk import get_many, put_many
from starling._connections import Pool
from starling._errors import InvalidRequest
from starling._files import File
from starling._objects import Resolve
from starling._operations import Key, Operations, list_buckets
from starling._own_http import AsyncHttp, BlockingHttp
from starling._retry import Router
from starling._scan import Scan, Scanned
from starling._security import Security
from starling._steps import AwaitToken, Failure, Response, Send, Sleep, Steps
from starling._waiting import SlotsOfNodes, run_async, run_blocking, within
from starling._watch import FeedPage, Watch

P = ParamSpec("P")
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
        self._router = Router(nodes, security, timeout, patience, traceparent)
        self._pool = Pool(self._router.nodes, security)
        self._own = BlockingHttp(http) if http else None

    def bucket(self, name: str, *, resolve: Resolve | None = None) -> "Bucket":
        """Returns a bucket, which need not be created first. `resolve` merges the siblings of its keys."""
        return Bucket(self, Operations(self._router, name, resolve))

    def buckets(self) -> list[str]:
        """The names of all buckets that have keys."""
        return self._run(list_buckets(self._router))

    def close(self) -> None:
        self._pool.close()
        if self._own:
            self._own.http.close()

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
                answer = self._own.send(step) if self._own else run_blocking(self._pool.exchange(step))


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
        self._router = Router(nodes, security, timeout, patience, traceparent)
        self._pool = Pool(self._router.nodes, security)
        self._own = AsyncHttp(http) if http else None
        self._slots = SlotsOfNodes(MAX_HTTPX_REQUESTS if http else MAX_REQUESTS)

    def bucket(self, name: str, *, resolve: Resolve | None = None) -> "AsyncBucket":
        """Returns a bucket, which need not be created first. `resolve` merges the siblings of its keys."""
        return AsyncBucket(self, Operations(self._router, name, resolve))

    async def buckets(self) -> list[str]:
        """The names of all buckets that have keys."""
        return await self._run(list_buckets(self._router))

    async def aclose(self) -> None:
        self._pool.close()
        if self._own:
            await self._own.http.aclose()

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
                answer = await self._send(step)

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
            return answer
        finally:
            slots.release()

    def _exchange(self, step: Send) -> Awaitable[Response | Failure]:
        return self._own.send(step) if self._own else run_async(self._pool.exchange(step))


def _blocking(operation: Callable[Concatenate[Operations, P], Steps[T]]) -> Callable[Concatenate["Bucket", P], T]:
    @functools.wraps(operation)
    def method(bucket: "Bucket", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return bucket._client._run(operation(bucket._operations, *args, **kwargs))

    _set_public_signature(method)
    return method


def _awaitable(
    operation: Callable[Concatenate[Operations, P], Steps[T]],
) -> Callable[Concatenate["AsyncBucket", P], Coroutine[Any, Any, T]]:
    @functools.wraps(operation)
    async def method(bucket: "AsyncBucket", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await bucket._client._run(operation(bucket._operations, *args, **kwargs))

    _set_public_signature(method)
    return method


def _set_public_signature(method: Callable[..., object]) -> None:
    """Makes `help` show `self` and the result, instead of the wrapped operation's `Operations` and `Steps`."""
    wrapped = inspect.signature(method)
    _, *parameters = wrapped.parameters.values()
    receiver = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)
    result = get_args(wrapped.return_annotation)[-1]
    vars(method)["__signature__"] = inspect.Signature([receiver, *parameters], return_annotation=result)


class Bucket:
    """The keys of one bucket. `Client.bucket` returns it."""

    def __init__(self, client: Client, operations: Operations) -> None:
        self._client, self._operations = client, operations

    get = _blocking(Operations.get)
    put = _blocking(Operations.put)
    update = _blocking(Operations.update)
    delete = _blocking(Operations.delete)
    get_many = _blocking(get_many)
    put_many = _blocking(put_many)

    def keys(self, prefix: Key = "", *, after: Key | None = None, page_size: int | None = None) -> Iterator[str]:
        """The keys in the order of their bytes. Each page has a deadline of its own.

        Bytes that are not UTF-8 appear as surrogates, as in `os.listdir`. All methods accept such keys.
        """
        while True:
            keys, after = self._client._run(self._operations.page(prefix, after, page_size))
            yield from keys
            if after is None:
                return

    def scan(
        self,
        prefix: Key = "",
        *,
        values: bool = True,
        clocks: bool = False,
        tombstones: bool = False,
        partitions: tuple[int, int] | None = None,
        cursor: str | None = None,
        page_size: int | None = None,
    ) -> Iterator[Scanned]:
        """The keys with their values, partition by partition. Each page has a deadline of its own.

        `clocks` adds the context and the clock of each key, and `tombstones` adds deleted keys. `partitions` is an
        inclusive pair `(first, last)`. `cursor` continues an earlier scan after one of its entries.
        """
        scan = Scan(self._operations, prefix, values, clocks, tombstones, partitions, page_size)
        while True:
            entries, cursor = self._client._run(scan.page(cursor))
            yield from entries
            if cursor is None:
                return

    def watch(
        self,
        prefix: Key = "",
        *,
        start: str = "now",
        partitions: tuple[int, int] | None = None,
        limit: int | None = None,
        wait: float = 10.0,
        retry_for: float = 300.0,
    ) -> Iterator[FeedPage]:
        """The changes of the bucket, page by page and without end. The feed of the bucket has to be on.

        Args:
            prefix: Follows only keys with this prefix.
            start: `now`, `start` to scan the present keys first, or the cursor of a page to continue after that page.
            partitions: Follows only these partitions, an inclusive pair `(first, last)`.
            limit: The most changes in a page, from 1 to 1,000. Default: 1,000.
            wait: The seconds for which a node waits for a change before it returns an empty page, from 0 to 60.
            retry_for: The seconds of unbroken failure after which the watch raises `Unavailable`.
        """
        watch = Watch(self._operations, prefix, start, partitions, limit, wait, retry_for)
        while True:
            yield self._client._run(watch.page())


class AsyncBucket:
    """`Bucket` for asyncio. `AsyncClient.bucket` returns it."""

    def __init__(self, client: AsyncClient, operations: Operations) -> None:
        self._client, self._operations = client, operations

    get = _awaitable(Operations.get)
    put = _awaitable(Operations.put)
    update = _awaitable(Operations.update)
    delete = _awaitable(Operations.delete)
    get_many = _awaitable(get_many)
    put_many = _awaitable(put_many)

    async def keys(
        self, prefix: Key = "", *, after: Key | None = None, page_size: int | None = None
    ) -> AsyncIterator[str]:
        """See `Bucket.keys`."""
        while True:
            keys, after = await self._client._run(self._operations.page(prefix, after, page_size))
            for key in keys:
                yield key
            if after is None:
                return

    async def scan(
        self,
        prefix: Key = "",
        *,
        values: bool = True,
        clocks: bool = False,
        tombstones: bool = False,
        partitions: tuple[int, int] | None = None,
        cursor: str | None = None,
        page_size: int | None = None,
    ) -> AsyncIterator[Scanned]:
        """See `Bucket.scan`. The next page is requested while the caller works on the current one."""
        scan = Scan(self._operations, prefix, values, clocks, tombstones, partitions, page_size)
        page = asyncio.create_task(self._client._run(scan.page(cursor)))
        try:
            while True:
                entries, cursor = await page
                if cursor is not None:
                    page = asyncio.create_task(self._client._run(scan.page(cursor)))
                for entry in entries:
                    yield entry
                if cursor is None:
                    return
        finally:
            # This also keeps asyncio from logging the error of a page that the caller has not reached.
            page.cancel()

    async def watch(
        self,
        prefix: Key = "",
        *,
        start: str = "now",
        partitions: tuple[int, int] | None = None,
        limit: int | None = None,
        wait: float = 10.0,
        retry_for: float = 300.0,
    ) -> AsyncIterator[FeedPage]:
        """See `Bucket.watch`. Cancelling the task ends the request that is waiting."""
        watch = Watch(self._operations, prefix, start, partitions, limit, wait, retry_for)
        while True:
            yield await self._client._run(watch.page())
