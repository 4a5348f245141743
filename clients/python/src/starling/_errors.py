"""The errors differ in what the caller can do next. No message contains a value or a secret."""


class StarlingError(Exception):
    """The base of all errors. Nothing was written, unless it is an `OutcomeUnknown`."""


class InvalidRequest(StarlingError):
    """Change the request: repeating it fails again."""


class Denied(StarlingError):
    """The login failed, the user lacks a right, or a certificate was refused. Repeating it fails again."""


class ConditionNotMet(StarlingError):
    """Read the key again, and decide again."""


class UnresolvedSiblings(StarlingError):
    """The key has several values. Give the bucket a `resolve` function, or merge `Fetched.siblings`."""


class Unavailable(StarlingError):
    """No node served the request before the deadline. Try again later."""


class QuorumNotMet(Unavailable):
    """Too few replicas answered a read. Try again when more nodes are up, or ask for fewer."""


class UnexpectedAnswer(Unavailable):
    """The answer to a read was changed on its way, or is not from a node. Check the address, and any proxy."""


class OutcomeUnknown(StarlingError):
    """A write may have been applied. Repeating it with `idempotency_key` is safe."""

    def __init__(self, message: str, idempotency_key: str) -> None:
        # Both are in `args`, so that the error can be pickled.
        super().__init__(message, idempotency_key)
        self.idempotency_key = idempotency_key

    def __str__(self) -> str:
        return str(self.args[0])
