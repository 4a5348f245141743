"""The operations as steps. Their signatures are those of `Bucket` and `AsyncBucket`."""

import itertools
import json
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, get_args
from urllib.parse import quote

from starling._bucket_types import STRICT_TYPES, BucketType
from starling._errors import ConditionNotMet, InvalidRequest, Unavailable
from starling._failover import Failover
from starling._json import JSON_TYPE, Json, decode_json, describe
from starling._listing import BucketNames
from starling._objects import (
    CONTEXT,
    FIELD_PREFIX,
    METADATA_PREFIX,
    Fetched,
    Resolve,
    Sibling,
    Value,
    Written,
    buckets_of,
    bytes_of,
    context_of,
    expect_status,
    fetched_of,
    has_deleted,
    key_bytes,
    page_of,
    written_of,
)
from starling._paging import send_page
from starling._parts import KeyPrefix, Parts
from starling._retry import (
    DATED,
    FIRST_ATTEMPT,
    IDEMPOTENCY_KEY,
    OBJECT_PATH,
    Deadline,
    Request,
    Router,
    conflict_pause,
)
from starling._steps import Sleep, Steps

Key = str | bytes
Quorum = int | Literal["one", "quorum", "all"]
Ttl = float | timedelta | Literal["never", "keep", "default"]

JSON_CONTENT = {"content-type": JSON_TYPE}


@dataclass(frozen=True)
class Operations:
    router: Router | Failover
    bucket: str
    resolve: Resolve | None = None
    type: BucketType | None = None
    """None for plain buckets, because older nodes refuse the parameter."""

    @property
    def bucket_query(self) -> dict[str, object]:
        return {"type": self.type, "bucket": self.bucket}

    @property
    def is_strict(self) -> bool:
        return self.type in STRICT_TYPES

    def primaries(self, given: Quorum | None, sloppy: bool) -> Quorum | None:
        """The `pr` or the `pw` of a request. A sloppy quorum needs no primary, so fallbacks count."""
        if not isinstance(sloppy, bool):
            raise InvalidRequest(f"sloppy must be True or False, not a {type(sloppy).__name__}")
        if not sloppy:
            return given
        if self.is_strict:
            raise InvalidRequest("a strict key always needs a majority of its primaries: leave out sloppy")
        if given is not None:
            raise InvalidRequest("sloppy means pr=0 and pw=0: leave out sloppy, or pr and pw")
        return 0

    def write_quorums(self, w: Quorum | None, pw: Quorum | None, sloppy: bool) -> dict[str, Quorum | None]:
        """The parameters of a write of one key. The reads inside a sloppy write are sloppy too."""
        pw = self.primaries(pw, sloppy)
        return {"w": w, "pw": pw, "pr": 0 if pw == 0 else None}

    def get(
        self,
        key: Key,
        *,
        stale: bool = False,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
    ) -> Steps[Fetched]:
        """Reads all siblings and their context. A key without a value has no siblings.

        `stale` means `r="one"`. For a strict key, the value may then be outdated, or a write that is still undecided.
        With `sloppy`, fallbacks count towards the quorum, so the read may miss an acknowledged write.
        """
        query = {"r": "one" if stale and r is None else r, "pr": self.primaries(pr, sloppy)}
        return self._read(key, query, self.router.deadline(timeout))

    def put(
        self,
        key: Key,
        value: Value,
        *,
        context: str | None = None,
        if_absent: bool = False,
        if_unchanged: bool = False,
        ttl: Ttl | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        metadata: Mapping[str, str] | None = None,
        w: Quorum | None = None,
        pw: Quorum | None = None,
        sloppy: bool = False,
        regions: int | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Steps[Written]:
        """Replaces the siblings that `context` covers. Without a context the value becomes one more sibling.

        A dict or a list is stored as JSON.
        `if_unchanged` requires that the key was not written since `context` was read (if None: was never written).
        `content_encoding` says how the caller has compressed the value. Times are in seconds.
        `regions` waits until that many regions have the write durably, including the region that takes it.
        With `sloppy`, fallbacks count towards the quorum, so a later read may miss the write for a while.
        """
        headers = write_headers(context, if_unchanged, idempotency_key, self.is_strict)
        headers |= value_headers(value, content_type, metadata, content_encoding)
        if if_absent:
            headers["if-none-match"] = "*"
        query = {**self.write_quorums(w, pw, sloppy), "regions": regions, "ttl": seconds_of(ttl)}
        request = self._request("PUT", key, query, headers, bytes_of(value))
        return (yield from self.router.send(request, self.router.deadline(timeout), written_of))

    def update(
        self,
        key: Key,
        change: Callable[[bytes | None], Value],
        *,
        ttl: Ttl = "keep",
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        r: Quorum | None = None,
        w: Quorum | None = None,
        sloppy: bool = False,
        regions: int | None = None,
        timeout: float | None = None,
    ) -> Steps[Written]:
        """Reads the key, resolves its siblings, and writes `change(value)` if the key is still unchanged.

        It begins again if another writer was faster, so `change` may be called several times. The expiry, the content
        type and the metadata are kept unless they are given, and so are Riak's links and index entries. The new value
        is stored without compression. A dict or a list is stored as JSON, and keeps only a content type of JSON.
        After `ConcurrentWrite`, the new value is stored beside that of another writer.
        """
        quorums = {"r": r, **self.write_quorums(w, None, sloppy)}
        deadline, conflicts = self.router.deadline(timeout), itertools.count(1)
        while True:
            began = time.monotonic()
            read = yield from self._read(key, {"r": r, "pr": quorums["pr"]}, deadline)
            if any(sibling.content_encoding for sibling in read.siblings):
                raise InvalidRequest("the client cannot decompress this value: use get and put instead of update")
            value = change(read.value)
            headers = write_headers(read.context, if_unchanged=True, idempotency_key=None, is_strict=self.is_strict)
            headers |= updated_headers(read, value, content_type, metadata)
            if read.siblings:
                # Require that the key still has a value. Otherwise a value that expires meanwhile would be written
                # again without its expiry.
                headers["if-match"] = "*"
            query = {**quorums, "regions": regions, "ttl": seconds_of(ttl)}
            request = self._request("PUT", key, query, headers, bytes_of(value))
            try:
                return (yield from self.router.send(request, deadline, written_of))
            except ConditionNotMet:
                pause = conflict_pause(next(conflicts), time.monotonic() - began, deadline)
                # Give up now, because a write that begins just before the deadline would end with an unknown outcome.
                if pause + deadline.patience >= deadline.left():
                    raise
            yield Sleep(pause)

    def update_json(
        self,
        key: Key,
        change: Callable[[Any], Json],
        *,
        ttl: Ttl = "keep",
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        r: Quorum | None = None,
        w: Quorum | None = None,
        sloppy: bool = False,
        regions: int | None = None,
        timeout: float | None = None,
    ) -> Steps[Written]:
        """Like `update`, but `change` gets the parsed JSON, or None for a missing key, and returns a dict or a list."""

        def change_bytes(value: bytes | None) -> Json:
            changed = change(None if value is None else decode_json(value))
            # Refuse other JSON too. Otherwise `lambda cart: cart.pop("figs")` would replace the cart with a number.
            if not isinstance(changed, Mapping | list):
                raise TypeError(f"the function must return the whole new dict or list, not {describe(changed)}")
            return changed

        return self.update(
            key,
            change_bytes,
            ttl=ttl,
            content_type=content_type,
            metadata=metadata,
            r=r,
            w=w,
            sloppy=sloppy,
            regions=regions,
            timeout=timeout,
        )

    def delete(
        self,
        key: Key,
        *,
        context: str | None = None,
        if_unchanged: bool = False,
        w: Quorum | None = None,
        pw: Quorum | None = None,
        sloppy: bool = False,
        regions: int | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Steps[bool]:
        """Deletes the siblings that `context` covers, or else all that a read finds. False if there was no value."""
        quorums = self.write_quorums(w, pw, sloppy)
        deadline = self.router.deadline(timeout)
        if context is None and not if_unchanged and not self.is_strict:
            # Read a context first. Without one, an attempt that waits in a paused node would delete later writes.
            # `If-None-Match: *` keeps the value out of the response; HEAD would do so too, but would drop error texts.
            read = self._request("GET", key, {"pr": quorums["pr"]}, {"if-none-match": "*"})
            context = yield from self.router.send(read, deadline, context_of)
            if context is None:
                return False
        headers = write_headers(context, if_unchanged, idempotency_key, self.is_strict)
        request = self._request("DELETE", key, {**quorums, "regions": regions}, headers)
        return (yield from self.router.send(request, deadline, has_deleted))

    def ensure_overwriting(self, ttl: float | timedelta | None = None, *, timeout: float = 30.0) -> Steps[None]:
        """Makes the bucket last-write-wins, and sets its default TTL in seconds. Without `ttl`, the TTL is left alone.

        An application can call this at each start. If nothing changes, any permission on the bucket is enough.
        A plain and an ordered bucket of the same name share their sibling mode,
        so the call fails if the other one has keys.
        """
        if self.is_strict:
            raise InvalidRequest("a strict bucket has no siblings: set its TTL with `starling bucket set`")
        path = f"/v1/buckets/{quote(self.bucket, safe='')}/overwriting"
        body = json.dumps({} if ttl is None else {"ttl": seconds_of(ttl)}).encode()
        request = Request("PUT", path, {"type": self.type}, JSON_CONTENT, body, feature="ensure_overwriting")
        with repeatable_change():
            yield from self.router.send(request, self.router.deadline(timeout), lambda done: expect_status(done, 204))

    def page(
        self, prefix: Parts, after: Key | None, size: int | None, allow_incomplete: bool
    ) -> Steps[tuple[list[str], str | None, bool]]:
        """Returns a page of keys, the key after which the next page begins, and whether the page may be incomplete.

        An empty page need not be the last.
        """
        start = key_bytes(after) if after else None
        selected = KeyPrefix.of(prefix)
        query = {**self.bucket_query, "prefix": selected.sent, "after": start, "limit": size}
        request = Request("GET", "/v1/keys", query)
        steps = send_page(
            self.router, request, self.router.deadline(None), lambda page: page_of(page, start), allow_incomplete
        )
        keys, last, may_be_incomplete = yield from steps
        return list(filter(selected.matches, keys)), last, may_be_incomplete

    def _read(self, key: Key, query: Mapping[str, object], deadline: Deadline) -> Steps[Fetched]:
        request = self._request("GET", key, query, {})
        return self.router.send(request, deadline, lambda response: fetched_of(response, self.resolve))

    def _request(
        self, method: str, key: Key, query: Mapping[str, object], headers: Mapping[str, str], body: bytes | None = None
    ) -> Request:
        # Send the key in the query, because proxies and httpx would remove the keys `.` and `..` from a path.
        query = {**self.bucket_query, "key": key_bytes(key), **query}
        return Request(method, OBJECT_PATH, query, headers, body, is_strict=self.is_strict and method != "GET")


def list_buckets(router: Router | Failover, type: BucketType, allow_incomplete: bool) -> Steps[BucketNames]:
    if type not in get_args(BucketType):
        raise InvalidRequest(f"a bucket type is one of {', '.join(get_args(BucketType))}")
    path = "/buckets" if type == "default" else f"/types/{type}/buckets"
    request = Request("GET", path, {"buckets": "true"})
    return send_page(router, request, router.deadline(None), buckets_of, allow_incomplete)


@contextmanager
def repeatable_change() -> Iterator[None]:
    """Drops an error's claim that nothing was done. Unlike a read, a change of settings may have had an effect."""
    try:
        yield
    except Unavailable as error:
        _, *attempts = str(error).split("\n")
        if attempts:
            error.args = ("\n".join(["the change is not confirmed. It is safe to call again.", *attempts]),)
        raise


def write_headers(
    context: str | None, if_unchanged: bool, idempotency_key: str | None, is_strict: bool = False
) -> dict[str, str]:
    if is_strict:
        check_strict_context(context)
    headers = identity_headers(idempotency_key)
    if if_unchanged:
        headers["x-riak-if-not-modified"] = context or ""
    elif context:
        headers[CONTEXT] = context
    return headers


def check_strict_context(context: str | None) -> None:
    """A strict write refuses an empty context. Otherwise an unset variable would make it overwrite any value."""
    if context is not None and not context:
        raise InvalidRequest("the context is empty: pass the context of a read, or leave it out")


def identity_headers(idempotency_key: str | None) -> dict[str, str]:
    """The headers that identify a write. By the date in the id, a key knows whether it can judge a retry.

    The caller's own idempotency key is never a first attempt, because an earlier call may have used it.
    """
    if idempotency_key is not None:
        return {IDEMPOTENCY_KEY: idempotency_key, FIRST_ATTEMPT: "false"}
    return {IDEMPOTENCY_KEY: new_idempotency_key(), FIRST_ATTEMPT: "true"}


def new_idempotency_key() -> str:
    """A dated request id for one write. Save it before the write, so that you can repeat the write after a crash.

    Make the id just before its first use. A key raises `RequestForgotten` for an id older than the ids it remembers.
    A set or a map takes this id for a retry, and only confirms most updates with it. Use an id of your own there.
    """
    return f"{DATED}{time.time_ns() // 1_000_000:012x}{os.urandom(6).hex()}"


def value_headers(
    value: Value, content_type: str | None, metadata: Mapping[str, str] | None, content_encoding: str | None = None
) -> dict[str, str]:
    if content_encoding and isinstance(value, Mapping | list):
        raise InvalidRequest("the client does not compress JSON: leave out content_encoding, or pass compressed bytes")
    fields = {METADATA_PREFIX + name.lower(): text for name, text in (metadata or {}).items()}
    if content_encoding:
        fields["content-encoding"] = content_encoding
    return {"content-type": content_type or _default_type(value), **fields}


def updated_headers(
    read: Fetched,
    value: Value,
    content_type: str | None,
    metadata: Mapping[str, str] | None,
    content_encoding: str | None = None,
) -> dict[str, str]:
    """Like `value_headers`, but keeps all fields of `read` that are not given."""
    if not read.siblings:
        return value_headers(value, content_type, metadata, content_encoding)
    # The last sibling wins a conflict. It is the sibling that `resolve` has chosen, or else the newest.
    siblings = sorted(read.siblings, key=lambda sibling: (sibling.value == read.value, sibling.last_modified))
    last = siblings[-1]
    if not isinstance(value, Mapping | list) or last.content_type.split(";")[0].endswith(("/json", "+json")):
        content_type = content_type or last.content_type
    if metadata is None:
        metadata = {name: text for sibling in siblings for name, text in sibling.metadata.items()}
    if last.content_encoding and value == last.value:
        content_encoding = content_encoding or last.content_encoding
    return _merged_headers(siblings) | value_headers(value, content_type, metadata, content_encoding)


def _merged_headers(siblings: list[Sibling]) -> dict[str, str]:
    """Takes the union of each list, because a query finds a key by the terms of all its siblings."""
    lists: dict[str, list[str]] = {}
    for sibling in siblings:
        for name, text in sibling._kept_headers.items():
            earlier = [] if name.startswith(FIELD_PREFIX) else lists.get(name, [])
            lists[name] = earlier + [item for item in text.split(", ") if item not in earlier]
    return {name: ", ".join(items) for name, items in lists.items()}


def _default_type(value: Value) -> str:
    if isinstance(value, Mapping | list):
        return JSON_TYPE
    return "text/plain; charset=utf-8" if isinstance(value, str) else "application/octet-stream"


def seconds_of(ttl: Ttl | None) -> float | str | None:
    return ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
