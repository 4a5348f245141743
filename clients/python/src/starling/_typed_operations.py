"""The operations on counters, sets and maps, as steps. `_retry` has the rule for retrying an increment."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from starling._errors import InvalidRequest
from starling._objects import has_deleted, key_bytes
from starling._operations import JSON_CONTENT, Key, Operations, Quorum, Ttl, seconds_of, write_headers
from starling._retry import Request
from starling._steps import Steps
from starling._typed_values import ANY_TYPE, COUNTER, FIELD_TYPES, MAP, SET, DataType, Map, TypedFetched, Updated, V

Strings = str | Iterable[str]
"""One string, or several."""

# A delete sends a longer context in its body. Proxies limit headers, but X-Starling-Check protects only headers.
MAX_CONTEXT_HEADER = 4096


def get(
    operations: Operations, data_type: DataType[V], key: Key, r: Quorum | None, pr: Quorum | None, timeout: float | None
) -> Steps[TypedFetched[V]]:
    request = _request(operations, "GET", key, {"r": r, "pr": pr})
    return operations.router.send(request, operations.router.deadline(timeout), data_type.fetched)


def increment(
    operations: Operations,
    key: Key,
    by: int = 1,
    *,
    ttl: Ttl | None = None,
    extend_ttl: bool = False,
    w: Quorum | None = None,
    pw: Quorum | None = None,
    sloppy: bool = False,
    regions: int | None = None,
    timeout: float | None = None,
) -> Steps[Updated[int]]:
    """Adds a positive or negative number, and returns the new value. `Maps.update` explains the TTL.

    The increment has counted exactly once if the call returns, and at most once after `IncrementUnknown`.
    """
    query = {**_ttl_query(ttl, extend_ttl), **operations.write_quorums(w, pw, sloppy), "regions": regions}
    return _send(operations, COUNTER, key, {"increment": _amount(by)}, query, None, timeout, has_increment=True)


def add_elements(
    operations: Operations,
    key: Key,
    elements: Strings,
    *,
    ttl: Ttl | None = None,
    extend_ttl: bool = False,
    w: Quorum | None = None,
    pw: Quorum | None = None,
    sloppy: bool = False,
    regions: int | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[Updated[frozenset[str]]]:
    """Adds one string or several. `Maps.update` explains `ttl` and `extend_ttl`."""
    query = {**_ttl_query(ttl, extend_ttl), **operations.write_quorums(w, pw, sloppy), "regions": regions}
    return _send(operations, SET, key, {"add_all": _strings(elements)}, query, idempotency_key, timeout)


def remove_elements(
    operations: Operations,
    key: Key,
    elements: Strings,
    *,
    context: str | None = None,
    ttl: Ttl | None = None,
    extend_ttl: bool = False,
    r: Quorum | None = None,
    w: Quorum | None = None,
    pw: Quorum | None = None,
    sloppy: bool = False,
    regions: int | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[Updated[frozenset[str]]]:
    """Removes one string or several. An element that the set lacks is no error.

    An addition that `context` has not seen survives. Without a context, the node reads the key first.
    """
    update = {"remove_all": _strings(elements), "context": context}
    query = {**_ttl_query(ttl, extend_ttl), "r": r, **operations.write_quorums(w, pw, sloppy), "regions": regions}
    return _send(operations, SET, key, update, query, idempotency_key, timeout)


def update_map(
    operations: Operations,
    key: Key,
    *,
    add: Mapping[str, int] | None = None,
    set: Mapping[str, str] | None = None,
    enable: Strings = (),
    disable: Strings = (),
    add_to: Mapping[str, Strings] | None = None,
    remove_from: Mapping[str, Strings] | None = None,
    remove: Strings = (),
    context: str | None = None,
    ttl: Ttl | None = None,
    extend_ttl: bool = False,
    r: Quorum | None = None,
    w: Quorum | None = None,
    pw: Quorum | None = None,
    sloppy: bool = False,
    regions: int | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[Updated[Map]]:
    """Applies all changes together, the removals first, and returns the new map.

    Args:
        add: Adds positive or negative numbers to counters. Such an update can raise `IncrementUnknown`.
        set: Sets registers. Of two concurrent values, the later one wins.
        enable: Enables flags.
        disable: Disables flags.
        add_to: Adds elements to sets.
        remove_from: Removes elements from sets.
        remove: Removes the fields of all types with these names.
        context: Limits the removals to what a read has seen. Without a context, the node reads the key first.
        ttl: Applies only if the key has no value, or with `extend_ttl`.
        extend_ttl: Counts `ttl`, or the bucket's TTL, from this update. A key that expires later keeps its expiry.
        sloppy: Lets fallbacks count towards the quorums.
        idempotency_key: Repeats an update after `OutcomeUnknown`. It cannot be combined with `add`.
    """
    for option, given in [("add", add), ("set", set), ("add_to", add_to), ("remove_from", remove_from)]:
        if given is not None and not isinstance(given, Mapping):
            raise TypeError(f"`{option}` is a dict by the names of fields, not {type(given).__name__}")
    if add and idempotency_key is not None:
        raise InvalidRequest("an idempotency_key does not make it safe to repeat an increment: leave it out")
    fields: dict[str, Any] = {
        **{f"{_string(name)}_counter": _amount(by) for name, by in (add or {}).items()},
        **{f"{_string(name)}_register": {"assign": _string(text)} for name, text in (set or {}).items()},
        **{f"{name}_flag": "enable" for name in _strings(enable)},
    }
    for action, sets in [("add_all", add_to), ("remove_all", remove_from)]:
        for name, elements in (sets or {}).items():
            fields.setdefault(f"{_string(name)}_set", {})[action] = _strings(elements)
    removed = [f"{name}_{field_type}" for name in _strings(remove) for field_type in FIELD_TYPES]
    removed += [f"{name}_flag" for name in _strings(disable)]
    update = {"update": fields, "remove": removed, "context": context}
    query = {**_ttl_query(ttl, extend_ttl), "r": r, **operations.write_quorums(w, pw, sloppy), "regions": regions}
    return _send(operations, MAP, key, update, query, idempotency_key, timeout, has_increment=bool(add))


def delete(
    operations: Operations,
    key: Key,
    *,
    context: str | None = None,
    w: Quorum | None = None,
    pw: Quorum | None = None,
    sloppy: bool = False,
    regions: int | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Steps[bool]:
    """Removes what `context` has seen, or else all that a read finds. False if there was no value."""
    router, deadline = operations.router, operations.router.deadline(timeout)
    quorums = operations.write_quorums(w, pw, sloppy)
    if not context:
        # Read a context first. Without one, an attempt that waits in a paused node would delete later updates.
        read = _request(operations, "GET", key, {"pr": quorums["pr"]})
        context = (yield from router.send(read, deadline, ANY_TYPE.fetched)).context
        if context is None:
            return False
    fits = len(context) <= MAX_CONTEXT_HEADER
    request = _request(operations, "DELETE", key, {**quorums, "regions": regions})
    request.headers = write_headers(context if fits else None, if_unchanged=False, idempotency_key=idempotency_key)
    request.body = None if fits else json.dumps({"context": context}).encode()
    return (yield from router.send(request, deadline, has_deleted))


def _send(
    operations: Operations,
    data_type: DataType[V],
    key: Key,
    update: Mapping[str, object],
    query: Mapping[str, object],
    idempotency_key: str | None,
    timeout: float | None,
    has_increment: bool = False,
) -> Steps[Updated[V]]:
    request = _request(operations, "POST", key, {"returnbody": "true", **query})
    request.headers = write_headers(context=None, if_unchanged=False, idempotency_key=idempotency_key) | JSON_CONTENT
    request.is_update = True
    request.has_increment = has_increment
    try:
        request.body = json.dumps(update, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise InvalidRequest("a string has a lone surrogate: sets and maps hold only UTF-8 text") from None
    return operations.router.send(request, operations.router.deadline(timeout), data_type.updated)


def _request(operations: Operations, method: str, key: Key, query: Mapping[str, object]) -> Request:
    query = {**operations.bucket_query, "key": key_bytes(key), **query}
    return Request(method, "/v1/datatype", query, feature=operations.type)


def _ttl_query(ttl: Ttl | None, extend_ttl: bool) -> dict[str, object]:
    if not isinstance(extend_ttl, bool):
        raise TypeError("`extend_ttl` is True or False: pass the duration as `ttl`")
    return {"ttl": seconds_of(ttl), "extend_ttl": "true" if extend_ttl else None}


def _amount(by: int) -> int:
    if not isinstance(by, int) or isinstance(by, bool):
        raise TypeError(f"an increment is an int, not {type(by).__name__}")
    if not -(2**63) <= by < 2**63:
        raise InvalidRequest("an increment is an integer of 64 bits")
    return by


def _strings(strings: Strings) -> list[str]:
    return [_string(string) for string in ([strings] if isinstance(strings, str | bytes) else strings)]


def _string(string: object) -> str:
    if not isinstance(string, str):
        raise TypeError(f"an element, a register or the name of a field is a str, not {type(string).__name__}")
    return string
