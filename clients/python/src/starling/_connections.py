"""HTTP/1.1 with h11 on non-blocking sockets, for both clients.

An exchange yields whenever it has to wait, and `_waiting` waits for it. So a connection belongs to no thread and no
event loop. An exchange owns its connection, and returns it to the pool only after a complete answer. Any other end,
such as a cancellation, closes the connection, so that no later request can read this one's answer.
"""

import functools
import os
import select
import socket
import ssl
import time
import weakref
from collections import deque
from collections.abc import Generator, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, TypeVar
from urllib.parse import quote, urlsplit

import h11

from starling._security import Security, refusal_in
from starling._steps import SLOW, Failure, Response, Send, disconnection, response_of, silence

# The maximum number of idle connections to each node. Further connections are closed after their request.
MAX_IDLE_CONNECTIONS = 100
# A connection that has been idle for longer is not reused, because a firewall may have silently dropped it.
MAX_IDLE_SECONDS = 5.0
# The maximum size of a response's status line and headers.
MAX_HEAD_BYTES = 256 << 10
PIECE_BYTES = 64 << 10
# Limits the kernel's send buffer, which would otherwise take megabytes at once and hide an upload's progress.
MAX_UNSENT_BYTES = 32 << 10
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@dataclass(slots=True)
class Wait:
    """A step that waits for a socket. Its result says whether the socket became ready in time."""

    descriptor: int
    to_read: bool
    to_write: bool
    seconds: float
    other: "Wait | None" = None
    """A second socket that also ends the wait."""

    @property
    def sockets(self) -> "list[Wait]":
        return [self, self.other] if self.other else [self]

    def block(self, seconds: float) -> bool:
        if not hasattr(select, "poll"):
            readers = [wait.descriptor for wait in self.sockets if wait.to_read]
            writers = [wait.descriptor for wait in self.sockets if wait.to_write]
            return any(select.select(readers, writers, readers + writers, seconds))
        # Use `poll`, because `select` cannot handle descriptors above 1023.
        poll = select.poll()
        for wait in self.sockets:
            poll.register(wait.descriptor, select.POLLIN * wait.to_read | select.POLLOUT * wait.to_write)
        return bool(poll.poll(seconds * 1000))


@dataclass(frozen=True)
class Lookup:
    """A step that resolves a host name. Its result is that of `getaddrinfo`, or the `OSError`."""

    host: str
    port: int
    seconds: float


T = TypeVar("T")
Waits = Generator[Wait | Lookup, Any, T]


class Pool:
    """The idle connections of a client. It has no lock, because a fork would copy a held lock."""

    def __init__(self, nodes: Iterable[str], security: Security) -> None:
        self._security = security
        self._idle: dict[str, deque[_Connection]] = {node: deque() for node in nodes}
        self._closer = weakref.finalize(self, _close_all, list(self._idle.values()))
        # Do not close the pool at exit, because `atexit` handlers may still use the client.
        self._closer.atexit = False

    @property
    def is_open(self) -> bool:
        return self._closer.alive

    def exchange(self, step: Send) -> Waits[Response | Failure]:
        if not self.is_open:
            raise RuntimeError("the client has been closed")
        origin, idle = _origin_of(step.node), self._idle[step.node]
        tls = self._security.tls() if origin.is_secure else None
        connection, is_kept = None, False
        try:
            while (connection := _take(idle)) and not connection.is_reusable(tls):
                connection.close()
            connection = connection or (yield from _connect(origin, tls, step))
            response = yield from connection.exchange(origin, step)
            if connection.prepare_for_reuse():
                is_kept = True
                self._keep(idle, connection)
            return response
        except _Failed as failed:
            return failed.failure
        except (OSError, h11.RemoteProtocolError) as error:
            if refusal := refusal_in(error):
                return Failure("untrusted", refusal)
            return disconnection(error) if connection else Failure("unreachable", f"cannot be reached ({error})")
        finally:
            if connection and not is_kept:
                connection.close()

    def close(self) -> None:
        """Closes the idle connections. Connections that are in use are closed when their request ends."""
        self._closer()

    def _keep(self, idle: "deque[_Connection]", connection: "_Connection") -> None:
        idle.append(connection)
        # Another thread may empty the queue at any moment.
        with suppress(IndexError):
            while not self.is_open or len(idle) > MAX_IDLE_CONNECTIONS or idle[0].has_expired():
                idle.popleft().close()


@dataclass(frozen=True)
class _Origin:
    is_secure: bool
    host: str
    port: int
    host_header: bytes
    prefix: str


class _Failed(Exception):
    def __init__(self, failure: Failure) -> None:
        self.failure = failure


class _Connection:
    def __init__(self, sock: socket.socket) -> None:
        self._socket, self._process = sock, os.getpid()
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._tls: ssl.SSLContext | None = None
        self._idle_since = 0.0

    def connect(self, address: Any, seconds: float) -> Waits[None]:
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Not every system has this option.
        with suppress(AttributeError, OSError):
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, MAX_UNSENT_BYTES)
        with suppress(BlockingIOError):
            self._socket.connect(address)
        if not (yield from self._wait(seconds, to_write=True)):
            raise TimeoutError("the connection timed out")
        if code := self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))

    def start_tls(self, tls: ssl.SSLContext, host: str, step: Send) -> Waits[None]:
        self._tls = tls
        self._socket = secured = tls.wrap_socket(self._socket, server_hostname=host, do_handshake_on_connect=False)
        while True:
            try:
                return secured.do_handshake()
            except WOULD_BLOCK as blocked:
                to_read = isinstance(blocked, ssl.SSLWantReadError)
            if not (yield from self._wait(_allowed(step, step.patience), to_read=to_read, to_write=not to_read)):
                raise TimeoutError("the TLS handshake timed out")

    def exchange(self, origin: _Origin, step: Send) -> Waits[Response]:
        headers = [(b"host", origin.host_header), (b"user-agent", b"starling-python"), *step.headers]
        if step.body is not None:
            headers.append((b"content-length", b"%d" % len(step.body)))
        request = self._http.send(h11.Request(method=step.method, target=origin.prefix + step.target, headers=headers))
        if step.body:
            request += self._http.send(h11.Data(data=step.body))
        if (yield from self._upload(memoryview(request), step)):
            self._http.send(h11.EndOfMessage())
            seconds = _allowed(step, step.answer_patience)
            if not (yield from self._wait(seconds, to_read=True)):
                raise _Failed(silence(seconds))
        return (yield from self._download(step))

    def prepare_for_reuse(self) -> bool:
        if not (self._http.our_state is self._http.their_state is h11.DONE) or any(self._http.trailing_data):
            return False
        self._http.start_next_cycle()
        self._idle_since = time.monotonic()
        return True

    def is_reusable(self, tls: ssl.SSLContext | None) -> bool:
        """False after a fork, after a renewal of the certificates, or if the node has sent unexpected bytes."""
        if self._process != os.getpid() or self._tls is not tls or self.has_expired():
            return False
        return not Wait(self._socket.fileno(), to_read=True, to_write=False, seconds=0).block(0)

    def has_expired(self) -> bool:
        return time.monotonic() - self._idle_since > MAX_IDLE_SECONDS

    def close(self) -> None:
        """Closes the socket without a TLS shutdown, because a parent process may still use the connection."""
        self._socket.close()

    def _upload(self, rest: memoryview, step: Send) -> Waits[bool]:
        """Sends the request. Returns False if the server answered early, as it does for a body that is too large."""
        while rest:
            try:
                sent = self._socket.send(rest[:PIECE_BYTES])
            except WOULD_BLOCK:
                sent = 0
            except OSError:
                # The node's error response may have arrived before the connection was reset.
                if self._receive():
                    return False
                raise
            rest = rest[sent:]
            if not sent:
                if self._receive():
                    return False
                yield from self._wait_for_progress(step, step.patience, to_write=True)
        return True

    def _download(self, step: Send) -> Waits[Response]:
        head, pieces, has_begun = None, [], False
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                if has_begun and time.monotonic() > step.until:
                    raise _Failed(SLOW)
                if self._receive():
                    has_begun = True
                else:
                    yield from self._wait_for_progress(step, step.patience if has_begun else step.answer_patience)
            elif type(event) is h11.Response:
                head = event
            elif type(event) is h11.Data:
                pieces.append(event.data)
            elif type(event) is h11.EndOfMessage and head:
                return response_of(head.status_code, head.headers.raw_items(), b"".join(pieces), is_http1=True)
            elif type(event) is not h11.InformationalResponse:
                raise ConnectionAbortedError

    def _receive(self) -> bool:
        """Whether bytes, or the end of the stream, have arrived."""
        try:
            self._http.receive_data(self._socket.recv(PIECE_BYTES))
        except WOULD_BLOCK:
            return False
        return True

    def _wait_for_progress(self, step: Send, patience: float, to_write: bool = False) -> Waits[None]:
        seconds = _allowed(step, patience)
        if not (seconds and (yield from self._wait(seconds, to_read=True, to_write=to_write))):
            # If the deadline cut the wait short, the node counts as silent only after half of the patience.
            raise _Failed(SLOW if seconds < patience / 2 else silence(seconds))

    def _wait(self, seconds: float, to_read: bool = False, to_write: bool = False) -> Waits[bool]:
        is_ready: bool = yield Wait(self._socket.fileno(), to_read, to_write, seconds)
        # A greenlet can survive a fork in the middle of a request. The child must not use the parent's socket.
        if self._process != os.getpid():
            raise ConnectionAbortedError("the process has forked")
        return is_ready


def _take(idle: deque[_Connection]) -> _Connection | None:
    try:
        return idle.pop()
    except IndexError:
        return None


def _connect(origin: _Origin, tls: ssl.SSLContext | None, step: Send) -> Waits[_Connection]:
    try:
        addresses = socket.getaddrinfo(origin.host, origin.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        addresses = yield Lookup(origin.host, origin.port, _allowed(step, step.patience))
    failure = addresses if isinstance(addresses, OSError) else OSError("the name has no address")
    for family, kind, protocol, _, address in [] if isinstance(addresses, OSError) else addresses:
        connection, is_connected = None, False
        try:
            connection = _Connection(socket.socket(family, kind, protocol))
            # Split the patience, so that an address that drops packets leaves time for the other addresses.
            yield from connection.connect(address, _allowed(step, step.patience / min(len(addresses), 3)))
            is_connected = True
            if tls:
                yield from connection.start_tls(tls, origin.host, step)
            return connection
        except BaseException as error:
            if connection:
                connection.close()
            if is_connected or not isinstance(error, OSError):
                raise
            failure = error
    raise failure


def _allowed(step: Send, patience: float) -> float:
    return max(0.0, min(patience, step.until - time.monotonic()))


@functools.lru_cache(maxsize=1024)
def _origin_of(node: str) -> _Origin:
    parts = urlsplit(node)
    is_secure, host = parts.scheme == "https", (parts.hostname or "").encode("idna").decode()
    name = f"[{host}]" if ":" in host else host
    header = f"{name}:{parts.port}" if parts.port else name
    port = parts.port or (443 if is_secure else 80)
    return _Origin(is_secure, host, port, header.encode(), quote(parts.path, safe="/%:!$&'()*+,;="))


def _close_all(queues: Iterable[deque[_Connection]]) -> None:
    for idle in queues:
        while connection := _take(idle):
            connection.close()
