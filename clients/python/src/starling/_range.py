"""Reads, counts and deletes a range, as steps."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from starling._bulk import Delete, delete_many
from starling._errors import ConditionNotMet, InvalidRequest, OutcomeUnknown, StarlingError
from starling._integrity import Unexpected
from starling._objects import expect_status, key_bytes
from starling._operations import Key, Operations, Quorum
from starling._retry import RANGE_PATH, Request
from starling._scan import Scanned, scanned_of
from starling._steps import Response, Steps


@dataclass(frozen=True)
class Deleted:
    """The result of deleting a range."""

    deleted: int
    changed: int
    """The keys that another client has changed between the read and the delete. These changes stay."""


@dataclass(frozen=True)
class RangePage:
    entries: list[Scanned]
    count: int
    rest: "RangeQuery | None"
    """None at the end of the range, and at its limit. An empty page need not be the last."""


@dataclass(frozen=True)
class RangeQuery:
    operations: Operations
    group: Key
    from_: Key | None
    to: Key | None
    prefix: Key | None
    reverse: bool
    limit: int | None
    cursor: str | None
    r: Quorum | None
    pr: Quorum | None
    timeout: float | None

    def __post_init__(self) -> None:
        if self.limit is not None and (type(self.limit) is not int or self.limit < 1):
            raise InvalidRequest("the limit of a range is an integer of at least 1")

    def page(self, *, values: bool = False, contexts: bool = False, count: bool = False) -> Steps[RangePage]:
        query = self._query({"values": values, "contexts": contexts, "count": count, "reverse": self.reverse})
        router, request = self.operations.router, Request("GET", RANGE_PATH, query, feature="ranges")
        return router.send(request, router.deadline(self.timeout), lambda response: self._parse(response, values))

    def count(self) -> Steps[int]:
        rest: RangeQuery | None = self
        total = 0
        while rest:
            page: RangePage = yield from rest.page(count=True)
            total, rest = total + page.count, page.rest
        return total

    def delete(self, w: Quorum | None, pw: Quorum | None) -> Steps[Deleted]:
        """Deletes with contexts, because a delayed attempt of `DELETE /v1/range` could delete later writes."""
        if self.limit is not None:
            message = "a range with a limit cannot be deleted, because a retry would delete further keys: use bounds"
            raise InvalidRequest(message)
        # A whole key often lies beyond all sort keys, so the delete would take the whole group.
        start = key_bytes(self.group) + b"/"
        if any(bound is not None and key_bytes(bound).startswith(start) for bound in (self.from_, self.to)):
            message = "the bounds of a delete must not begin with the group and its `/`: give only the sort key"
            raise InvalidRequest(message)
        rest: RangeQuery | None = self
        deleted = changed = 0
        may_have_deleted = False
        try:
            while rest:
                page: RangePage = yield from rest.page(contexts=True)
                deletes = [Delete(entry.key, entry.context) for entry in page.entries]
                results = yield from delete_many(self.operations, deletes, w, pw, self.timeout)
                may_have_deleted |= not all(map(_is_refusal, results))
                for result in results:
                    if isinstance(result, StarlingError) and not isinstance(result, ConditionNotMet):
                        raise result
                    if isinstance(result, ConditionNotMet) or result.sibling_count:
                        changed += 1
                    else:
                        deleted += 1
                rest = page.rest
        except StarlingError as error:
            if may_have_deleted:
                raise _partly_deleted(error) from error
            raise
        return Deleted(deleted, changed)

    def _query(self, flags: Mapping[str, bool]) -> dict[str, object]:
        bounds = {"from": self.from_, "to": self.to, "prefix": self.prefix}
        return {
            **self.operations.bucket_query,
            "group": key_bytes(self.group),
            **{name: key_bytes(bound) for name, bound in bounds.items() if bound is not None},
            **{name: "true" if is_set else "false" for name, is_set in flags.items()},
            "limit": self.limit,
            "cursor": self.cursor,
            "r": self.r,
            "pr": self.pr,
        }

    def _parse(self, response: Response, has_values: bool) -> RangePage:
        expect_status(response, 200)
        page = json.loads(response.body)
        count, cursor = page["count"], page["next"]
        # Require the next page to differ from this page, or the range would never end.
        if not isinstance(count, int) or (cursor is not None and cursor == self.cursor):
            raise Unexpected("the answer is not the requested page of the range")
        entries = [scanned_of(entry, has_values, self.operations.resolve) for entry in page["entries"]]
        limit = None if self.limit is None else self.limit - count
        has_more = cursor is not None and (limit is None or limit > 0)
        return RangePage(entries, count, replace(self, cursor=cursor, limit=limit) if has_more else None)


def _is_refusal(result: object) -> bool:
    return isinstance(result, StarlingError) and not isinstance(result, OutcomeUnknown)


def _partly_deleted(cause: StarlingError) -> OutcomeUnknown:
    """Drops the cause's claim that nothing was done, which holds only for its own request."""
    reason = re.sub(r";? ?Nothing was (done|written).*", "", str(cause))
    return OutcomeUnknown(f"the range may be partly deleted, and repeating the call continues: {reason}", "")
