"""Gets and writes of many keys, as steps.

The keys are sent in batches, one batch after another. `Router.send` repeats a batch as it repeats any request, but each
repetition contains only the keys that may be retried. Each key keeps its own list of failures, so it gets the error
that a single request would get.
"""

import base64
import json
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any, Generic, Literal, Protocol, TypeVar, overload

from starling._errors import BulkError, ConditionNotMet, InvalidRequest, OutcomeUnknown, StarlingError, Unavailable
from starling._integrity import Unexpected
from starling._objects import Fetched, Value, Written, bytes_of, field_of, json_siblings_of, key_bytes, moment_of
from starling._operations import (
    Key,
    Operations,
    Quorum,
    Ttl,
    check_strict_context,
    identity_headers,
    seconds_of,
    value_headers,
)
from starling._retry import FINAL_ERRORS, IDEMPOTENCY_KEY, NOT_APPLIED, Request, error_of
from starling._steps import Failure, Response, Steps

MAX_KEYS = 1000
# The most bytes of JSON in a batch, unless it has only one key. By default, nginx refuses a body above 1 MiB.
MAX_BYTES = 1_000_000
# The result of every delete. A node without bulk requests reports nothing else about a delete.
DELETED = Written(None, 0, None)

T = TypeVar("T")
Reads = TypeVar("Reads", covariant=True)
ReadsOrErrors = TypeVar("ReadsOrErrors", covariant=True)


@dataclass(frozen=True)
class Put:
    """One put of `put_many`. The fields are the arguments of `put`."""

    key: Key
    value: Value = field(repr=False)
    _: KW_ONLY
    context: str | None = None
    if_absent: bool = False
    if_unchanged: bool = False
    ttl: Ttl | None = None
    content_type: str | None = None
    content_encoding: str | None = None
    metadata: Mapping[str, str] | None = None
    idempotency_key: str | None = None


@dataclass(frozen=True)
class Delete:
    """One delete of `put_many`. It needs a context, so that a delayed attempt cannot delete later writes."""

    key: Key
    context: str | None
    """From a read, or from an entry of a scan, a range or a query. None is refused."""
    _: KW_ONLY
    if_unchanged: bool = False
    idempotency_key: str | None = None


class GetMany(Protocol[Reads, ReadsOrErrors]):
    """The type of the method `get_many`. Its results include errors only with `return_errors`."""

    @overload
    def __call__(
        self,
        keys: Iterable[Key],
        *,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
        return_errors: Literal[False] = False,
    ) -> Reads: ...

    @overload
    def __call__(
        self,
        keys: Iterable[Key],
        *,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
        return_errors: bool,
    ) -> ReadsOrErrors: ...


def get_many(
    operations: Operations,
    keys: Iterable[Key],
    *,
    r: Quorum | None = None,
    pr: Quorum | None = None,
    sloppy: bool = False,
    timeout: float | None = None,
    return_errors: bool = False,
) -> Steps[list[Fetched | StarlingError]]:
    """Reads any number of keys, and returns their results in order. `timeout` is for each batch.

    If keys fail, the call ends with a `BulkError` that has all results. With `return_errors`, it returns those results.
    """
    if isinstance(keys, str | bytes):
        raise TypeError("`keys` is a list of keys, not one key")
    pr = operations.primaries(pr, sloppy)

    def parse(result: Any) -> Fetched:
        return Fetched(json_siblings_of(result["siblings"]), result["context"], operations.resolve)

    def get(item: _Item[Fetched]) -> Steps[Fetched]:
        return operations.get(item.key, r=r, pr=pr, timeout=timeout)

    items = [_Item(key, json_of(blob_of(key)), parse, get) for key in map(key_bytes, keys)]
    results = yield from _run(operations, "/v1/get-many", "keys", {"r": r, "pr": pr}, items, timeout)
    return results if return_errors else _checked(results, "reads")


def put_many(
    operations: Operations,
    writes: Iterable[Put | Delete | tuple[Key, Value]],
    *,
    w: Quorum | None = None,
    pw: Quorum | None = None,
    sloppy: bool = False,
    regions: int | None = None,
    timeout: float | None = None,
    return_errors: bool = False,
) -> Steps[list[Written | StarlingError]]:
    """Puts and deletes any number of keys. Returns a `Written` or a `ConditionNotMet` for each write, in order.

    After any other error, the call ends with a `BulkError` that has all results. With `return_errors`, it returns
    those results.

    The writes are not atomic. Writes of the same key are sent one after another. `timeout` is for each batch.
    """
    pw = operations.primaries(pw, sloppy)
    shared = {"w": w, "pw": pw, "regions": regions, "timeout": timeout}
    items = [_item_of(operations, _write_of(write), shared) for write in writes]
    query = {"w": w, "pw": pw, "regions": regions}
    results = yield from _run(operations, "/v1/put-many", "writes", query, items, timeout)
    return results if return_errors else _checked(results, "writes")


def delete_many(
    operations: Operations, deletes: Iterable[Delete], w: Quorum | None, pw: Quorum | None, timeout: float | None
) -> Steps[list[Written | StarlingError]]:
    """Like `put_many` with `return_errors`, but each result counts the siblings that have survived the delete."""

    def parse(result: Any) -> Written:
        return Written(None, result["sibling_count"] or 0, None)

    quorums = {"w": w, "pw": pw}
    items = [replace(_item_of(operations, delete, {**quorums, "timeout": timeout}), parse=parse) for delete in deletes]
    return _run(operations, "/v1/put-many", "writes", quorums, items, timeout)


@dataclass(slots=True)
class _Item(Generic[T]):
    """The request of one key."""

    key: bytes
    json: bytes
    parse: Callable[[Any], T]
    send_alone: Callable[["_Item[T]"], Steps[T]]
    is_write: bool = False
    idempotency_key: str | None = None
    """None for a get, and for a write until it gets the id of its batch."""
    is_strict_write: bool = False
    tried: list[tuple[str, Failure]] = field(default_factory=list)
    result: T | StarlingError | None = None

    def error(self) -> StarlingError:
        return error_of(self.idempotency_key, self.tried, is_strict=self.is_strict_write)


class _NoSuchResource(Exception):
    """The node is of a release without bulk requests."""


class _Batch(Generic[T]):
    """One bulk request with all its attempts."""

    def __init__(self, path: str, list_name: str, query: Mapping[str, object], items: list[_Item[T]]) -> None:
        self.pending, self.is_answered = items, False
        self._list_name = list_name.encode()
        self._failures: list[Failure] = []
        headers = {"content-type": "application/json"}
        if items[0].is_write:
            # The id is dated only now, because the earlier batches may have taken long. Each key remembers its ids
            # separately, so the writes can share one id.
            headers |= identity_headers(None)
            for item in items:
                item.idempotency_key = item.idempotency_key or headers[IDEMPOTENCY_KEY]
        self.request = Request(
            "POST", path, query, headers, self._body(), self._note, is_strict=items[0].is_strict_write
        )

    def parse(self, response: Response) -> Failure | None:
        """Settles the keys that have succeeded. If others have failed, the attempt counts as a failure."""
        results = json.loads(response.body)["results"]
        # A node may answer only the first gets. The others go into the next batch.
        least = len(self.pending) if self.pending[0].is_write else 1
        if response.status != 200 or not least <= len(results) <= len(self.pending):
            raise Unexpected("the answer does not have the results of the requested keys")
        outcomes = [
            (item, _failure_of(result["error"]) if "error" in result else item.parse(result))
            for item, result in zip(self.pending, results, strict=False)
        ]
        self.pending, self.is_answered = [], True
        for item, outcome in outcomes:
            if isinstance(outcome, Failure):
                self.pending.append(item)
                self._failures.append(outcome)
            else:
                item.result = outcome
        return min(self._failures, key=_rank_for_retry, default=None)

    def _note(self, node: str, failure: Failure) -> None:
        """Records a failed attempt for each key, and leaves only the keys that may be retried in the request."""
        if failure.status == 404 and not self.request.is_strict:
            raise _NoSuchResource
        failures, self._failures = self._failures or [failure] * len(self.pending), []
        for item, own in zip(self.pending, failures, strict=True):
            item.tried.append((node, own))
            if own.kind in FINAL_ERRORS:
                item.result = item.error()
        self.pending = [item for item in self.pending if item.result is None]
        self.request.body = self._body()

    def _body(self) -> bytes:
        return b'{"%s":[%s]}' % (self._list_name, b",".join(item.json for item in self.pending))


def _rank_for_retry(failure: Failure) -> tuple[bool, bool]:
    """The first failure decides the retry. That retry must be marked if any of its writes may have been applied."""
    return failure.kind in FINAL_ERRORS, failure.kind in NOT_APPLIED


def _run(
    operations: Operations,
    path: str,
    list_name: str,
    query: Mapping[str, object],
    items: list[_Item[T]],
    timeout: float | None,
) -> Steps[list[T | StarlingError]]:
    router, is_down = operations.router, False
    queue = deque(items)
    while queue and not is_down:
        taken = _take_batch(queue)
        batch, deadline = (
            _Batch(path, list_name, {**operations.bucket_query, **query}, taken),
            router.deadline(timeout),
        )
        try:
            yield from router.send(batch.request, deadline, batch.parse)
        except _NoSuchResource:
            is_down = yield from _send_each_alone(batch.pending)
        except StarlingError as error:
            for item in batch.pending:
                item.result = item.error() if item.tried else error
            # Give up, or each further batch would wait for its own deadline.
            is_down = isinstance(error, Unavailable | OutcomeUnknown) and not batch.is_answered
        queue.extendleft(item for item in reversed(taken) if item.result is None)
    unsent = Unavailable("not sent, because no node served an earlier key of this call. Nothing was done: try again.")
    return [unsent if item.result is None else item.result for item in items]


def _checked(results: list[T | StarlingError], subject: str) -> list[T | StarlingError]:
    """Raises `BulkError` if a key has failed. A failed condition is an answer that the caller has asked for."""
    errors = [
        result for result in results if isinstance(result, StarlingError) and not isinstance(result, ConditionNotMet)
    ]
    if not errors:
        return results
    first = errors[0]
    summary = f"{len(errors)} of {len(results)} {subject} failed. Find them in this error's `results`"
    detail = f"results[{results.index(first)}] is {type(first).__name__}: {first}"
    raise BulkError(f"{summary}, or pass return_errors=True. {detail}", results) from first


def _take_batch(queue: deque[_Item[T]]) -> list[_Item[T]]:
    """Takes the first items. A batch ends at its limits, and before the second write of a key."""
    batch: list[_Item[T]] = []
    written, size = set[bytes](), 0
    while queue and len(batch) < MAX_KEYS and queue[0].key not in written:
        size += len(queue[0].json) + 1
        if batch and size > MAX_BYTES:
            break
        batch.append(item := queue.popleft())
        if item.is_write:
            written.add(item.key)
    return batch


def _send_each_alone(items: list[_Item[T]]) -> Steps[bool]:
    """Sends single requests. Returns True if no node serves them."""
    is_down = False
    for item in items:
        if not is_down:
            try:
                item.result = yield from item.send_alone(item)
                continue
            except StarlingError as error:
                item.result, is_down = error, type(error) is Unavailable
        # An earlier attempt of the batch, at another node, may have applied the write.
        if item.is_write and any(failure.kind not in NOT_APPLIED for _, failure in item.tried):
            item.result = item.error()
    return is_down


def _write_of(write: object) -> Put | Delete:
    if isinstance(write, Put | Delete):
        return write
    if isinstance(write, tuple) and len(write) == 2:
        return Put(*write)
    raise TypeError("each write is a Put, a Delete or a tuple (key, value): for a dict, pass its `items()`")


def _item_of(operations: Operations, write: Put | Delete, shared: Mapping[str, Any]) -> _Item[Written]:
    if operations.is_strict:
        check_strict_context(write.context)
    key = key_bytes(write.key)
    arguments: dict[str, Any] = {**vars(write), **shared}
    identity = arguments.pop("idempotency_key")
    condition = "unchanged" if write.if_unchanged else None
    fields = {"key": blob_of(key), "context": write.context, "condition": condition, "idempotency_key": identity}
    traits: dict[str, Any] = {"is_write": True, "idempotency_key": identity, "is_strict_write": operations.is_strict}
    if isinstance(write, Delete):
        if not write.context:
            raise InvalidRequest("a Delete needs the context of a read, or of an entry")

        def delete(item: _Item[Written]) -> Steps[Written]:
            yield from operations.delete(**arguments, idempotency_key=item.idempotency_key)
            return DELETED

        return _Item(key, json_of(fields | {"delete": True}), lambda _: DELETED, delete, **traits)

    if write.if_absent:
        if write.if_unchanged:
            raise InvalidRequest("a put takes if_absent or if_unchanged, not both")
        fields["condition"] = "absent"
    headers = value_headers(write.value, write.content_type, write.metadata, write.content_encoding)
    stored = value_fields(write.value, write.ttl, headers)
    fields |= stored
    if isinstance(write.value, Mapping | list):
        # Keep the bytes for a single put, because the caller may have changed its dict by then.
        arguments["value"] = base64.b64decode(stored["value"]["base64"])
        arguments["content_type"] = stored["metadata"]["content-type"]

    def put(item: _Item[Written]) -> Steps[Written]:
        return operations.put(**arguments, idempotency_key=item.idempotency_key)

    return _Item(key, json_of(fields), _written_of, put, **traits)


def _written_of(result: Any) -> Written:
    return Written(result["context"], result["sibling_count"] or 1, moment_of(result["expires_at"]))


def _failure_of(error: Any) -> Failure:
    return Failure(error["kind"], "; ".join(str.splitlines(error["message"])), error.get("retry_after", 0.0))


def value_fields(value: Value, ttl: Ttl | None, headers: Mapping[str, str]) -> dict[str, Any]:
    stored = {field_of(name): text for name, text in headers.items()}
    return {"value": blob_of(bytes_of(value)), "ttl": None if ttl is None else str(seconds_of(ttl)), "metadata": stored}


def blob_of(content: bytes) -> dict[str, str]:
    return {"base64": base64.b64encode(content).decode()}


def json_of(part: object) -> bytes:
    return json.dumps(part, separators=(",", ":")).encode()
