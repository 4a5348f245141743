"""Exact arithmetic and the single calls of locks, as steps."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TypeVar

from starling._errors import LockHeld, OutOfBounds, StarlingError
from starling._integrity import Unexpected
from starling._objects import expect_status, key_bytes
from starling._operations import Key, Operations, Ttl, identity_headers, seconds_of
from starling._retry import Request
from starling._steps import Response, Steps

T = TypeVar("T")
# The most seconds to read the holder of a lock for an error message.
HOLDER_TIMEOUT = 1.0


@dataclass(frozen=True)
class LockState:
    """What a read shows of a lock."""

    holder: str | None
    """None after a release. A holder that has stopped renewing stays until another one takes over."""
    token: int
    duration: float
    renewals: int


@dataclass(frozen=True)
class Added:
    """The result of `add_detailed`."""

    value: int
    ttl_ignored: bool
    """True if the requested TTL was not applied."""


def add(
    operations: Operations,
    key: Key,
    by: int = 1,
    *,
    min: int | None = None,
    max: int | None = None,
    ttl: Ttl | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[int]:
    """Adds to the decimal integer in the key, and returns the sum. Raises `OutOfBounds` if the sum passes a bound.

    A key without a value counts as 0, and only such a key takes the `ttl`.
    """
    steps = add_detailed(
        operations, key, by, min=min, max=max, ttl=ttl, idempotency_key=idempotency_key, timeout=timeout
    )
    return (yield from steps).value


def add_detailed(
    operations: Operations,
    key: Key,
    by: int = 1,
    *,
    min: int | None = None,
    max: int | None = None,
    ttl: Ttl | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[Added]:
    """Like `add`, and also reports a TTL that was not applied."""
    query = {"by": by, "min": min, "max": max, "ttl": seconds_of(ttl)}
    steps = _send(operations, "add", key, query, idempotency_key, timeout, _added_of)
    try:
        return (yield from steps)
    except OutOfBounds:
        bounds = f"min {'-2**63' if min is None else min}, max {'2**63 - 1' if max is None else max}"
        message = f"the sum would be out of bounds ({bounds}): nothing was added to {_describe(operations, key)}"
        raise OutOfBounds(message) from None


def try_acquire(
    operations: Operations,
    name: Key,
    holder: str,
    duration: float,
    *,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[int]:
    """Returns the fencing token, or raises `LockHeld`. Count the seconds of `duration` from before the first call."""
    deadline = operations.router.deadline(timeout)
    try:
        return (yield from send_acquire(operations, name, holder, duration, idempotency_key, timeout))
    except LockHeld as error:
        raise (yield from with_holder(operations, name, error, deadline.left())) from None


def send_acquire(
    operations: Operations,
    name: Key,
    holder: str,
    duration: float,
    idempotency_key: str | None,
    timeout: float | None = None,
) -> Steps[int]:
    """Like `try_acquire`, but does not read the holder, so that a poll is one request."""
    path, query = "lock/acquire", {"holder": holder, "duration": duration}
    steps = _send(operations, path, name, query, idempotency_key, timeout, lambda done: _number_of(done, "token"))
    try:
        return (yield from steps)
    except LockHeld:
        raise LockHeld(f"the lock is held: {_describe(operations, name)}") from None


def with_holder(operations: Operations, name: Key, error: LockHeld, left: float = HOLDER_TIMEOUT) -> Steps[LockHeld]:
    """A refusal does not name the holder. The error stays as it is if the lock is free by now, or cannot be read."""
    try:
        state = yield from show(operations, name, timeout=min(left, HOLDER_TIMEOUT))
    except StarlingError:
        return error
    return LockHeld(f"{error} has the holder {state.holder!r}") if state and state.holder else error


def renew(operations: Operations, name: Key, token: int, *, timeout: float | None = None) -> Steps[None]:
    """Keeps the lock for another duration, counted from before this call. Raises `LockLost`."""
    return _send(operations, "lock/renew", name, {"token": token}, None, timeout, _expect_no_content)


def release(operations: Operations, name: Key, token: int, *, timeout: float | None = None) -> Steps[None]:
    """Frees the lock. Raises `LockLost` if another holder has taken over."""
    return _send(operations, "lock/release", name, {"token": token}, None, timeout, _expect_no_content)


def show(operations: Operations, name: Key, *, timeout: float | None = None) -> Steps[LockState | None]:
    """Reads a lock. None if it was never acquired, or was deleted."""
    value = (yield from operations.get(name, timeout=timeout)).value
    if value is None:
        return None
    lock = json.loads(value)
    return LockState(lock["holder"], lock["token"], lock["duration_ms"] / 1000, lock["renewals"])


def _send(
    operations: Operations,
    path: str,
    key: Key,
    arguments: Mapping[str, object],
    idempotency_key: str | None,
    timeout: float | None,
    parse: Callable[[Response], T],
) -> Steps[T]:
    # The path implies the other types, and older nodes refuse the parameter.
    named_type = operations.type if operations.type == "ordered-strict" else None
    query = {"type": named_type, "bucket": operations.bucket, "key": key_bytes(key), **arguments}
    headers = identity_headers(idempotency_key)
    request = Request("POST", f"/v1/{path}", query, headers, b"", feature="strict buckets", is_strict=True)
    return operations.router.send(request, operations.router.deadline(timeout), parse)


def _describe(operations: Operations, key: Key) -> str:
    return f"{key!r} in the bucket {operations.bucket!r}"


def _added_of(response: Response) -> Added:
    return Added(_number_of(response, "value"), "x-starling-ttl-ignored" in response.headers)


def _number_of(response: Response, name: str) -> int:
    expect_status(response, 200)
    number = json.loads(response.body)[name]
    if not isinstance(number, int):
        raise Unexpected(f"the {name} in the answer is not an integer")
    return number


def _expect_no_content(response: Response) -> None:
    expect_status(response, 204)
