"""Decides which node gets a request, when it is repeated, and when it fails.

- A request tries each node once, pauses, and begins another round. The pauses double. All share one deadline.
- A paused process keeps its connections open and says nothing, so an attempt ends after the patience. The patience
  doubles with each silent node, so that a cluster that is only slow is not flooded with repetitions.
- After a missed quorum another node most likely asks the same replicas. So few are tried, each after a pause.
- A refused login or right ends the request. A refused certificate may be the fault of one node, so each is tried once.
- Once an attempt of a write may have been applied, a later refusal does not mean that nothing was written.
"""

import itertools
import random
import re
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar
from urllib.parse import quote, urlencode, urlsplit

from starling._errors import (
    ConditionNotMet,
    Denied,
    InvalidRequest,
    OutcomeUnknown,
    QuorumNotMet,
    StarlingError,
    Unavailable,
)
from starling._objects import Response
from starling._security import Security

# All times are in seconds.
FIRST_PAUSE = 0.05
MAX_PAUSE = 1.0
# How long a failed node is tried last.
PENALTY = 5.0
MAX_MISSED_QUORUMS = 3
IDEMPOTENCY_KEY = "idempotency-key"
FINAL_ERRORS = {"invalid": InvalidRequest, "condition_not_met": ConditionNotMet, "denied": Denied}
NOT_APPLIED = {*FINAL_ERRORS, "unreachable", "untrusted", "unavailable", "overloaded", "quorum_not_met"}
NODE_FAILURES = {"unreachable", "untrusted", "silent", "disconnected", "unavailable", "overloaded"}
# These mean the same from a node and from a proxy.
KINDS_OF_STATUSES = {401: "denied", 403: "denied", 429: "overloaded"}


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    query: Mapping[str, object]
    """Parameters that are None are left out."""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None


@dataclass(frozen=True)
class Send:
    """A step that is answered with a `Response` or a `Failure`."""

    method: str
    url: str
    headers: Mapping[bytes, bytes] = field(repr=False)
    body: bytes | None
    timeout: float


@dataclass(frozen=True)
class Sleep:
    seconds: float


@dataclass(frozen=True)
class Failure:
    kind: str
    """`unreachable`, `untrusted`, `silent`, `disconnected`, or a value of the header X-Starling-Error."""
    reason: str
    retry_after: float = 0.0

    @property
    def may_be_applied(self) -> bool:
        return self.kind not in NOT_APPLIED


T = TypeVar("T")
Steps = Generator[Send | Sleep, Any, T]


class Router:
    """The nodes of a client, and which of them have failed recently. Threads may share it."""

    def __init__(
        self,
        nodes: str | Sequence[str],
        security: Security,
        timeout: float,
        patience: float,
        traceparent: Callable[[], str | None] | None,
    ) -> None:
        self._nodes = [_url_of(node, security) for node in ([nodes] if isinstance(nodes, str) else nodes)]
        if not self._nodes:
            raise InvalidRequest("there is no node: name at least one, such as http://127.0.0.1:7480")
        self._security = security
        self._timeout, self._patience, self._traceparent = timeout, patience, traceparent
        self._avoided_until = dict.fromkeys(self._nodes, 0.0)
        self._turns = itertools.count(random.randrange(len(self._nodes)))

    def deadline(self, timeout: float | None) -> "Deadline":
        timeout = self._timeout if timeout is None else timeout
        if not (0 < timeout <= 86_400 and self._patience > 0):
            raise InvalidRequest("timeout and patience are positive numbers of seconds, and timeout is at most a day")
        # A silent node must leave time for another one, however short the timeout is.
        return Deadline(time.monotonic() + timeout, min(self._patience, timeout / 3))

    def send(self, request: Request, deadline: "Deadline") -> Steps[Response]:
        """Returns a success or the 404 of a key, and raises for anything else."""
        trace = self._traceparent() if self._traceparent else None
        headers = _encode_headers({**request.headers, **({"traceparent": trace} if trace else {})})
        headers |= self._security.headers
        patience, pauses = deadline.patience, back_off()
        tried: list[tuple[str, Failure]] = []
        while (left := deadline.left()) > 0:
            node = self._choose([node for node, _ in tried])
            # The node gives up a little earlier, so that its answer can name the replicas that are to blame.
            query = {**request.query, "timeout": max(1, int(left * 900))}
            encoded = urlencode({name: value for name, value in query.items() if value is not None}, quote_via=quote)
            wait = left if len(self._nodes) == 1 else min(left, patience)
            answer = yield Send(request.method, f"{node}{request.path}?{encoded}", headers, request.body, wait)
            failure = answer if isinstance(answer, Failure) else _failure_of(answer)
            if failure is None:
                is_deleted = request.method == "DELETE" and any(earlier.may_be_applied for _, earlier in tried)
                return Response(204, {}, b"") if is_deleted else answer
            tried.append((node, failure))
            if failure.kind in NODE_FAILURES:
                self._avoided_until[node] = time.monotonic() + (failure.retry_after or PENALTY)
            if failure.kind == "silent":
                patience *= 2
            pause = _pause_after([failure for _, failure in tried], len(self._nodes), pauses)
            if pause is None or pause >= deadline.left():
                break
            if pause:
                yield Sleep(pause)
        raise _error_of(request, tried)

    def _choose(self, tried: list[str]) -> str:
        """Takes turns among the nodes that this request has tried least, and prefers those that have not failed."""
        now = time.monotonic()
        ranks = {node: (tried.count(node), max(self._avoided_until[node], now)) for node in self._nodes}
        lowest = min(ranks.values())
        best = [node for node, rank in ranks.items() if rank == lowest]
        return best[next(self._turns) % len(best)]


@dataclass(frozen=True)
class Deadline:
    at: float
    patience: float
    """How long the first attempt of a request waits for an answer."""

    def left(self) -> float:
        return self.at - time.monotonic()


def back_off(pause: float = FIRST_PAUSE) -> Iterator[float]:
    while True:
        yield pause * random.uniform(0.5, 1.5)
        pause = min(2 * pause, MAX_PAUSE)


def _url_of(node: str, security: Security) -> str:
    url = node if "://" in node else f"{security.default_scheme}://{node}"
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0
    except ValueError:
        is_valid = False
    # Errors name the nodes, so their URLs must not contain passwords.
    if not is_valid or re.search(r"[@?#\s]", url):
        raise InvalidRequest("a node is a URL without credentials or a query, such as http://127.0.0.1:7480")
    security.check_url(url)
    return url.rstrip("/")


def _encode_headers(headers: Mapping[str, str]) -> dict[bytes, bytes]:
    """httpx would put a refused header value into its error."""
    for name, value in headers.items():
        if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII):
            raise InvalidRequest("the name of a metadata field consists of ASCII letters, digits, `-` and `_`")
        if re.search(r"[\x00-\x1f\x7f]|^ | $", value):
            raise InvalidRequest(f"{name} has a control character, or a space at one end: remove it")
    return {name.encode(): value.encode() for name, value in headers.items()}


def _failure_of(response: Response) -> Failure | None:
    status, kind = response.status, response.headers.get("x-starling-error")
    if kind == "not_found" or (kind is None and status in {200, 204, 300, 304}):
        return None
    if kind is None:
        # The body of a proxy's answer may quote the request.
        kind = "invalid" if status < 500 else "disconnected"
        reason = f"status {status} is not an answer of Starling: check the URL, and any proxy"
    else:
        reason = response.body.decode(errors="replace").strip().replace("\n", "; ")
    retry_after = response.headers.get("retry-after", "")
    return Failure(KINDS_OF_STATUSES.get(status, kind), reason, float(retry_after) if retry_after.isdecimal() else 0.0)


def _pause_after(failures: list[Failure], nodes: int, pauses: Iterator[float]) -> float | None:
    """The time until the next attempt. None if there is none."""
    kinds, last = Counter(failure.kind for failure in failures), failures[-1].kind
    if last in FINAL_ERRORS or kinds["quorum_not_met"] + kinds["outcome_unknown"] >= MAX_MISSED_QUORUMS:
        return None
    if len(failures) % nodes:
        return next(pauses) if last in {"quorum_not_met", "outcome_unknown"} else 0.0
    this_round = failures[-nodes:]
    if all(failure.kind in {"internal", "untrusted"} for failure in this_round):
        return None
    asked = min((failure.retry_after for failure in this_round if failure.retry_after), default=0.0)
    # Never earlier than an overloaded node has asked for, and not all clients at once.
    return max(next(pauses), asked * random.uniform(1, 2))


def _error_of(request: Request, tried: list[tuple[str, Failure]]) -> StarlingError:
    failures = [failure for _, failure in tried]
    lines = "".join(dict.fromkeys(f"\n  {node}: {failure.reason}" for node, failure in tried))
    key = request.headers.get(IDEMPOTENCY_KEY)
    if key is not None and any(failure.may_be_applied for failure in failures):
        advice = f"Read the key, or repeat the same write with idempotency_key={key!r}."
        return OutcomeUnknown(f"outcome unknown: the write may have been applied. {advice}{lines}", key)
    if not failures:
        return Unavailable("the deadline passed before any attempt. Nothing was done: raise the timeout.")
    if failures[-1].kind in FINAL_ERRORS:
        return FINAL_ERRORS[failures[-1].kind](failures[-1].reason)
    if all(failure.kind == "untrusted" for failure in failures):
        return Denied(f"TLS failed with every node. Nothing was done.{lines}")
    if any(failure.kind == "quorum_not_met" for failure in failures):
        return QuorumNotMet(f"quorum not met. Nothing was done: try again when more nodes are up.{lines}")
    return Unavailable(f"no node served the request. Nothing was done: check the nodes, and try again.{lines}")
