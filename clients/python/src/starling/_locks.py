"""Buckets of locks, and the context managers that renew a lock in a thread or in a task."""

import asyncio
import math
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

from starling._buckets import AsyncHandle, Handle, awaitable, blocking
from starling._lease import Lease, acquire
from starling._operations import Key
from starling._strict_operations import release, renew, show, try_acquire
from starling._waiting import within

# Timers stop during a suspend, so a wait reads the clock of its lease again after this many seconds.
CHECK_INTERVAL = 1.0


class _Guard:
    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    @property
    def token(self) -> int:
        """The fencing token. The protected resource should refuse a token below the highest that it has seen."""
        return self._lease.token

    @property
    def is_held(self) -> bool:
        """False once the lock is lost or released."""
        return self._lease.left() > 0

    def check(self) -> None:
        """Raises `LockLost` unless the lock is held."""
        if not self.is_held:
            raise self._lease.lost()

    def _waits(self, timeout: float) -> Iterator[float]:
        """Each wait ends with the lease, so that a renewal that hangs cannot hide the loss."""
        end = time.monotonic() + timeout
        while (seconds := min(self._lease.left(), end - time.monotonic(), CHECK_INTERVAL)) > 0:
            yield seconds


class LockGuard(_Guard):
    """A lock that `Locks.lock` has acquired."""

    def __init__(self, lease: Lease, ended: threading.Event) -> None:
        super().__init__(lease)
        self._ended = ended

    def wait_lost(self, timeout: float = math.inf) -> bool:
        """Waits until the lock is lost or released. False if it is still held after `timeout` seconds."""
        for seconds in self._waits(timeout):
            self._ended.wait(seconds)
        return not self.is_held


class AsyncLockGuard(_Guard):
    """A lock that `AsyncLocks.lock` has acquired."""

    def __init__(self, lease: Lease, ended: asyncio.Event) -> None:
        super().__init__(lease)
        self._ended = ended

    async def wait_lost(self, timeout: float = math.inf) -> bool:
        """See `LockGuard.wait_lost`."""
        for seconds in self._waits(timeout):
            await within(seconds, self._ended.wait(), otherwise=None)
        return not self.is_held


class Locks(Handle):
    """A bucket of locks. `Client.locks` returns it."""

    try_acquire = blocking(try_acquire)
    renew = blocking(renew)
    release = blocking(release)
    show = blocking(show)

    @contextmanager
    def lock(
        self, name: Key, *, holder: str | None = None, duration: float = 15.0, wait: float = 60.0
    ) -> Iterator[LockGuard]:
        """Holds a lock during a `with` block, and renews it in a thread. Locks are not reentrant.

        A lost lock does not interrupt the block. The end of the block then raises `LockLost`.

        Args:
            holder: A label for people. Default: the host name and the process id.
            duration: The seconds for which the lock lasts without a renewal, from 1 to 3,600.
            wait: The seconds after which the call gives up with its last error, usually `LockHeld`.
        """
        lease, ended = self._client._run(acquire(self._operations, name, holder, duration, wait)), threading.Event()
        renewer = threading.Thread(target=self._keep, args=(lease, ended), name="starling-lock", daemon=True)
        renewer.start()
        try:
            yield LockGuard(lease, ended)
        finally:
            was_held = lease.end()
            ended.set()
            self._client._run(lease.release())
            renewer.join()
        if not was_held:
            raise lease.lost()

    def _keep(self, lease: Lease, ended: threading.Event) -> None:
        while lease.left() and not ended.wait(lease.until_renewal()):
            self._client._run(lease.renew())
        ended.set()


class AsyncLocks(AsyncHandle):
    """`Locks` for asyncio. `AsyncClient.locks` returns it."""

    try_acquire = awaitable(try_acquire)
    renew = awaitable(renew)
    release = awaitable(release)
    show = awaitable(show)

    @asynccontextmanager
    async def lock(
        self, name: Key, *, holder: str | None = None, duration: float = 15.0, wait: float = 60.0
    ) -> AsyncIterator[AsyncLockGuard]:
        """See `Locks.lock`. A task renews the lock, so a blocked event loop loses the lock."""
        lease, ended = await self._client._run(acquire(self._operations, name, holder, duration, wait)), asyncio.Event()
        renewer = asyncio.create_task(self._keep(lease, ended))
        try:
            yield AsyncLockGuard(lease, ended)
        finally:
            was_held = lease.end()
            ended.set()
            renewer.cancel()
            await self._client._run(lease.release())
            await asyncio.wait([renewer])
        if not was_held:
            raise lease.lost()

    async def _keep(self, lease: Lease, ended: asyncio.Event) -> None:
        while lease.left():
            await asyncio.sleep(lease.until_renewal())
            await self._client._run(lease.renew())
        ended.set()
