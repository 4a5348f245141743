"""Carries out the steps of operations with httpx, blocking or with asyncio."""

import asyncio
import functools
import ssl
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import aclosing, closing
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

import httpx

from starling._objects import Resolve, Response, headers_of
from starling._operations import Key, Operations, list_buckets
from starling._retry import Failure, Router, Send, Sleep, Steps
from starling._security import File, Security, refusal_in

P = ParamSpec("P")
T = TypeVar("T")

# A request that waits for a connection would blame the node for it.
LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=100)


class Client:
    """A client for one cluster. Threads may share it. Close it, or use it in a `with` statement.

    Args:
        nodes: The HTTP addresses of some or all nodes. Without a scheme they are https:// if there is a certificate
            file, a password or a token, and otherwise http://.
        authority_file: The PEM certificate of the authority that has signed the nodes. Default: the usual public ones.
        certificate_file: The PEM certificate to log in with. Files are read once, when the client is made.
        key_file: Its private key.
        user: The user to log in as, with `password`.
        password: Sent over https://, or to a loopback address, and nowhere else.
        token: A token of Starling, or a JWT of its OpenID Connect issuer, instead of a password.
        timeout: The seconds for an operation with all its attempts.
        patience: The seconds after which a silent node is left for another one.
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
        token: str | None = None,
        timeout: float = 5.0,
        patience: float = 1.0,
        traceparent: Callable[[], str | None] | None = None,
        http: httpx.Client | None = None,
    ) -> None:
        security = Security(authority_file, certificate_file, key_file, user, password, token)
        verify = security.verify(has_own_http=http is not None)
        self._router = Router(nodes, security, timeout, patience, traceparent)
        self._http = http or httpx.Client(limits=LIMITS, trust_env=False, verify=verify)

    def bucket(self, name: str, *, resolve: Resolve | None = None) -> "Bucket":
        """A bucket need not be created. `resolve` merges the siblings of its keys."""
        return Bucket(self, Operations(self._router, name, resolve))

    def buckets(self) -> list[str]:
        """The names of all buckets that have keys."""
        return self._run(list_buckets(self._router))

    def close(self) -> None:
        self._http.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, steps: Steps[T]) -> T:
        answer = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Sleep):
                time.sleep(step.seconds)
            else:
                answer = self._send(step)

    def _send(self, step: Send) -> Response | Failure:
        until, body = time.monotonic() + step.timeout, bytearray()
        try:
            with closing(self._http.send(_request_of(self._http, step), stream=True)) as response:
                for chunk in response.iter_raw():
                    body += chunk
                    # The timeout of httpx begins again with each chunk.
                    if time.monotonic() > until:
                        return _silence(step)
        except (httpx.TransportError, ssl.SSLError) as error:
            return _failure_of(error, step)
        return Response(response.status_code, headers_of(response.headers.raw), bytes(body))


class AsyncClient:
    """`Client` for asyncio. A write that is cancelled may still be applied."""

    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        authority_file: File | None = None,
        certificate_file: File | None = None,
        key_file: File | None = None,
        user: str | None = None,
        password: str | None = None,
        token: str | None = None,
        timeout: float = 5.0,
        patience: float = 1.0,
        traceparent: Callable[[], str | None] | None = None,
        http: httpx.AsyncClient | None = None,
    ) -> None:
        security = Security(authority_file, certificate_file, key_file, user, password, token)
        verify = security.verify(has_own_http=http is not None)
        self._router = Router(nodes, security, timeout, patience, traceparent)
        self._http = http or httpx.AsyncClient(limits=LIMITS, trust_env=False, verify=verify)

    def bucket(self, name: str, *, resolve: Resolve | None = None) -> "AsyncBucket":
        """A bucket need not be created. `resolve` merges the siblings of its keys."""
        return AsyncBucket(self, Operations(self._router, name, resolve))

    async def buckets(self) -> list[str]:
        """The names of all buckets that have keys."""
        return await self._run(list_buckets(self._router))

    async def aclose(self) -> None:
        await self._http.aclose()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _run(self, steps: Steps[T]) -> T:
        answer = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Sleep):
                await asyncio.sleep(step.seconds)
            else:
                answer = await self._send(step)

    async def _send(self, step: Send) -> Response | Failure:
        until, body = time.monotonic() + step.timeout, bytearray()
        try:
            async with aclosing(await self._http.send(_request_of(self._http, step), stream=True)) as response:
                async for chunk in response.aiter_raw():
                    body += chunk
                    if time.monotonic() > until:
                        return _silence(step)
        except (httpx.TransportError, ssl.SSLError) as error:
            return _failure_of(error, step)
        return Response(response.status_code, headers_of(response.headers.raw), bytes(body))


def _blocking(operation: Callable[Concatenate[Operations, P], Steps[T]]) -> Callable[Concatenate["Bucket", P], T]:
    @functools.wraps(operation)
    def method(bucket: "Bucket", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return bucket._client._run(operation(bucket._operations, *args, **kwargs))

    return method


def _awaitable(
    operation: Callable[Concatenate[Operations, P], Steps[T]],
) -> Callable[Concatenate["AsyncBucket", P], Coroutine[Any, Any, T]]:
    @functools.wraps(operation)
    async def method(bucket: "AsyncBucket", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await bucket._client._run(operation(bucket._operations, *args, **kwargs))

    return method


class Bucket:
    """The keys of one bucket. `Client.bucket` returns it."""

    def __init__(self, client: Client, operations: Operations) -> None:
        self._client, self._operations = client, operations

    get = _blocking(Operations.get)
    put = _blocking(Operations.put)
    update = _blocking(Operations.update)
    delete = _blocking(Operations.delete)

    def keys(self, prefix: Key = "", *, after: Key | None = None, page_size: int | None = None) -> Iterator[str]:
        """The keys in the order of their bytes. Each page has a deadline of its own.

        Bytes that are not UTF-8 appear as surrogates, as in `os.listdir`. All methods accept such keys.
        """
        while True:
            keys, after = self._client._run(self._operations.page(prefix, after, page_size))
            yield from keys
            if after is None:
                return


class AsyncBucket:
    """`Bucket` for asyncio. `AsyncClient.bucket` returns it."""

    def __init__(self, client: AsyncClient, operations: Operations) -> None:
        self._client, self._operations = client, operations

    get = _awaitable(Operations.get)
    put = _awaitable(Operations.put)
    update = _awaitable(Operations.update)
    delete = _awaitable(Operations.delete)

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


def _request_of(http: httpx.Client | httpx.AsyncClient, step: Send) -> httpx.Request:
    return http.build_request(step.method, step.url, headers=step.headers, content=step.body, timeout=step.timeout)


def _failure_of(error: httpx.TransportError | ssl.SSLError, step: Send) -> Failure:
    if refusal := refusal_in(error):
        return Failure("untrusted", refusal)
    if isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.PoolTimeout):
        return Failure("unreachable", f"cannot be reached ({str(error) or type(error).__name__})")
    if isinstance(error, httpx.TimeoutException):
        return _silence(step)
    # The text of a protocol error may quote a value.
    return Failure("disconnected", f"the connection failed ({type(error).__name__})")


def _silence(step: Send) -> Failure:
    return Failure("silent", f"no answer within {step.timeout * 1000:.0f} ms")
