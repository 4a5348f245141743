"""Keys that are made of several parts. `docs/guide/keys.md` describes the format, which all clients share."""

import re
from contextlib import suppress
from datetime import datetime, timezone
from typing import Any
from urllib.parse import unquote

from starling._errors import InvalidRequest

KeyPart = str | int | datetime

MAX_KEY_BYTES = 2048
# Added to a negative integer before it is written, so that -10 sorts before -9.
NEGATIVE_OFFSET = 10**19
# All characters up to `%` are escaped, so the escapes keep their place in the order.
ESCAPES = {code: f"%{code:02X}" for code in range(ord("%") + 1)}


def make_key(first: KeyPart, /, *others: KeyPart) -> str:
    """The key for these parts. Keys with the same first part sort as their tuples do."""
    return _checked_length(_with_separators(first, others)[:-1])


def key_prefix(first: KeyPart, /, *others: KeyPart) -> str:
    """The prefix for listing the keys that begin with these parts and have at least one more part."""
    return _checked_length(_with_separators(first, others))


def sort_key(first: KeyPart, /, *others: KeyPart) -> str:
    """A key without its group, for the bounds of a range. Pass only the parts after the group."""
    return _checked_length(_later_parts((first, *others))[:-1])


def sort_key_prefix(first: KeyPart, /, *others: KeyPart) -> str:
    """The prefix of a range over the sort keys that begin with these parts and have at least one more part."""
    return _checked_length(_later_parts((first, *others)))


def split_key(key: str | bytes, /, *types: type[KeyPart]) -> tuple[Any, ...]:
    """The parts of a key, as in `split_key(key, str, datetime)`. Times are in UTC.

    Raises `InvalidRequest` unless `make_key` makes this key from parts of these types.
    """
    if not types or any(kind not in (str, int, datetime) for kind in types):
        raise TypeError("name the type of each part: str, int or datetime")
    with suppress(ValueError, InvalidRequest):
        text = key if isinstance(key, str) else str(key, "utf-8")
        encoded = text.replace("/", "#", 1).split("#")
        parts = tuple(_decode(part, kind) for part, kind in zip(encoded, types, strict=True))
        # Accept only the canonical encoding, so that the returned parts make the same key again.
        if make_key(*parts) == text:
            return parts
    raise InvalidRequest("cannot split the key: check the number and types of its parts, and that make_key made it")


def guess_parts(key: str) -> tuple[Any, ...]:
    """Like `split_key`, but takes the type of each part from its form."""
    try:
        return split_key(key, *map(_type_of, key.replace("/", "#", 1).split("#")))
    except InvalidRequest:
        raise InvalidRequest("the key has no parts, because make_key has not made it: use key or sort_key") from None


def _type_of(part: str) -> type[KeyPart]:
    for kind in (int, datetime):
        with suppress(ValueError, InvalidRequest):
            if _encode(_decode(part, kind)) == part:
                return kind
    return str


def _with_separators(first: KeyPart, others: tuple[KeyPart, ...]) -> str:
    # The first `/` ends the first part. Later parts keep `/` unescaped, because `%2F` would sort too early.
    return _encode(first).replace("/", "%2F") + "/" + _later_parts(others)


def _later_parts(parts: tuple[KeyPart, ...]) -> str:
    return "".join(_encode(part) + "#" for part in parts)


def _checked_length(key: str) -> str:
    length = len(key.encode())
    if not 1 <= length <= MAX_KEY_BYTES:
        raise InvalidRequest(f"a key has 1 to {MAX_KEY_BYTES} bytes; these parts make {length}")
    return key


def _encode(part: KeyPart) -> str:
    if isinstance(part, str):
        return _encode_text(part)
    if isinstance(part, datetime):
        return _encode_time(part)
    if isinstance(part, int) and not isinstance(part, bool):
        return _encode_integer(int(part))
    raise TypeError(f"a part of a key is a str, an int or a datetime, not {type(part).__name__}")


def _encode_text(text: str) -> str:
    if re.search("[\ud800-\udfff]", text):
        raise InvalidRequest("a part of a key has a surrogate: write binary parts in hexadecimal")
    return text.translate(ESCAPES)


def _encode_time(time: datetime) -> str:
    if time.utcoffset() is None:
        raise InvalidRequest("a time in a key needs a time zone, as in datetime.now(timezone.utc)")
    try:
        return time.astimezone(timezone.utc).replace(tzinfo=None).isoformat(timespec="microseconds") + "Z"
    except OverflowError:
        raise InvalidRequest("a time in a key must be in the years 1 to 9999") from None


def _encode_integer(integer: int) -> str:
    if not -(2**63) <= integer < 2**64:
        raise InvalidRequest("an integer in a key must be between -2**63 and 2**64 - 1")
    return f"-{integer + NEGATIVE_OFFSET:019}" if integer < 0 else f"{integer:020}"


def _decode(part: str, kind: type[KeyPart]) -> KeyPart:
    if kind is int:
        return int(part[1:]) - NEGATIVE_OFFSET if part.startswith("-") else int(part)
    if kind is datetime:
        return datetime.fromisoformat(part.removesuffix("Z") + "+00:00")
    return unquote(part)
