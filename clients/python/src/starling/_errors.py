"""The errors differ in what the caller can do next. No message contains a value or a secret."""

from typing import Any


class StarlingError(Exception):
    """The base of all errors.

    Nothing was written, unless it is an `OutcomeUnknown`, an `IncrementUnknown`, an `IncrementNotReplicated` or the
    `BulkError` of a `put_many`.
    """

    action: int | None = None
    """The position of a transaction's failed action, from 0."""


class InvalidRequest(StarlingError):
    """The request is invalid. Change it, because a retry would fail again."""


class NoSuchIndex(InvalidRequest):
    """The bucket has no index of this name. Each bucket type and each region has its own indexes."""


class IndexExists(InvalidRequest):
    """An index of this name has other fields. Drop that index, or choose another name."""


class Denied(StarlingError):
    """Authentication failed, the user lacks a permission, or a certificate was refused. A retry would fail again."""


class ConditionNotMet(StarlingError):
    """The condition of a write was not met. Read the key again, and decide whether to retry."""


class OutOfBounds(StarlingError):
    """The sum of an add would pass a bound, so nothing was added."""


class NameInUse(StarlingError):
    """A transaction with other actions has used this name."""

    committed: bool = False
    """Whether that other transaction has committed. If so, a new name could apply the same change twice."""


class LockHeld(StarlingError):
    """Another holder has the lock. Try again later."""


class LockLost(StarlingError):
    """The lock is no longer held. Stop the work that it protects."""


class CursorExpired(StarlingError):
    """The changes after the cursor of a watch are no longer kept. Watch again with `start="start"`."""


class UnresolvedSiblings(StarlingError):
    """The key has several values. Give the bucket a `resolve` function, or call its `ensure_overwriting`."""


class NotJson(StarlingError):
    """The stored value is not JSON. Read it as text or bytes."""


class Unavailable(StarlingError):
    """No node served the request before the deadline. Try again later."""


class QuorumNotMet(Unavailable):
    """Too few replicas answered a read, or a listing may be incomplete. Try again when more nodes are up."""


class TooFewPrimaries(QuorumNotMet):
    """Too few primaries of the key are up, so nothing was stored. Try again later, or write with `sloppy=True`."""


class UnexpectedAnswer(Unavailable):
    """The answer to a read was changed on its way, or is not from a node. Check the address, and any proxy."""


class KeyBusy(Unavailable):
    """Transactions have blocked a key until the deadline. Try again later."""


class IndexBuilding(Unavailable):
    """Too few nodes have built the index, or its build makes no progress. The nodes keep building."""


class OutcomeUnknown(StarlingError):
    """A write may have been applied. Repeating it with `idempotency_key` is safe."""

    def __init__(self, message: str, idempotency_key: str) -> None:
        # Pass both arguments on, so that they are in `args` and the error can be pickled.
        super().__init__(message, idempotency_key)
        self.idempotency_key = idempotency_key

    def __str__(self) -> str:
        return str(self.args[0])


class RequestForgotten(OutcomeUnknown):
    """The key no longer knows whether it has applied this write, or a restore may have undone the write.

    Read the key, because no retry can tell.
    """


class ConcurrentWrite(OutcomeUnknown):
    """A conditional write is stored, but a concurrent write may have won. Read the key, and resolve its siblings.

    This is not a `ConditionNotMet`, because repeating an `update` could apply its change twice.
    """


class RegionsNotMet(OutcomeUnknown):
    """The write is durable in its own region, but too few other regions have confirmed it.

    To wait again, repeat the write with its `idempotency_key`. A repeated `update` would apply its change twice.
    """


class IncrementNotReplicated(StarlingError):
    """An increment has counted in its own region, but too few other regions have confirmed it. Do not repeat it."""


class IncrementUnknown(StarlingError):
    """An update with an increment was applied once or not at all. Repeating it may count the increment twice.

    This is not an `OutcomeUnknown`, so that code which repeats those writes does not repeat an increment.
    """


class BulkError(StarlingError):
    """Some keys of a `get_many` or a `put_many` have failed. The others may have succeeded, so retry only the failed.

    This is not an `Unavailable`, so that code which repeats those calls does not repeat the successful writes.
    """

    def __init__(self, message: str, results: list[Any]) -> None:
        # Keep the results out of `args`, because `repr` would show their values.
        super().__init__(message)
        self.results = results
        """The result or the error of each key, in order."""

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (str(self), self.results), vars(self)
