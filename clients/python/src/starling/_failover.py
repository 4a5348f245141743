"""Sends a request to another region if the preferred region is lost.

Each region has its own `Router`, and gets half of a request's remaining time. The last region gets the rest. A region
in which no node serves is lost: requests try it last, until it answers a read. Now and then, one request sends
that read first.
"""

import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal, TypeVar

from starling._bucket_types import PLAIN_TYPES, STRICT_TYPES
from starling._errors import InvalidRequest, StarlingError, Unavailable
from starling._retry import (
    BULK_PATHS,
    FINAL_ERRORS,
    IDEMPOTENCY_KEY,
    MISSED_QUORUMS,
    OBJECT_PATH,
    PROBE_KEY,
    QUERY_PATH,
    RANGE_PATH,
    Deadline,
    Request,
    Router,
    as_deleted,
    error_of,
    may_be_applied,
)
from starling._steps import Failure, Response, Steps

# In seconds.
PROBE_INTERVAL = 5.0
# Only these resources fail over. The others have cursors that are valid in one region, or change one region.
PATHS = {OBJECT_PATH, RANGE_PATH, QUERY_PATH, "/v1/datatype", *BULK_PATHS}
OUTAGES = {"unreachable", "silent", "disconnected", "unavailable", "bucket_filling"}
# Marks a request to any region but the first. The node then refuses a bucket that is not linked.
FAILOVER = "x-starling-failover"

T = TypeVar("T")
Health = Literal["serving", "missed_quorum", "not_linked", "slow", "lost", "not_asked"]


@dataclass(eq=False)
class _Region:
    router: Router
    probe: dict[str, object] | None = None
    """While the region is lost: the query of a read in the bucket that has failed."""
    next_probe: float = 0.0


class Failover:
    """Takes the place of the `Router` in a client with several regions. Threads may share it."""

    def __init__(self, routers: Sequence[Router], buckets: str | Sequence[str]) -> None:
        patterns = [buckets] if isinstance(buckets, str) else list(buckets)
        if not patterns or not all(re.fullmatch(r"[^*]+|[^*]*\*", pattern) for pattern in patterns):
            raise InvalidRequest("failover_buckets names the linked buckets, such as `carts`, `shop-*` or `*`")
        nodes = [node for router in routers for node in set(router.nodes)]
        if len(nodes) != len(set(nodes)):
            raise InvalidRequest("two regions have the same node: give each region its own addresses")
        self._names = set(patterns)
        self._prefixes = tuple(pattern[:-1] for pattern in patterns if pattern.endswith("*"))
        self._first, self._regions = routers[0], [_Region(router) for router in routers]

    def deadline(self, timeout: float | None) -> Deadline:
        return self._first.deadline(timeout)

    def send(self, request: Request, deadline: Deadline, parse: Callable[[Response], T]) -> Steps[T]:
        bucket = str(request.query.get("bucket"))
        is_linked = bucket in self._names or bucket.startswith(self._prefixes)
        if is_linked and request.path in PATHS and request.query.get("type") not in STRICT_TYPES:
            return self._fail_over(request, deadline, parse)
        return self._first.send(request, deadline, parse)

    def _fail_over(self, request: Request, deadline: Deadline, parse: Callable[[Response], T]) -> Steps[T]:
        yield from self._probe(deadline)
        regions, tried = list(self._regions), _record_failures(request)
        while deadline.left() > 0:
            region, earlier = min(regions, key=lambda region: region.probe is not None), len(tried)
            share = _part_of(deadline, deadline.left() / min(len(regions), 2))
            request.headers = {**request.headers, FAILOVER: "false" if region.router is self._first else "true"}
            try:
                result = yield from region.router.send(request, share, parse)
            except StarlingError as error:
                if not tried:
                    raise
                if len(tried) == earlier and request.on_failure:
                    # For example, the credentials cannot be read. Raising that error could hide an unanswered write.
                    kind = "unavailable" if isinstance(error, Unavailable) else "invalid"
                    request.on_failure(region.router.nodes[0], Failure(kind, str(error)))
                    break
            else:
                region.probe = None
                return result
            health = _health_of(tried[earlier:])
            if health == "not_asked" and deadline.left() > deadline.patience:
                # The requests ahead in the queue find out whether the region is lost.
                continue
            if health == "lost":
                region.next_probe = time.monotonic() + PROBE_INTERVAL
                region.probe = {"type": request.query.get("type"), "bucket": request.query["bucket"], "key": PROBE_KEY}
            regions.remove(region)
            if not regions or health in {"serving", "not_asked"} or (request.has_increment and may_be_applied(tried)):
                break
            if request.method == "DELETE" and may_be_applied(tried):
                parse = as_deleted(parse)
        raise error_of(request.headers.get(IDEMPOTENCY_KEY), tried, request.has_increment)

    def _probe(self, deadline: Deadline) -> Steps[None]:
        """Probes at most one lost region, and none that ranks below the region in use."""
        for region in self._regions:
            if (query := region.probe) is None:
                return
            if region.next_probe <= time.monotonic():
                region.next_probe = time.monotonic() + PROBE_INTERVAL
                if (yield from _is_back(region.router, query, min(deadline.patience, deadline.left() / 4))):
                    region.probe = None
                return


def _is_back(router: Router, query: dict[str, object], seconds: float) -> Steps[bool]:
    read = Request("GET", OBJECT_PATH if query["type"] in PLAIN_TYPES else "/v1/datatype", query, is_probe=True)
    tried = _record_failures(read)
    with suppress(StarlingError):
        return (yield from router.send(read, Deadline(time.monotonic() + seconds, seconds / 2), lambda _: True))
    # A user who may only write gets 403. Overload is no outage, and must not spread to other regions.
    return any(failure.status == 403 or failure.kind == "overloaded" for _, failure in tried)


def _record_failures(request: Request) -> list[tuple[str, Failure]]:
    tried: list[tuple[str, Failure]] = []
    notify = request.on_failure

    def record(node: str, failure: Failure) -> None:
        if notify:
            notify(node, failure)
        tried.append((node, failure))

    request.on_failure = record
    return tried


def _part_of(deadline: Deadline, seconds: float) -> Deadline:
    return Deadline(time.monotonic() + seconds, min(deadline.patience, seconds / 3))


def _health_of(tried: list[tuple[str, Failure]]) -> Health:
    """What the failures of one request say about their region. Overload must not spread to other regions."""
    kinds = {failure.kind for _, failure in tried} - {"busy"}
    if not kinds:
        return "not_asked"
    if kinds & {*FINAL_ERRORS, "overloaded"}:
        return "serving"
    if kinds & {*MISSED_QUORUMS, "too_few_primaries"}:
        return "missed_quorum"
    if "bucket_not_linked" in kinds:
        return "not_linked"
    if kinds & OUTAGES:
        return "lost"
    # An unfinished transfer may be due to an outage or to a large value, so only this request fails over.
    return "slow" if "slow" in kinds else "serving"
