"""The results of reads and writes, and how responses state them."""

import gzip
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from email.utils import parsedate_to_datetime
from functools import cached_property

from starling._errors import UnresolvedSiblings

CONTEXT = "x-riak-vclock"
METADATA_PREFIX = "x-riak-meta-"
DECOMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gzip": gzip.decompress,
    "x-gzip": gzip.decompress,
    "deflate": zlib.decompress,
    "identity": bytes,
}


@dataclass(frozen=True)
class Sibling:
    """One value of a key."""

    value: bytes
    content_type: str
    content_encoding: str | None
    """The compression that `value` still has. None if it has none, or if the client has removed it."""
    metadata: Mapping[str, str]
    last_modified: datetime
    """In whole seconds, by the clock of the node that took the write."""
    expires_at: datetime | None

    @property
    def text(self) -> str:
        """The value as UTF-8."""
        return self.value.decode()


Resolve = Callable[[Sequence[Sibling]], bytes | str]
"""Merges two or more siblings. The result should not depend on their order."""


@dataclass(frozen=True)
class Fetched:
    """The result of a read."""

    siblings: Sequence[Sibling]
    """Empty if the key has no value."""
    context: str | None
    """A write with this context replaces exactly these siblings. A deleted key has one too."""
    _resolve: Resolve | None = field(default=None, repr=False, compare=False)

    @cached_property
    def value(self) -> bytes | None:
        """The only value, or the merge of all siblings. Raises `UnresolvedSiblings` if nothing can merge them."""
        if len(self.siblings) <= 1:
            return self.siblings[0].value if self.siblings else None
        if self._resolve is None:
            raise UnresolvedSiblings(
                f"the key has {len(self.siblings)} siblings: give the bucket a `resolve` function, or merge `siblings`"
            )
        return bytes_of(self._resolve(self.siblings))

    @property
    def text(self) -> str | None:
        """`value` as UTF-8."""
        return None if self.value is None else self.value.decode()


@dataclass(frozen=True)
class Written:
    """The result of a write."""

    context: str | None
    """For the next write. None if the key has other siblings, which have to be read first."""
    sibling_count: int
    expires_at: datetime | None


@dataclass(frozen=True)
class Response:
    status: int
    headers: Mapping[str, str]
    """The names are in lower case."""
    body: bytes
    """As it was sent, not decompressed."""


def bytes_of(value: bytes | str) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise TypeError(f"a value is bytes or str, not {type(value).__name__}")


def headers_of(fields: Iterable[Sequence[bytes]]) -> dict[str, str]:
    return {name.decode().lower(): value.strip().decode(errors="replace") for name, value in fields}


def fetched_of(response: Response, resolve: Resolve | None) -> Fetched:
    parts = [] if response.status == 404 else _parts_of(response) if response.status == 300 else [response]
    siblings = tuple(_sibling_of(part) for part in parts if "x-riak-deleted" not in part.headers)
    return Fetched(siblings, response.headers.get(CONTEXT), resolve)


def written_of(response: Response) -> Written:
    headers = response.headers
    return Written(headers.get(CONTEXT), int(headers.get("x-starling-siblings", 1)), _expiry_of(headers))


def _parts_of(multipart: Response) -> list[Response]:
    boundary = multipart.headers["content-type"].partition("boundary=")[2]
    parts = []
    for part in multipart.body.split(f"\r\n--{boundary}".encode())[1:-1]:
        head, _, body = part.partition(b"\r\n\r\n")
        parts.append(Response(200, headers_of(line.split(b":", 1) for line in head.split(b"\r\n")[1:]), body))
    return parts


def _sibling_of(part: Response) -> Sibling:
    headers = part.headers
    value, encoding = _decompress(part.body, headers.get("content-encoding"))
    metadata = {
        name.removeprefix(METADATA_PREFIX): text for name, text in headers.items() if name.startswith(METADATA_PREFIX)
    }
    modified = parsedate_to_datetime(headers["last-modified"])
    return Sibling(value, headers["content-type"], encoding, metadata, modified, _expiry_of(headers))


def _decompress(stored: bytes, encoding: str | None) -> tuple[bytes, str | None]:
    """The value, and the encoding that it still has."""
    value = stored
    try:
        for coding in reversed(encoding.split(",") if encoding else []):
            value = DECOMPRESSORS[coding.strip().lower()](value)
    except (KeyError, OSError, EOFError, zlib.error):
        return stored, encoding
    return value, None


def _expiry_of(headers: Mapping[str, str]) -> datetime | None:
    moment = headers.get("x-starling-expires-at")
    # Python 3.10 does not read the Z.
    return datetime.fromisoformat(moment.replace("Z", "+00:00")) if moment else None
