"""The rules for pages and limits that listings, scans, ranges and queries share."""

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from typing import Any, TypeVar

from starling._errors import Denied, InvalidRequest
from starling._failover import Failover
from starling._integrity import Unexpected
from starling._objects import expect_status
from starling._retry import Deadline, Request, Router
from starling._steps import Response, Steps

T = TypeVar("T")


class Contents:
    """What the pages of one scan, range or query ask for. `contexts=None` asks for contexts if the user may read."""

    def __init__(self, values: bool = False, contexts: bool | None = False) -> None:
        self.values = values
        self.contexts = contexts is None or contexts
        self._may_omit_contexts = contexts is None and not values

    def read(self, page: Callable[[], Steps[T]]) -> Steps[T]:
        """Contexts need the permission `read`, but keys alone need only `list`."""
        # Decide at the first page, so that either all entries have a context or none has.
        may_omit_contexts = self._may_omit_contexts
        self._may_omit_contexts = False
        try:
            return (yield from page())
        except Denied:
            if not may_omit_contexts:
                raise
        self.contexts = False
        return (yield from page())


def send_page(
    router: Router | Failover,
    request: Request,
    deadline: Deadline,
    parse: Callable[[Response], T],
    allow_incomplete: bool,
) -> Steps[T]:
    if allow_incomplete:
        allowed = replace(request, query={**request.query, "allow_incomplete": "true"})
        # A node before 0.2.0 refuses the parameter, and needs none. Any other invalid request is refused again below.
        with suppress(InvalidRequest):
            return (yield from router.send(allowed, deadline, parse))
    return (yield from router.send(request, deadline, parse))


def check_limit(limit: int | None, subject: str) -> None:
    if limit is not None and (type(limit) is not int or limit < 1):
        raise InvalidRequest(f"the limit of a {subject} is an integer of at least 1")


def flag_parameters(flags: Mapping[str, bool]) -> dict[str, str]:
    return {name: "true" if is_set else "false" for name, is_set in flags.items()}


def counted_page_of(response: Response, cursor: str | None, subject: str) -> Any:
    """The JSON of the page after `cursor`, with exact numbers."""
    expect_status(response, 200)
    page = json.loads(response.body, parse_float=Decimal)
    # Require the next page to differ from this page, or the pages would never end.
    if not isinstance(page["count"], int) or (cursor is not None and page["next"] == cursor):
        raise Unexpected(f"the answer is not the requested page of the {subject}")
    return page


def rest_after(next_cursor: str | None, count: int, limit: int | None) -> tuple[bool, int | None]:
    """Whether to request another page after a page of `count` entries, and the limit for that request."""
    left = None if limit is None else limit - count
    return next_cursor is not None and (left is None or left > 0), left
