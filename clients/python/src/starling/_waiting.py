"""Waits for the sockets of an exchange, blocking or with asyncio."""

import asyncio
import socket
import threading
from collections import defaultdict, deque
from collections.abc import Awaitable
from contextlib import closing
from typing import Any, TypeVar, cast

from starling._connections import Lookup, Wait, Waits
from starling._steps import BUSY, Failure

T = TypeVar("T")


def run_blocking(waits: Waits[T]) -> T:
    result: Any = None
    with closing(waits):
        while True:
            try:
                step = waits.send(result)
            except StopIteration as end:
                return cast(T, end.value)
            result = step.block(step.seconds) if isinstance(step, Wait) else _addresses_of(step)


async def run_async(waits: Waits[T]) -> T:
    result: Any = None
    with closing(waits):
        while True:
            try:
                step = waits.send(result)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Wait):
                result = await _is_ready(step)
            else:
                late = TimeoutError("the lookup of its name timed out")
                result = await within(step.seconds, asyncio.to_thread(_addresses_of, step), late)


async def within(seconds: float, work: Awaitable[T], otherwise: Any) -> Any:
    """Awaits with a timeout. Replaces `asyncio.wait_for`, which can swallow a cancellation before Python 3.12."""
    task = asyncio.ensure_future(work)
    try:
        done, _ = await asyncio.wait([task], timeout=seconds)
        return task.result() if done else otherwise
    finally:
        task.cancel()


class Slots:
    """Limits the requests of one event loop to one node. The others wait in order."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: deque[asyncio.Future[Failure | None]] = deque()

    async def acquire(self, seconds: float) -> Failure | None:
        """Waits for a slot. Returns None once the caller has the slot, or else the reason for the failure."""
        if self._free:
            self._free -= 1
            return None
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[Failure | None] = loop.create_future()
        self._waiting.append(turn)
        timer = loop.call_later(seconds, _settle, turn, BUSY)
        try:
            return await turn
        except asyncio.CancelledError:
            if not turn.cancelled() and turn.result() is None:
                self.release()
            raise
        finally:
            timer.cancel()

    def release(self) -> None:
        while self._waiting:
            if _settle(self._waiting.popleft(), None):
                return
        self._free += 1

    def dismiss_waiting(self, failure: Failure) -> None:
        """Lets the waiting requests choose another node, so that they do not all wait for a failed node in turn."""
        while self._waiting:
            _settle(self._waiting.popleft(), Failure("unreachable", f"another request failed: {failure.reason}"))


class SlotsOfNodes(threading.local):
    """The slots of each node. Each event loop has its own, and a thread runs one loop at a time."""

    def __init__(self, count: int) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._slots: defaultdict[str, Slots] = defaultdict(lambda: Slots(count))

    def of(self, node: str) -> Slots:
        if self._loop is not (loop := asyncio.get_running_loop()):
            self._loop = loop
            self._slots.clear()
        return self._slots[node]


def _addresses_of(step: Lookup) -> list[Any] | OSError:
    try:
        return socket.getaddrinfo(step.host, step.port, type=socket.SOCK_STREAM)
    except OSError as error:
        return error


async def _is_ready(step: Wait) -> bool:
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[bool] = loop.create_future()
    try:
        for wait in step.sockets:
            if wait.to_read:
                loop.add_reader(wait.descriptor, _settle, ready, True)
            if wait.to_write:
                loop.add_writer(wait.descriptor, _settle, ready, True)
    except NotImplementedError:
        # The default event loop on Windows cannot watch a socket, so wait in a thread.
        return await asyncio.to_thread(step.block, step.seconds)
    timer = loop.call_later(step.seconds, _settle, ready, False)
    try:
        # Check the socket again after a timeout, because a busy loop may see the timer before an answer that has
        # arrived.
        return await ready or step.block(0)
    finally:
        timer.cancel()
        for wait in step.sockets:
            if wait.to_read:
                loop.remove_reader(wait.descriptor)
            if wait.to_write:
                loop.remove_writer(wait.descriptor)


def _settle(future: asyncio.Future[T], result: T) -> bool:
    """Sets the result of a future. Returns False if the future is already done."""
    if future.done():
        return False
    future.set_result(result)
    return True
