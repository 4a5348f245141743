"""The results of reads and writes, and how they are parsed. A response of any other shape is an error."""

import base64
import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Any

from starling._errors import InvalidRequest, UnresolvedSiblings
from starling._integrity import ENCODING, Unexpected, decompress
from starling._json import Json, decode_json, describe, encode_json
from starling._listing import BucketNames
from starling._steps import Response, headers_of

CONTEXT = "x-riak-vclock"
DELETED = "x-riak-deleted"
METADATA_PREFIX = "x-riak-meta-"
INDEX_PREFIX = "x-riak-index-"
# Only native clients store fields with other names.
FIELD_PREFIX = "x-starling-field-"
LINK = "link"
# A read puts this link to the bucket before the stored links.
LINK_TO_BUCKET = re.compile(r'^<[^>]*>; rel="up"(, |$)')

Value = bytes | str | Json


@dataclass(frozen=True)
class Sibling:
    """One value of a key."""

    value: bytes
    content_type: str
    content_encoding: str | None
    """The compression that `value` still has. None if it has none, or if the client has removed it."""
    metadata: Mapping[str, str]
    last_modified: datetime
    """When the value was written, in whole seconds, by the clock of the node that took the write."""
    expires_at: datetime | None
    _kept_headers: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    """The links, the index entries and the fields of native clients, which an update writes back."""

    @property
    def text(self) -> str:
        """The value as UTF-8."""
        return self.value.decode()

    @property
    def json(self) -> Any:
        """The value as JSON. Each use returns the same object. Raises `NotJson`."""
        return _cached_json(self, self.value)


Resolve = Callable[[Sequence[Sibling]], Value | Sibling]
"""Merges two or more siblings, or chooses one. The result should not depend on their order."""


@dataclass(frozen=True)
class Fetched:
    """The result of a read."""

    siblings: Sequence[Sibling]
    """Empty if the key has no value."""
    context: str | None
    """A write with this context replaces exactly these siblings. Deleted keys and strict keys always have a context."""
    _resolve: Resolve | None = field(default=None, repr=False, compare=False)

    @property
    def exists(self) -> bool:
        """Whether the key has a value. Unlike `value`, this never merges siblings."""
        return bool(self.siblings)

    @property
    def value(self) -> bytes | None:
        """The only value, or the merge of all siblings. Raises `UnresolvedSiblings` if nothing can merge them."""
        if len(self.siblings) <= 1:
            return self.siblings[0].value if self.siblings else None
        if self._resolve is None:
            raise UnresolvedSiblings(
                f"the key has {len(self.siblings)} siblings, from concurrent writes. To merge them, give the bucket a "
                "`resolve` function. To keep only the latest write, call `ensure_overwriting()` on the bucket. "
                "Counters, sets and maps merge by themselves (docs/guide/buckets.md)"
            )
        # Avoid `cached_property`. Before Python 3.12 it has one lock for all instances, which a fork could copy while
        # it is held.
        cache: dict[str, bytes] = self.__dict__
        if "_merged" not in cache:
            merged = self._resolve(self.siblings)
            cache["_merged"] = merged.value if isinstance(merged, Sibling) else bytes_of(merged)
        return cache["_merged"]

    @property
    def text(self) -> str | None:
        """`value` as UTF-8."""
        return None if self.value is None else self.value.decode()

    @property
    def json(self) -> Any:
        """`value` as JSON, or None if the key has no value. Each use returns the same object. Raises `NotJson`."""
        if self.exists and not self.siblings:
            raise InvalidRequest("this entry was read without its value: leave out `values=False`")
        return None if self.value is None else _cached_json(self, self.value)


@dataclass(frozen=True)
class Written:
    """The result of a write."""

    context: str | None
    """The context for the next write. None if the key has other siblings, which have to be read first."""
    sibling_count: int
    expires_at: datetime | None


def bytes_of(value: Value) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if isinstance(value, Mapping | list):
        return encode_json(value)
    raise TypeError(f"a value is bytes, a str, a dict or a list, not {describe(value)}")


def fetched_of(response: Response, resolve: Resolve | None) -> Fetched:
    expect_status(response, 200, 300, 404)
    parts = [] if response.status == 404 else _values_of(response) if response.status == 300 else [response]
    context = context_of(response)
    return Fetched(tuple(_sibling_of(part) for part in parts), context, resolve)


def context_of(response: Response) -> str | None:
    """The context in the response to a read. Only a key that was never written may have no context."""
    expect_status(response, 200, 300, 304, 404)
    context = response.headers.get(CONTEXT)
    if not context and (response.status != 404 or DELETED in response.headers):
        raise Unexpected("the answer has no header X-Riak-Vclock")
    return context


def written_of(response: Response) -> Written:
    expect_status(response, 204)
    headers = response.headers
    return Written(headers.get(CONTEXT), int(headers.get("x-starling-siblings", 1)), expiry_of(headers))


def has_deleted(response: Response) -> bool:
    expect_status(response, 204, 404)
    return response.status == 204


def page_of(response: Response, after: bytes | None) -> tuple[list[str], str | None, bool]:
    expect_status(response, 200)
    match json.loads(response.body):
        case {"keys": list(keys), "next": None} as page:
            return [key_of(key) for key in keys], None, may_be_incomplete(page)
        # Require the next page to begin after this page, or the listing would never end.
        case {"keys": list(keys), "next": last} as page if key_bytes(key_of(last)) > (after or b""):
            return [key_of(key) for key in keys], key_of(last), may_be_incomplete(page)
    raise Unexpected("the answer is not the requested page of keys")


def buckets_of(response: Response) -> BucketNames:
    expect_status(response, 200)
    match json.loads(response.body):
        case {"buckets": list(names)} as page if all(isinstance(name, str) for name in names):
            return BucketNames(names, may_be_incomplete(page))
    raise Unexpected("the answer is not a list of buckets")


def may_be_incomplete(page: Any) -> bool:
    return page.get("may_be_incomplete") is True


def json_siblings_of(siblings: Any) -> tuple[Sibling, ...]:
    """The siblings in the answer to a bulk request."""
    return tuple(map(_json_sibling_of, siblings))


def moment_of(text: str | None) -> datetime | None:
    # Python 3.10 cannot parse the suffix Z.
    return datetime.fromisoformat(text.replace("Z", "+00:00")) if text else None


def key_bytes(key: str | bytes) -> bytes:
    if not isinstance(key, str | bytes):
        raise TypeError(f"a key is str or bytes, not {type(key).__name__}: for a key of parts, use make_key")
    return key.encode(errors="surrogateescape") if isinstance(key, str) else key


def key_of(blob: object) -> str:
    return _content_of(blob).decode(errors="surrogateescape")


def expect_status(response: Response, *statuses: int) -> None:
    if response.status not in statuses:
        raise Unexpected(f"a node does not answer this request with status {response.status}")


def _cached_json(owner: Sibling | Fetched, value: bytes) -> Any:
    """Without the cache, `read.json["state"] = "done"` would change a copy, and a put of `read.json` would miss it."""
    cache = vars(owner)
    if "_json" not in cache:
        cache["_json"] = decode_json(value)
    return cache["_json"]


def _content_of(blob: object) -> bytes:
    match blob:
        case {"utf8": str(text)}:
            return text.encode()
        case {"base64": str(encoded)}:
            return base64.b64decode(encoded, validate=True)
    raise Unexpected("the list has an entry that is not a key or a value")


def _values_of(multipart: Response) -> list[Response]:
    """The values in a multipart response, without the tombstones of concurrent deletes."""
    boundary = re.match(r'multipart/mixed\s*;.*?\bboundary="?([^";\s]+)', multipart.headers["content-type"], re.I)
    if boundary is None:
        raise Unexpected("the siblings have come without their values, so the header Accept was changed")
    _, *parts, end = (b"\r\n" + multipart.body).split(f"\r\n--{boundary[1]}".encode())
    values = [part for part in map(_part_of, parts) if DELETED not in part.headers]
    if end.rstrip() != b"--" or len(values) < 2:
        raise Unexpected("some siblings are missing from the answer")
    return values


def _part_of(part: bytes) -> Response:
    head, body = part.split(b"\r\n\r\n", 1)
    return Response(200, headers_of(line.split(b":", 1) for line in head.split(b"\r\n")[1:]), body)


def _sibling_of(part: Response) -> Sibling:
    modified = parsedate_to_datetime(part.headers["last-modified"])
    return _sibling(part.body, part.headers, modified, expiry_of(part.headers))


def _json_sibling_of(sibling: Any) -> Sibling:
    value = _content_of(sibling["value"])
    fields = {"content-type": "application/octet-stream", **sibling.get("metadata", {})}
    headers = {_header_of(name): text for name, text in fields.items()}
    # Leave out the milliseconds, which a single read does not show.
    modified = datetime.fromisoformat(sibling["written_at"][:19] + "+00:00")
    return _sibling(value, headers, modified, moment_of(sibling.get("expires_at")))


def _header_of(field_name: str) -> str:
    if field_name in {"content-type", ENCODING, LINK}:
        return field_name
    return ("x-riak-" if field_name.startswith(("meta-", "index-")) else FIELD_PREFIX) + field_name


def field_of(header: str) -> str:
    """The name that the field has in JSON."""
    return header.removeprefix("x-riak-").removeprefix(FIELD_PREFIX)


def _sibling(stored: bytes, headers: Mapping[str, str], modified: datetime, expiry: datetime | None) -> Sibling:
    encoding = headers.get(ENCODING, "")
    plain = decompress(stored, encoding)
    value, kept_encoding = (stored, encoding) if plain is None else (plain, None)
    metadata = {
        name.removeprefix(METADATA_PREFIX): text for name, text in headers.items() if name.startswith(METADATA_PREFIX)
    }
    kept_headers = {name: text for name, text in headers.items() if name.startswith((INDEX_PREFIX, FIELD_PREFIX))}
    if links := LINK_TO_BUCKET.sub("", headers.get(LINK, "")):
        kept_headers[LINK] = links
    return Sibling(value, headers["content-type"], kept_encoding, metadata, modified, expiry, kept_headers)


def expiry_of(headers: Mapping[str, str]) -> datetime | None:
    return moment_of(headers.get("x-starling-expires-at"))
