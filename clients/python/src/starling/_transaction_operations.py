"""The actions of a transaction, and the steps that commit them or read a snapshot."""

import json
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

from starling._buckets import AsyncStrictBucket, StrictBucket
from starling._bulk import blob_of, json_of, value_fields
from starling._errors import ConditionNotMet, InvalidRequest, StarlingError
from starling._failover import Failover
from starling._integrity import Unexpected
from starling._objects import Fetched, Value, expect_status, json_siblings_of, key_bytes
from starling._operations import (
    JSON_CONTENT,
    Key,
    Ttl,
    check_strict_context,
    identity_headers,
    seconds_of,
    updated_headers,
)
from starling._retry import TRANSACT_PATH, Deadline, Request, Router, conflict_pause
from starling._steps import Response, Sleep, Steps

if TYPE_CHECKING:
    # Python 3.10 lacks `typing.Unpack`. Type checkers know this module even if it is not installed.
    from typing_extensions import Unpack

FEATURE = "transactions"
NOT_READ = Fetched((), None)

AnyStrictBucket = StrictBucket | AsyncStrictBucket
Keys = Iterable[tuple[AnyStrictBucket, Key]]


class _Address(NamedTuple):
    type: str | None
    bucket: str
    key: bytes

    def fields(self) -> dict[str, object]:
        return {"type": self.type, "bucket": self.bucket, "key": blob_of(self.key)}


FieldsOfActions = dict[_Address, dict[str, Any]]


class _Conditions(TypedDict, total=False):
    context: str | None
    if_absent: bool
    if_exists: bool


class Actions:
    """Collects up to 100 actions on distinct keys. Its methods send nothing.

    Each action takes conditions. `context` requires that the key is unchanged since the read of that context.
    `if_absent` requires that the key has no value, and `if_exists` that it has one.
    """

    def __init__(self, router: Router | Failover, reads: Mapping[_Address, Fetched] | None = None) -> None:
        self._router = router
        self._reads = reads or {}
        self._has_ended = False
        self._actions: FieldsOfActions = {}

    def put(
        self,
        bucket: AnyStrictBucket,
        key: Key,
        value: Value,
        *,
        ttl: Ttl | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        metadata: Mapping[str, str] | None = None,
        **conditions: "Unpack[_Conditions]",
    ) -> None:
        """Replaces the key's value. The options of the value are those of `Bucket.put`.

        A key that `transact_with` has read keeps its expiry and all fields that are not given, as in `Bucket.update`.
        """
        read = self._reads.get(_address_of(self._router, bucket, key), NOT_READ)
        if ttl is None and read.exists:
            ttl = "keep"
        fields = value_fields(value, ttl, updated_headers(read, value, content_type, metadata, content_encoding))
        self._push("put", bucket, key, fields | _conditions(**conditions))

    def delete(self, bucket: AnyStrictBucket, key: Key, **conditions: "Unpack[_Conditions]") -> None:
        """Deletes the key's value, if it has one."""
        self._push("delete", bucket, key, _conditions(**conditions))

    def add(
        self,
        bucket: AnyStrictBucket,
        key: Key,
        by: int = 1,
        *,
        min: int | None = None,
        max: int | None = None,
        ttl: Ttl | None = None,
        **conditions: "Unpack[_Conditions]",
    ) -> None:
        """Like `StrictBucket.add`, but returns no sum. The commit raises `OutOfBounds` if the sum passes a bound."""
        if not isinstance(by, int):
            raise TypeError(f"an amount is an int, not {type(by).__name__}")
        fields = {"by": by, "min": min, "max": max, "ttl": None if ttl is None else str(seconds_of(ttl))}
        self._push("add", bucket, key, fields | _conditions(**conditions))

    def check(self, bucket: AnyStrictBucket, key: Key, **conditions: "Unpack[_Conditions]") -> None:
        """Checks a condition on a key, and leaves the key unchanged."""
        self._push("check", bucket, key, _conditions(**conditions))

    def _push(self, action: str, bucket: AnyStrictBucket, key: Key, fields: Mapping[str, object]) -> None:
        self._check_open()
        address = _address_of(self._router, bucket, key)
        if address in self._actions:
            raise InvalidRequest(f"action {len(self._actions) + 1} has the key of an earlier action: combine the two")
        self._actions[address] = {"action": action, **_without_none(fields)}

    def _end(self) -> FieldsOfActions:
        self._check_open()
        self._has_ended = True
        return self._actions

    def _check_open(self) -> None:
        if self._has_ended:
            raise InvalidRequest("this transaction has ended: begin a new one")


class ReadAndRetry:
    """The rounds of one `transact_with`. The client calls the application's function between `read` and `commit`."""

    def __init__(self, router: Router | Failover, keys: Keys, timeout: float | None) -> None:
        self._router, self._deadline = router, router.deadline(timeout)
        self._addresses = _addresses_of(router, keys)
        self._reads: dict[_Address, Fetched] = {}
        self._conflicts, self._began = 0, 0.0

    def read(self) -> Steps[tuple[list[Fetched], Actions]]:
        """Returns the arguments of the application's function."""
        self._began = time.monotonic()
        values = yield from _read(self._router, self._addresses, self._deadline)
        self._reads = dict(zip(self._addresses, values, strict=True))
        return values, Actions(self._router, self._reads)

    def commit(self, collected: Actions) -> Steps[bool]:
        """Returns False, after a pause, if a key that was read has changed."""
        actions = collected._end()
        if not actions:
            return True
        for address, read in self._reads.items():
            if actions.setdefault(address, {"action": "check"}).setdefault("context", read.context) != read.context:
                raise InvalidRequest("transact_with sets the context of each key that it has read: leave yours out")
        try:
            yield from commit(self._router, actions, self._deadline)
            return True
        except StarlingError as error:
            if error.action is None:
                raise
            is_conflict = isinstance(error, ConditionNotMet) and self._has_changed(*list(actions.items())[error.action])
            if not is_conflict and not (yield from self._is_outdated()):
                raise
        self._conflicts += 1
        pause = conflict_pause(self._conflicts, time.monotonic() - self._began, self._deadline)
        # Give up now, because a commit that begins just before the deadline would end with an unknown outcome.
        if pause + self._deadline.patience >= self._deadline.left():
            raise ConditionNotMet("other writers have changed the keys in every round. Nothing was done: try again.")
        yield Sleep(pause)
        return False

    def _is_outdated(self) -> Steps[bool]:
        """The failed action may have been computed from an outdated value."""
        values = yield from _read(self._router, self._addresses, self._deadline)
        return [value.context for value in values] != [read.context for read in self._reads.values()]

    def _has_changed(self, address: _Address, failed: Mapping[str, object]) -> bool:
        """If the snapshot met the application's own condition, only a change of the key can have failed the action."""
        read = self._reads.get(address)
        return read is not None and not failed.get("if_absent" if read.exists else "if_exists")


def commit(
    router: Router | Failover,
    actions: FieldsOfActions,
    deadline: Deadline,
    name: str | None = None,
    idempotency_key: str | None = None,
) -> Steps[bool]:
    """Returns whether an earlier request with this id or name has committed."""
    if not actions:
        return False
    body = _without_none({"name": name, "actions": [address.fields() | fields for address, fields in actions.items()]})
    headers = JSON_CONTENT | identity_headers(idempotency_key)
    request = Request("POST", TRANSACT_PATH, {}, headers, json_of(body), feature=FEATURE, is_strict=True)
    return (yield from router.send(request, deadline, _is_repeated))


def snapshot(router: Router | Failover, keys: Keys, timeout: float | None) -> Steps[list[Fetched]]:
    return _read(router, _addresses_of(router, keys), router.deadline(timeout))


def _read(router: Router | Failover, addresses: Sequence[_Address], deadline: Deadline) -> Steps[list[Fetched]]:
    def parse(response: Response) -> list[Fetched]:
        expect_status(response, 200)
        results = json.loads(response.body)["results"]
        if len(results) != len(addresses) or not all(result["context"] for result in results):
            raise Unexpected("the answer does not have the results of the requested keys")
        return [Fetched(json_siblings_of(result["siblings"]), result["context"]) for result in results]

    body = json_of({"keys": [address.fields() for address in addresses]})
    return router.send(Request("POST", "/v1/snapshot", {}, JSON_CONTENT, body, feature=FEATURE), deadline, parse)


def _is_repeated(response: Response) -> bool:
    expect_status(response, 200)
    match json.loads(response.body):
        case {"committed": True, "repeated": bool(repeated)}:
            return repeated
    raise Unexpected("the answer is not the outcome of a transaction")


def _addresses_of(router: Router | Failover, keys: Keys) -> list[_Address]:
    pairs = list(keys)
    if not all(isinstance(pair, tuple | list) and len(pair) == 2 for pair in pairs):
        raise TypeError("the keys are a list of (bucket, key) pairs: for one key, pass [(bucket, key)]")
    return [_address_of(router, *pair) for pair in pairs]


def _address_of(router: Router | Failover, bucket: AnyStrictBucket, key: Key) -> _Address:
    # Another client's bucket may belong to another cluster.
    if not isinstance(bucket, AnyStrictBucket) or bucket._operations.router is not router:
        raise TypeError("transactions and snapshots take buckets from `strict` or `ordered_strict` of the same client")
    return _Address(bucket._operations.type, bucket._operations.bucket, key_bytes(key))


def _conditions(context: str | None = None, if_absent: bool = False, if_exists: bool = False) -> dict[str, object]:
    check_strict_context(context)
    return {"context": context, "if_absent": if_absent or None, "if_exists": if_exists or None}


def _without_none(fields: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}
