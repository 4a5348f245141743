"""Converts values to and from JSON. Whatever JSON would change is refused, and no message contains a value."""

import inspect
import json
import math
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, NoReturn

from starling._errors import InvalidRequest, NotJson

Json = Mapping[str, Any] | list[Any]
"""A dict or a list, which is stored as JSON."""

JSON_TYPE = "application/json"
# A deeper value is refused. This limit also ends a cycle, well before the interpreter's recursion limit.
MAX_DEPTH = 200

_quote = json.JSONEncoder(ensure_ascii=False).encode


def encode_json(value: Json) -> bytes:
    try:
        return _text_of(value, 0).encode()
    except UnicodeEncodeError:
        raise InvalidRequest("a str in a JSON value has a surrogate: encode binary data as base64") from None


def decode_json(value: bytes) -> Any:
    try:
        return json.loads(value.decode(), parse_float=_fraction_of, parse_constant=_refuse_constant)
    except (ValueError, ArithmeticError, RecursionError):
        # Omit the cause, because it may quote the value.
        raise NotJson("the value is not JSON: read it with `text` or `value`") from None


def describe(value: object) -> str:
    """The type of a refused value, with advice for the usual mistakes."""
    name = type(value).__name__
    if inspect.isawaitable(value):
        return f"{name}: await it first. The functions of `update` and `resolve` cannot be async"
    if isinstance(value, tuple | set | frozenset):
        return f"{name}: convert it to a list"
    return f"{name}: convert it with isoformat()" if hasattr(value, "isoformat") else name


def _text_of(value: object, depth: int) -> str:
    if isinstance(value, str | int | None):
        return _quote(value)
    if isinstance(value, float | Decimal):
        if not Decimal(value).is_finite():
            raise InvalidRequest("a number in a JSON value must be finite, because JSON has no NaN and no infinity")
        return float.__repr__(value) if isinstance(value, float) else str(value)
    if depth >= MAX_DEPTH:
        raise InvalidRequest(f"a JSON value contains itself, or has over {MAX_DEPTH} levels")
    if isinstance(value, list):
        return "[" + ",".join([_text_of(item, depth + 1) for item in value]) + "]"
    if isinstance(value, Mapping):
        return "{" + ",".join([f"{_name_of(name)}:{_text_of(item, depth + 1)}" for name, item in value.items()]) + "}"
    raise TypeError(f"a JSON value contains only dicts, lists, str, numbers, bools and None, not {describe(value)}")


def _name_of(name: object) -> str:
    if not isinstance(name, str):
        raise TypeError(f"a key of a dict in a JSON value is a str, not {type(name).__name__}: convert it with str()")
    return _quote(name)


def _fraction_of(text: str) -> float | Decimal:
    """A float, unless writing that float back would change the number."""
    number = float(text)
    is_exact = repr(number) == text or (math.isfinite(number) and Decimal(repr(number)) == Decimal(text))
    return number if is_exact else Decimal(text)


def _refuse_constant(_: str) -> NoReturn:
    raise ValueError
