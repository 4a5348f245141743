"""Decides for how long a holder has its lock, and when the holder polls and renews. All times are in seconds.

The holder counts the duration from before it sends a request, so the holder gives up before any rival can take over.
"""

import os
import random
import socket
import sys
import time
from contextlib import suppress
from dataclasses import dataclass

from starling._errors import (
    InvalidRequest,
    LockHeld,
    LockLost,
    OutcomeUnknown,
    RequestForgotten,
    StarlingError,
    Unavailable,
)
from starling._operations import Key, Operations
from starling._steps import Sleep, Steps
from starling._strict_operations import release, renew, send_acquire, with_holder

MAX_RENEWAL_TIMEOUT = 5.0


class Lease:
    def __init__(self, operations: Operations, name: Key, token: int, duration: float, sent: float) -> None:
        self.token = token
        self._operations, self._name, self._duration, self._sent = operations, name, duration, sent
        self._has_ended = False
        self._failure: Exception | None = None

    def left(self) -> float:
        """The remaining time. Once this is 0 it stays 0, even if a late renewal succeeds."""
        left = self._sent + self._duration - _now()
        if left <= 0:
            self._has_ended = True
        return 0.0 if self._has_ended else left

    def until_renewal(self) -> float:
        return max(self.left() - self._duration * 2 / 3, min(_pause(), self._duration / 20))

    def lost(self) -> LockLost:
        error = LockLost("the lock is no longer held: stop the work that it protects")
        error.__cause__ = self._failure
        return error

    def renew(self) -> Steps[None]:
        sent, left = _now(), self.left()
        if not left:
            return
        timeout = min(left, _renewal_timeout(self._duration))
        try:
            yield from renew(self._operations, self._name, self.token, timeout=timeout)
        except LockLost as error:
            self._failure, self._has_ended = error, True
        except Exception as error:
            # No caller would see the error, which may also come from a `token` function. The next renewal may succeed.
            self._failure = error
        else:
            if self.left():
                self._failure, self._sent = None, sent

    def end(self) -> bool:
        """Returns whether the lock was held until now."""
        was_held, self._has_ended = self.left() > 0, True
        return was_held

    def release(self) -> Steps[None]:
        # After a failure, rivals only have to wait for the duration.
        with suppress(StarlingError):
            yield from release(self._operations, self._name, self.token)


def acquire(operations: Operations, name: Key, holder: str | None, duration: float, wait: float) -> Steps[Lease]:
    if not isinstance(duration, (int, float)):
        raise InvalidRequest("duration is a number of seconds, from 1 to 3,600")
    if not wait >= 0:
        raise InvalidRequest("wait is a number of seconds, from 0 to math.inf")
    holder = f"{socket.gethostname()}:{os.getpid()}" if holder is None else holder
    end, claim = _now() + wait, _Claim()
    while True:
        try:
            return (yield from _acquire_once(operations, name, holder, duration, claim))
        except (LockHeld, LockLost, Unavailable, OutcomeUnknown) as error:
            if (left := end - _now()) <= 0:
                if isinstance(error, LockHeld):
                    raise (yield from with_holder(operations, name, error)) from None
                raise
            if isinstance(error, LockHeld | LockLost | RequestForgotten):
                claim = _Claim()
            elif isinstance(error, OutcomeUnknown) and claim.token is None:
                claim.idempotency_key = error.idempotency_key
        yield Sleep(min(_pause(), left))


@dataclass
class _Claim:
    """An acquire that may have been granted. Reusing its id or token keeps the client from awaiting its own lease."""

    sent: float = 0.0
    """The time before the first attempt."""
    idempotency_key: str | None = None
    token: int | None = None


def _acquire_once(operations: Operations, name: Key, holder: str, duration: float, claim: _Claim) -> Steps[Lease]:
    if claim.token is None:
        if claim.idempotency_key is None:
            claim.sent = _now()
        claim.token = yield from send_acquire(operations, name, holder, duration, claim.idempotency_key)
    sent = claim.sent
    # A failover may have used up most of the duration.
    if _now() - sent > duration / 3:
        sent = _now()
        yield from renew(operations, name, claim.token, timeout=_renewal_timeout(duration))
    lease = Lease(operations, name, claim.token, duration, sent)
    if not lease.left():
        raise LockLost("the lock ran out before the answer arrived: raise the duration")
    return lease


def _now() -> float:
    """Counts a suspend, during which a rival can take over. On Linux and macOS, `time.monotonic` does not."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW)
    return time.monotonic()


def _renewal_timeout(duration: float) -> float:
    """Two renewals must fit into a lease, because a load balancer can send the first renewal to a paused node."""
    return min(duration / 3, MAX_RENEWAL_TIMEOUT)


def _pause() -> float:
    return random.uniform(0.025, 0.25)
