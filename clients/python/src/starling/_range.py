"""Reads, counts and deletes a range, as steps."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import InitVar, dataclass, replace
from functools import partial

from starling._bulk import Delete, delete_many
from starling._errors import ConditionNotMet, InvalidRequest, OutcomeUnknown, QuorumNotMet, StarlingError
from starling._listing import Completeness
from starling._objects import may_be_incomplete
from starling._operations import Operations, Quorum
from starling._paging import Contents, check_limit, counted_page_of, flag_parameters, rest_after, send_page
from starling._parts import Parts, bounds_of, check_integer_bound, group_bytes, is_whole_key
from starling._retry import RANGE_PATH, Request
from starling._scan import Scanned, scanned_of
from starling._steps import Response, Steps


@dataclass(frozen=True)
class Deleted(Completeness):
    """The result of deleting a range."""

    deleted: int
    changed: int
    """The keys that another client has changed between the read and the delete. These changes stay."""
    may_be_incomplete: InitVar[bool] = False
    """Unreachable members may hold further keys. This is not a field, so `==` and `astuple` see only the counts."""

    def __post_init__(self, may_be_incomplete: bool) -> None:
        object.__setattr__(self, "may_be_incomplete", may_be_incomplete)

    def __repr__(self) -> str:
        flag = ", may_be_incomplete=True" if self.may_be_incomplete else ""
        return f"Deleted(deleted={self.deleted}, changed={self.changed}{flag})"


@dataclass(frozen=True)
class RangePage:
    entries: list[Scanned]
    count: int
    rest: "RangeQuery | None"
    """None at the end of the range, and at its limit. An empty page need not be the last."""
    may_be_incomplete: bool


@dataclass(frozen=True)
class RangeQuery:
    operations: Operations
    group: Parts
    from_: Parts | None
    to: Parts | None
    prefix: Parts | None
    reverse: bool
    limit: int | None
    cursor: str | None
    r: Quorum | None
    pr: Quorum | None
    timeout: float | None
    complete: bool
    allow_incomplete: bool

    def __post_init__(self) -> None:
        check_limit(self.limit, "range")
        # Refuse bad parts where the range is made, and not at its first use.
        self._query({})

    def entries(self, contents: Contents) -> Steps[RangePage]:
        page = yield from contents.read(lambda: self.page(values=contents.values, contexts=contents.contexts))
        check_integer_bound(self.from_, page.entries)
        return page

    def page(self, *, values: bool = False, contexts: bool = False, count: bool = False) -> Steps[RangePage]:
        query = self._query({"values": values, "contexts": contexts, "count": count, "reverse": self.reverse})
        router = self.operations.router
        deadline = router.deadline(self.timeout)
        parse = partial(self._parse, has_values=values)
        if self.complete:
            request = Request("GET", RANGE_PATH, {**query, "complete": "true"}, feature="ranges")
            # A node of 0.1.4 refuses the parameter. Any other invalid request is refused again below.
            with suppress(InvalidRequest):
                return (yield from send_page(router, request, deadline, parse, self.allow_incomplete))
        request = Request("GET", RANGE_PATH, query, feature="ranges")
        page = yield from send_page(router, request, deadline, parse, self.allow_incomplete)
        # A linearizable read of strict keys is complete without the parameter.
        is_linearizable = self.operations.is_strict and str(self.r) not in {"1", "one"}
        return replace(page, may_be_incomplete=True) if self.complete and not is_linearizable else page

    def count(self, completeness: Completeness) -> Steps[int]:
        rest: RangeQuery | None = self
        total = 0
        while rest:
            page: RangePage = yield from rest.page(count=True)
            completeness.may_be_incomplete |= page.may_be_incomplete
            total, rest = total + page.count, page.rest
        return total

    def delete(
        self, w: Quorum | None, pw: Quorum | None, sloppy: bool, allow_incomplete: bool, completeness: Completeness
    ) -> Steps[Deleted]:
        """Deletes with contexts, because a delayed attempt of `DELETE /v1/range` could delete later writes."""
        if self.limit is not None:
            message = "a range with a limit cannot be deleted, because a retry would delete further keys: use bounds"
            raise InvalidRequest(message)
        # A whole key often lies beyond all sort keys, so the delete would take the whole group.
        if any(is_whole_key(bound, group_bytes(self.group)) for bound in (self.from_, self.to)):
            advice = "give only the sort key, such as entry.sort_key or sort_key(*later_parts)"
            raise InvalidRequest(f"the bounds of a delete must not begin with the group: {advice}")
        pw = self.operations.primaries(pw, sloppy or (self.pr == 0 and pw is None and not self.operations.is_strict))
        pr = 0 if pw == 0 and self.pr is None else self.pr
        allow_incomplete |= self.allow_incomplete
        rest: RangeQuery | None = replace(self, pr=pr, complete=True, allow_incomplete=allow_incomplete)
        refusal: QuorumNotMet | None = None
        deleted = changed = 0
        may_have_deleted = False
        try:
            while rest:
                try:
                    page: RangePage = yield from rest.entries(Contents(contexts=True))
                except QuorumNotMet as error:
                    if rest.allow_incomplete:
                        raise
                    # Delete the keys that can be reached before reporting that others may be left.
                    refusal = error
                    rest = replace(rest, allow_incomplete=True)
                    continue
                completeness.may_be_incomplete |= page.may_be_incomplete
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
            if refusal and completeness.may_be_incomplete:
                raise refusal
        except StarlingError as error:
            if may_have_deleted:
                raise _partly_deleted(error) from error
            raise
        return Deleted(deleted, changed, completeness.may_be_incomplete)

    def _query(self, flags: Mapping[str, bool]) -> dict[str, object]:
        return {
            **self.operations.bucket_query,
            "group": group_bytes(self.group),
            **bounds_of(self.from_, self.to, self.prefix),
            **flag_parameters(flags),
            "limit": self.limit,
            "cursor": self.cursor,
            "r": self.r,
            "pr": self.pr,
        }

    def _parse(self, response: Response, has_values: bool) -> RangePage:
        page = counted_page_of(response, self.cursor, "range")
        count, cursor = page["count"], page["next"]
        entries = [scanned_of(entry, has_values, self.operations) for entry in page["entries"]]
        has_more, limit = rest_after(cursor, count, self.limit)
        rest = replace(self, cursor=cursor, limit=limit) if has_more else None
        return RangePage(entries, count, rest, may_be_incomplete(page))


def _is_refusal(result: object) -> bool:
    return isinstance(result, StarlingError) and not isinstance(result, OutcomeUnknown)


def _partly_deleted(cause: StarlingError) -> OutcomeUnknown:
    """Removes "Nothing was done" from the cause's message, because earlier requests may have deleted keys."""
    reason = re.sub(r";? ?Nothing was (done|written).*", "", str(cause))
    return OutcomeUnknown(f"the range may be partly deleted, and repeating the call continues: {reason}", "")
