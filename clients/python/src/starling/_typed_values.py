"""The values of counters, sets and maps, and how their JSON is parsed."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Generic, Literal, TypeVar

from starling._errors import UnexpectedAnswer
from starling._objects import Fetched, expect_status, expiry_of
from starling._parts import Keyed
from starling._scan import Scanned
from starling._steps import Response
from starling._watch import Change, FeedPage, ScanBoundary

FIELD_TYPES = ("counter", "flag", "register", "set")

V = TypeVar("V")


@dataclass(frozen=True)
class Map:
    """The fields of a map, by type. Fields of different types may have the same name."""

    counters: Mapping[str, int] = field(default_factory=dict)
    flags: frozenset[str] = frozenset()
    """The flags that are enabled."""
    registers: Mapping[str, str] = field(default_factory=dict)
    sets: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The sets that have an element."""


@dataclass(frozen=True)
class TypedFetched(Generic[V]):
    """The result of reading a counter, a set or a map."""

    value: V
    """Zero or empty if the key does not exist."""
    exists: bool
    context: str | None
    """A removal with this context removes only what this read has seen."""
    expires_at: datetime | None


@dataclass(frozen=True)
class Updated(Generic[V]):
    """The result of updating a counter, a set or a map."""

    value: V | None
    """The coordinator's copy after the update. None if the user may not read it, or the node is short of memory."""
    context: str | None
    expires_at: datetime | None
    ttl_ignored: bool = field(default=False, compare=False)
    """The key does not have the TTL that the update has asked for. False if the user may not read the key."""


@dataclass(frozen=True)
class TypedScanned(TypedFetched[V], Keyed):
    """Like `Scanned`, for a counter, a set or a map."""

    key: str
    deleted: bool
    clock: Sequence[str] | None
    cursor: str


@dataclass(frozen=True)
class TypedChange(TypedFetched[V], Keyed):
    """Like `Change`, for a counter, a set or a map."""

    key: str
    deleted: bool
    clock: Sequence[str]
    type: Literal["change"] = "change"


@dataclass(frozen=True)
class TypedFeedPage(Generic[V]):
    """Like `FeedPage`, for counters, sets or maps."""

    events: Sequence[TypedChange[V] | ScanBoundary]
    cursor: str
    caught_up: bool


@dataclass(frozen=True)
class DataType(Generic[V]):
    """Turns results with JSON into results with values of one type."""

    name: str
    empty: bytes
    parse: Callable[[object], V]

    def fetched(self, response: Response) -> TypedFetched[V]:
        expect_status(response, 200, 404)
        if response.status == 404:
            return TypedFetched(self.parse(json.loads(self.empty)), False, None, None)
        answer = json.loads(response.body)
        context = _exactly(str, answer["context"])
        return TypedFetched(self.parse(answer["value"]), True, context, expiry_of(response.headers))

    def scanned(self, entry: Scanned) -> TypedScanned[V]:
        return TypedScanned(*self._state_of(entry), entry.key, entry.deleted, entry.clock, entry.cursor)

    def feed_page(self, page: FeedPage) -> TypedFeedPage[V]:
        return TypedFeedPage([self._event_of(event) for event in page.events], page.cursor, page.caught_up)

    def updated(self, response: Response) -> Updated[V]:
        expect_status(response, 200, 204)
        expires_at, ttl_ignored = expiry_of(response.headers), "x-starling-ttl-ignored" in response.headers
        if response.status == 204:
            return Updated(None, None, expires_at, ttl_ignored)
        answer = json.loads(response.body)
        return Updated(self.parse(answer["value"]), answer.get("context"), expires_at, ttl_ignored)

    def _event_of(self, event: Change | ScanBoundary) -> TypedChange[V] | ScanBoundary:
        if isinstance(event, ScanBoundary):
            return event
        return TypedChange(*self._state_of(event), event.key, event.deleted, event.clock)

    def _state_of(self, read: Fetched) -> tuple[V, bool, str | None, datetime | None]:
        try:
            value = self.parse(json.loads(self.empty if read.value is None else read.value))
        except (KeyError, TypeError, ValueError):
            # Omit the cause, because it may quote a value.
            raise UnexpectedAnswer(f"the answer is not a {self.name}: check the URL, and any proxy") from None
        return value, bool(read.siblings), read.context, read.siblings[0].expires_at if read.siblings else None


def _exactly(expected: type[V], value: object) -> V:
    if type(value) is not expected:
        raise TypeError
    return value


def _set_of(elements: object) -> frozenset[str]:
    return frozenset(_exactly(str, element) for element in _exactly(list, elements))


def _map_of(document: object) -> Map:
    fields: dict[str, dict[str, Any]] = {field_type: {} for field_type in FIELD_TYPES}
    for full_name, value in _exactly(dict, document).items():
        name, field_type = full_name.rsplit("_", 1)
        fields[field_type][name] = value
    return Map(
        {name: _exactly(int, count) for name, count in fields["counter"].items()},
        frozenset(name for name, is_enabled in fields["flag"].items() if _exactly(bool, is_enabled)),
        {name: _exactly(str, text) for name, text in fields["register"].items()},
        {name: _set_of(elements) for name, elements in fields["set"].items()},
    )


COUNTER: DataType[int] = DataType("counter", b"0", lambda count: _exactly(int, count))
SET = DataType("set", b"[]", _set_of)
MAP = DataType("map", b"{}", _map_of)
ANY_TYPE: DataType[object] = DataType("typed value", b"null", lambda value: value)
