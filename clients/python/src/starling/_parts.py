"""Encodes the groups, bounds and prefixes that are given as parts of a key, and gives entries their parts."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from starling._errors import InvalidRequest
from starling._objects import key_bytes
from starling._tuple_keys import KeyPart, guess_parts, key_prefix, sort_key_prefix

Parts = str | bytes | tuple[KeyPart, ...] | int | datetime
"""A tuple of parts, or one int or datetime, which are encoded as by `make_key`. A str or bytes is used as it is."""


class Keyed:
    """An entry with a key."""

    key: str

    @property
    def sort_key(self) -> str | None:
        """The text after the key's first `/`, which can be a bound of a range. None if the key has no `/`."""
        _, slash, rest = self.key.partition("/")
        return rest if slash else None

    @property
    def parts(self) -> tuple[Any, ...]:
        """The parts from which `make_key` makes this key, beginning with the group. Raises `InvalidRequest` if none do.

        A text that looks like an encoded integer or time becomes one. To name the types, use `split_key`.
        """
        return guess_parts(self.key)


@dataclass(frozen=True)
class KeyPrefix:
    """The prefix of a listing, a scan or a watch."""

    sent: bytes
    separator: bytes | None = None
    """For parts: what follows them in a longer key. A node compares only bytes, so it also sends `anna` for `ann`."""

    @staticmethod
    def of(prefix: Parts) -> "KeyPrefix":
        if isinstance(prefix, str | bytes):
            return KeyPrefix(key_bytes(prefix))
        encoded = key_prefix(*_tuple_of(prefix)).encode()
        return KeyPrefix(encoded[:-1], encoded[-1:])

    def matches(self, key: str) -> bool:
        return self.separator is None or key_bytes(key)[len(self.sent) :][:1] in (b"", self.separator)


def group_bytes(group: Parts) -> bytes:
    if isinstance(group, str | bytes):
        return key_bytes(group)
    first, *others = _tuple_of(group)
    if others:
        raise InvalidRequest("a group is only the first part of a key: write range((first,), prefix=(second, ...))")
    return key_prefix(first).encode()[:-1]


def bounds_of(from_: Parts | None, to: Parts | None, prefix: Parts | None) -> dict[str, bytes]:
    """The parameters of a range that select sort keys."""
    given = {"from": from_, "to": to, "prefix": prefix}
    bounds = {name: _bound_bytes(bound) for name, bound in given.items() if bound is not None}
    if not isinstance(prefix, str | bytes | None):
        start = bounds["prefix"]
        if not all(bound.startswith(start) or start.startswith(bound) for bound in bounds.values()):
            raise InvalidRequest('a bound must begin with the parts of the prefix: prefix=("open",), from_=("open", 9)')
        # Select the sort key with exactly these parts, and those that continue with `#`. A longer last part sorts
        # after both, because its characters up to `%` are escaped. UTF-8 has no byte 0xFF.
        end = bounds["prefix"] + b"#\xff"
        bounds["to"] = min(end, bounds.get("to", end))
    return bounds


def is_whole_key(bound: Parts | None, group: bytes) -> bool:
    if isinstance(bound, tuple) and len(bound) > 1 and group_bytes(bound[:1]) == group:
        return True
    return bound is not None and _bound_bytes(bound).startswith(group + b"/")


def check_integer_bound(from_: Parts | None, entries: Iterable[Keyed]) -> None:
    """Every handwritten number sorts after an encoded integer, so `from_=9` would select `g/1`, and even delete it."""
    is_integer = isinstance(from_[0] if isinstance(from_, tuple) else from_, int)
    if is_integer and any(re.match("[0-9]{1,19}($|[#/])", entry.sort_key or "") for entry in entries):
        raise InvalidRequest("the bound is an int, but a key has its number as text: use make_key(group, 9)")


def _bound_bytes(bound: Parts) -> bytes:
    return key_bytes(bound) if isinstance(bound, str | bytes) else sort_key_prefix(*_tuple_of(bound)).encode()[:-1]


def _tuple_of(parts: tuple[KeyPart, ...] | int | datetime) -> tuple[KeyPart, ...]:
    if isinstance(parts, list):
        raise TypeError("the parts of a key are a tuple, not a list")
    if parts == ():
        raise InvalidRequest("a group, a bound or a prefix needs at least one part")
    return parts if isinstance(parts, tuple) else (parts,)
