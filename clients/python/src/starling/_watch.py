"""The pages of a change feed, as steps. `_retry` chooses the node, and this module outlasts longer outages."""

import json
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal

from starling._errors import Denied, InvalidRequest, Unavailable, UnexpectedAnswer
from starling._integrity import Unexpected
from starling._objects import Fetched, Resolve, json_siblings_of, key_of
from starling._operations import Operations
from starling._parts import Keyed, KeyPrefix, Parts
from starling._retry import LongPoll, Request, back_off
from starling._scan import check_partitions
from starling._steps import Failure, Response, Sleep, Steps

# The longest wait that a node accepts, in seconds.
MAX_WAIT = 60


@dataclass(frozen=True, kw_only=True)
class Change(Fetched, Keyed):
    """The state of a key after a write or a delete. It has no `context` once the key's tombstone is gone."""

    type: Literal["change"] = "change"
    key: str
    deleted: bool
    clock: Sequence[str]
    """The latest dot of each history."""


@dataclass(frozen=True)
class ScanBoundary:
    """A scan begins with `reset` and ends with `scanned`. A key that gets no change in between does not exist."""

    type: Literal["reset", "scanned"]


@dataclass(frozen=True)
class FeedPage:
    """The next events of a watch. A page is empty if nothing has changed, and then still has a newer cursor."""

    events: Sequence[Change | ScanBoundary]
    cursor: str
    """Store it once all events are processed. A watch with this `start` and the same keys continues after this page."""
    caught_up: bool
    """Whether the nodes that have answered knew of no further change."""


class Watch:
    def __init__(
        self,
        operations: Operations,
        prefix: Parts,
        start: str,
        partitions: tuple[int, int] | None,
        limit: int | None,
        wait: float,
        retry_for: float,
    ) -> None:
        check_partitions(partitions)
        if not (0 <= wait <= MAX_WAIT and retry_for >= 0):
            raise InvalidRequest(f"wait is 0 to {MAX_WAIT} seconds, and retry_for is 0 or more seconds")
        first, last = partitions or (None, None)
        self._prefix = KeyPrefix.of(prefix)
        self._query: dict[str, object] = {
            **operations.bucket_query,
            "prefix": self._prefix.sent,
            "first_partition": first,
            "last_partition": last,
            "from": start,
            "limit": limit,
        }
        self._operations, self._poll, self._retry_for = operations, LongPoll(wait), retry_for

    def page(self) -> Steps[FeedPage]:
        """The next page. Repeats the request until it has failed for `retry_for`."""
        pauses, give_up_at = back_off(), math.inf
        while True:
            is_long_poll = self._poll.node is not None
            failures: list[Failure] = []
            try:
                return (yield from self._request(failures))
            except Denied:
                # A certificate may have expired during the wait. The next request has the current certificate.
                if not (is_long_poll and failures and failures[-1].status == 401):
                    raise
            except Unavailable as error:
                give_up_at = min(give_up_at, time.monotonic() + self._retry_for)
                left = give_up_at - time.monotonic()
                if left <= 0 or isinstance(error, UnexpectedAnswer):
                    raise
                asked = failures[-1].retry_after if failures else 0.0
                yield Sleep(min(asked + next(pauses), left))

    def _request(self, failures: list[Failure]) -> Steps[FeedPage]:
        """Requests the next page, and appends the failure of each attempt to `failures`."""

        def note_failure(node: str, failure: Failure) -> None:
            if failure.status == 404 and failure.kind != "no_such_table":
                raise InvalidRequest(f"{node} does not offer change feeds: check the URL, or upgrade the node")
            failures.append(failure)

        router = self._operations.router
        request = Request("GET", "/v1/feed", self._query, on_failure=note_failure, poll=self._poll)
        page = yield from router.send(request, router.deadline(None), self._parse)
        self._query["from"] = page.cursor
        return page

    def _parse(self, response: Response) -> FeedPage:
        match json.loads(response.body):
            case {"events": list(events), "cursor": str(cursor), "caught_up": bool(caught_up)} if cursor:
                parsed = [_event_of(event, self._operations.resolve) for event in events]
                selected = [event for event in parsed if event.type != "change" or self._prefix.matches(event.key)]
                return FeedPage(selected, cursor, caught_up)
        raise Unexpected("the answer is not a page of the feed")


def _event_of(event: Any, resolve: Resolve | None) -> Change | ScanBoundary:
    if event["type"] in {"reset", "scanned"}:
        return ScanBoundary(event["type"])
    if event["type"] != "change":
        raise Unexpected("the feed has an event of an unknown type")
    siblings, key = json_siblings_of(event["siblings"]), key_of(event["key"])
    return Change(siblings, event.get("context"), resolve, key=key, deleted=event["deleted"], clock=event["clock"])
