"""Sends requests through the httpx client that an application has passed as `http`."""

import os
import ssl
import time
import weakref
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, closing
from typing import Any, Generic, TypeVar

import httpx

from starling._errors import InvalidRequest
from starling._security import refusal_in
from starling._steps import BUSY, SLOW, Failure, Response, Send, disconnection, response_of, silence

PIECE_BYTES = 64 << 10
# For each httpx client, the id of the process that owns its connections. Several Starling clients may share an httpx
# client.
OWNERS: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()

H = TypeVar("H", httpx.Client, httpx.AsyncClient)


class _OwnHttp(Generic[H]):
    def __init__(self, http: H) -> None:
        self.http: H = http
        OWNERS.setdefault(http, os.getpid())

    def _request_of(self, step: Send) -> httpx.Request:
        self._refuse_inherited_connections()
        timeout = httpx.Timeout(step.answer_patience, connect=step.patience, pool=step.patience)
        url = step.node + step.target
        request = self.http.build_request(step.method, url, headers=step.headers, content=step.body, timeout=timeout)
        if step.body and len(step.body) > PIECE_BYTES:
            request.stream = _Pieces(step.body, step.until)
        return request

    def _refuse_inherited_connections(self) -> None:
        if OWNERS[self.http] == os.getpid():
            return
        # httpx has no public way to ask whether a client was used. Without this attribute, the client counts as used.
        if getattr(getattr(self.http, "_state", None), "name", None) != "UNOPENED":
            raise InvalidRequest(
                "your own `http` client was used before this process forked, so it shares its connections with "
                "another process: make it after the fork, or leave out `http`"
            )
        OWNERS[self.http] = os.getpid()


class BlockingHttp(_OwnHttp[httpx.Client]):
    def send(self, step: Send) -> Response | Failure:
        body = bytearray()
        try:
            with closing(self.http.send(self._request_of(step), stream=True)) as response:
                for chunk in response.iter_raw():
                    body += chunk
                    _check_deadline(step.until)
        except (httpx.TransportError, httpx.TooManyRedirects, ssl.SSLError, _DeadlinePassed) as error:
            return _failure_of(error, step)
        return _response_of(response, body, step)


class AsyncHttp(_OwnHttp[httpx.AsyncClient]):
    async def send(self, step: Send) -> Response | Failure:
        body = bytearray()
        try:
            async with aclosing(await self.http.send(self._request_of(step), stream=True)) as response:
                async for chunk in response.aiter_raw():
                    body += chunk
                    _check_deadline(step.until)
        except (httpx.TransportError, httpx.TooManyRedirects, ssl.SSLError, _DeadlinePassed) as error:
            return _failure_of(error, step)
        except RuntimeError as error:
            # A connection from an earlier event loop fails in this way. httpx drops it, so a later attempt succeeds.
            if "loop" not in str(error):
                raise
            return Failure("disconnected", "your own `http` client has a connection of another event loop")
        return _response_of(response, body, step)


class _DeadlinePassed(Exception):
    pass


class _Pieces(httpx.ByteStream):
    """Splits a body into pieces. httpx times each piece, so one large piece would make a slow upload time out."""

    def __init__(self, body: bytes, until: float) -> None:
        self._body, self._until = body, until

    def __iter__(self) -> Iterator[bytes]:
        for start in range(0, len(self._body), PIECE_BYTES):
            _check_deadline(self._until)
            yield self._body[start : start + PIECE_BYTES]

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for piece in self:
            yield piece


def _check_deadline(until: float) -> None:
    if time.monotonic() > until:
        raise _DeadlinePassed


def _response_of(response: httpx.Response, body: bytearray, step: Send) -> Response:
    if response.request.method != step.method:
        # The client has followed a redirect that turns a write into a read.
        return Response(response.history[0].status_code, {}, b"")
    is_http1 = response.extensions.get("http_version", b"").startswith(b"HTTP/1")
    return response_of(response.status_code, response.headers.raw, bytes(body), is_http1)


def _failure_of(error: Exception, step: Send) -> Failure:
    if refusal := refusal_in(error):
        return Failure("untrusted", refusal)
    match error:
        case _DeadlinePassed():
            return SLOW
        case httpx.PoolTimeout():
            return BUSY
        case httpx.ConnectError() | httpx.ConnectTimeout():
            return Failure("unreachable", f"cannot be reached ({str(error) or type(error).__name__})")
        case httpx.TimeoutException():
            return silence(step.answer_patience)
    return disconnection(error)
