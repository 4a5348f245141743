"""The conditions and the pages of a query, as steps."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date
from decimal import Decimal
from functools import partial
from types import EllipsisType
from typing import Any

from starling._errors import InvalidRequest
from starling._indexes import FEATURE, check_index_name
from starling._objects import may_be_incomplete
from starling._operations import Operations
from starling._paging import check_limit, counted_page_of, flag_parameters, rest_after, send_page
from starling._retry import QUERY_PATH, Request
from starling._scan import Scanned, scanned_of
from starling._steps import Response, Steps

Scalar = str | int | float | Decimal | bool | None
"""The value of an indexed field. None is JSON's null."""
Bound = str | int | float | Decimal | bool | EllipsisType


@dataclass(frozen=True, kw_only=True)
class Match(Scanned):
    """A key that a query has found, with all its siblings. Arrays and siblings can make a key match several times."""

    term: tuple[Scalar, ...]
    """The values of the index's fields. A number is exact: an int or a Decimal."""


@dataclass(frozen=True)
class QueryPage:
    """A page can be short, or even empty, and not be the last."""

    entries: Sequence[Match]
    count: int
    next: str | None
    """The cursor that continues after this page. None if the query is known to have ended."""
    may_be_incomplete: bool


@dataclass(frozen=True)
class QueryRequest:
    operations: Operations
    index: str
    conditions: Mapping[str, object]
    reverse: bool
    limit: int | None
    cursor: str | None
    timeout: float | None
    allow_incomplete: bool

    def __post_init__(self) -> None:
        check_index_name(self.index)
        check_limit(self.limit, "query")

    def page(self, *, values: bool = False, contexts: bool = False, count: bool = False) -> Steps[QueryPage]:
        query = {**self.operations.bucket_query, "index": self.index, "limit": self.limit, "cursor": self.cursor}
        flags = flag_parameters({"values": values, "contexts": contexts, "count": count, "reverse": self.reverse})
        request = Request("GET", QUERY_PATH, {**query, **self.conditions, **flags}, feature=FEATURE)
        router = self.operations.router
        parse = partial(self._parse, has_values=values)
        return send_page(router, request, router.deadline(self.timeout), parse, self.allow_incomplete)

    def after(self, page: QueryPage) -> "QueryRequest | None":
        has_more, limit = rest_after(page.next, page.count, self.limit)
        return replace(self, cursor=page.next, limit=limit) if has_more else None

    def _parse(self, response: Response, has_values: bool) -> QueryPage:
        def match_of(entry: Any) -> Match:
            return Match(**vars(scanned_of(entry, has_values, self.operations)), term=tuple(entry["term"]))

        page = counted_page_of(response, self.cursor, "query")
        return QueryPage(list(map(match_of, page["entries"])), page["count"], page["next"], may_be_incomplete(page))


def conditions_of(
    equal: Sequence[Scalar], from_: Bound, to: Bound, through: Bound, prefix: str | None, left_out: bool
) -> dict[str, object]:
    if to is not ... and through is not ...:
        raise InvalidRequest("a query takes `to` or `through`, not both")
    if not isinstance(prefix, str | None):
        raise TypeError(f"the prefix of a query is a str, not {type(prefix).__name__}")
    bounds: dict[str, Bound] = {"from": from_, "to": to, "through": through}
    # A bound matches only values of its own type, so an unset variable would hide every other value.
    if None in bounds.values():
        raise TypeError("None is not a bound: leave it out, or pass `...`. To find null, pass None as a field's value")
    return {
        "equal": f"[{','.join(map(_json_of, equal))}]" if equal else None,
        **{name: _json_of(bound) for name, bound in bounds.items() if bound is not ...},
        "prefix": prefix and _checked_text(prefix),
        "left_out": "true" if left_out else None,
    }


def _json_of(value: object) -> str:
    if isinstance(value, str):
        return json.dumps(_checked_text(value), ensure_ascii=False)
    if isinstance(value, bool | None):
        return json.dumps(value)
    if not isinstance(value, int | float | Decimal):
        advice = ": pass one argument for each field" if isinstance(value, list | tuple) else ""
        if isinstance(value, date):
            advice = ": pass the time in the form that the values have, such as isoformat()"
        raise TypeError(f"a value in a query is a str, a number, a bool or None, not {type(value).__name__}{advice}")
    # A float stands for its shortest decimal, which is what `json.dumps` stores.
    number = Decimal(json.dumps(value) if isinstance(value, float) else value)
    if not number.is_finite():
        raise InvalidRequest("a number in a query must be finite, because JSON has no NaN and no infinity")
    return str(number)


def _checked_text(text: str) -> str:
    if re.search("[\ud800-\udfff]", text):
        raise InvalidRequest("a text in a query has a surrogate, but an index holds only valid Unicode")
    return text
