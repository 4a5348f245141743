"""Decides which node gets a request, when it is repeated, and when it fails.

- A request tries each node once, pauses, and begins another round. The pauses double. All share one deadline.
- A paused process keeps its connections open and says nothing, so an attempt ends when no byte has moved for the
  patience. The patience doubles with each silent node, so that a slow cluster is not flooded with repetitions.
- A get or an unconditional write is hedged long before that, and a silent node is tried last. See `_silence`.
- After a missed quorum another node most likely asks the same replicas. So there is a pause before each retry, and
  only enough retries to get past the nodes of a zone that is cut off.
- A node that sees too few primaries may be the one that is cut off, so each other node is tried once.
- Each write has a dated id, and is marked as a retry once an attempt may have been applied. A key refuses a marked
  attempt if it can no longer tell whether it has applied that id.
- Retries after overload draw on a budget that requests pay into, so that they cannot keep an overloaded cluster down.
- A denial ends the request, unless the token or password was renewed meanwhile. After a refused certificate, each
  other node is tried once.
- An answer that a proxy has changed ends the request. That proxy may also drop the idempotency key of a repetition.
- Once an attempt of a write may have been applied, a later refusal does not mean that nothing was written.
- After such an attempt, an increment is only sent with `confirm=true`, which never applies it. The nodes also only
  confirm most other updates. A confirmation can fail, so the node that has received an update gets half of the
  remaining time to answer.
- A write that waits for other regions also gets half of the remaining time, and its node is told to answer by then.
- A strict key recognises the retry of a dated id, so its verdict is definite even after an unanswered attempt.
- A long poll waits only at the node that answered the previous poll, and the wait counts against neither the patience
  nor the deadline. Other attempts ask for an answer at once, so that a silent node is left sooner.
"""

import itertools
import json
import random
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar
from urllib.parse import quote_from_bytes, urlsplit

from starling._bucket_types import PLAIN_TYPES
from starling._connections import Pool
from starling._errors import (
    ConcurrentWrite,
    ConditionNotMet,
    CursorExpired,
    Denied,
    IncrementNotReplicated,
    IncrementUnknown,
    IndexBuilding,
    IndexExists,
    InvalidRequest,
    KeyBusy,
    LockHeld,
    LockLost,
    NameInUse,
    NoSuchIndex,
    OutcomeUnknown,
    OutOfBounds,
    QuorumNotMet,
    RegionsNotMet,
    RequestForgotten,
    StarlingError,
    TooFewPrimaries,
    Unavailable,
    UnexpectedAnswer,
)
from starling._hedging import Hedge, probe_in_background
from starling._integrity import ACCEPTED_ENCODINGS, CHECK, Unexpected, check_of, new_id, verified, without_encoding
from starling._objects import CONTEXT
from starling._security import Security
from starling._silence import SilenceDetector
from starling._steps import Failure, Response, Send, Sleep, Steps

# All times are in seconds.
FIRST_PAUSE = 0.05
MAX_PAUSE = 1.0
# For this long after a failure, a node is tried last.
PENALTY = 5.0
# A request without a quorum gets at least this many attempts, because one address may be a load balancer.
MIN_QUORUM_ATTEMPTS = 3
# The retry budget: its start, what each request pays in, and its limit.
RESERVE_OF_RETRIES = 20.0
RETRIES_PER_REQUEST = 0.2
MAX_RETRIES = 200.0
# After its first conflict, an update pauses for up to this many rounds. A round is one read and one write.
CONFLICT_ROUNDS = 32
MIN_ROUND = 0.005
# The assumed upload rate in bytes per second. Network buffers hide when an upload has really arrived.
UPLOAD_RATE = 128 << 10
# A larger value is not hedged, because its upload would look like silence.
MAX_HEDGED_BYTES = 64 << 10
# A range or a query with a higher limit is not hedged, because reading its keys would look like silence.
MAX_HEDGED_KEYS = 100
PROBE_TIMEOUT = 2.0
# The key that a probe reads. It need not exist.
PROBE_KEY = "starling-probe"
OBJECT_PATH = "/v1/object"
RANGE_PATH = "/v1/range"
QUERY_PATH = "/v1/query"
TRANSACT_PATH = "/v1/transact"
BULK_PATHS = {"/v1/get-many", "/v1/put-many"}
CONDITIONS = {"if-match", "if-none-match", "x-riak-if-not-modified"}
IDEMPOTENCY_KEY = "idempotency-key"
# Each write has this header. It is true until an attempt can have been applied, or a strict write has reached a node.
FIRST_ATTEMPT = "x-starling-first-attempt"
# Tells the node that another attempt with the same idempotency key may still be under way.
RETRY = "x-starling-retry"
RETRY_MARKS = {FIRST_ATTEMPT: "false", RETRY: "true"}
# A dated id has this prefix, 12 hexadecimal digits of Unix milliseconds, and 12 random ones.
DATED = "57a1d0c5"
COMMON_HEADERS = [(b"accept", b"multipart/mixed, */*"), (b"accept-encoding", ACCEPTED_ENCODINGS)]
VERDICTS: dict[str, type[StarlingError]] = {
    "condition_not_met": ConditionNotMet,
    "out_of_bounds": OutOfBounds,
    "not_a_number": InvalidRequest,
    "lock_held": LockHeld,
    "lock_lost": LockLost,
    "name_in_use": NameInUse,
}
REFUSALS: dict[str, type[StarlingError]] = {
    **VERDICTS,
    "invalid": InvalidRequest,
    "partition_closed": Unavailable,
    "key_busy": KeyBusy,
    "request_misdated": InvalidRequest,
    "denied": Denied,
    "cursor_expired": CursorExpired,
    "feed_off": InvalidRequest,
    "upgrade_needed": InvalidRequest,
    "no_such_table": InvalidRequest,
    "no_such_index": NoSuchIndex,
    "index_exists": IndexExists,
    "index_building": IndexBuilding,
}
FINAL_ERRORS: dict[str, type[StarlingError]] = {
    **REFUSALS,
    "unexpected": UnexpectedAnswer,
    "regions_not_met": RegionsNotMet,
    "request_forgotten": RequestForgotten,
    "concurrent_write": ConcurrentWrite,
}
UNSERVED_BUCKETS = {"bucket_filling", "bucket_not_linked"}
TRY_ELSEWHERE = {"unavailable", "overloaded", "quorum_not_met", "too_few_primaries", *UNSERVED_BUCKETS}
UNSENT = {"unreachable", "untrusted", "busy"}
NOT_APPLIED = {*REFUSALS, *TRY_ELSEWHERE, *UNSENT}
# If a key cannot judge a hedge, the outcome of the write is that of the first attempt.
HEDGE_NOT_APPLIED = {*NOT_APPLIED, "request_forgotten"}
# A confirmation may overtake its increment, so it is repeated like a request that has missed its quorum.
MISSED_QUORUMS = {"quorum_not_met", "outcome_unknown", "increment_unknown", "unconfirmed"}
NODE_FAILURES = {
    "unreachable",
    "untrusted",
    "silent",
    "disconnected",
    "unexpected",
    "unavailable",
    "overloaded",
    "too_few_primaries",
}
# These statuses mean the same from a node and from a proxy.
KINDS_OF_STATUSES = {401: "denied", 403: "denied", 429: "overloaded"}

T = TypeVar("T")


@dataclass(slots=True)
class LongPoll:
    """The state that the requests of one watch share."""

    wait: float
    """How long a node may hold its answer back."""
    node: str | None = None
    """The node that answered the latest attempt. The router sets it."""


@dataclass(slots=True)
class Request:
    method: str
    path: str
    query: Mapping[str, object]
    """Parameters that are None are left out."""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    on_failure: Callable[[str, Failure], None] | None = None
    """Is told the node and the failure of each attempt. It may change the body for the next attempt."""
    poll: LongPoll | None = None
    is_update: bool = False
    """The request updates a counter, a set or a map."""
    has_increment: bool = False
    feature: str | None = None
    """What a node lacks if it does not know the path."""
    is_probe: bool = False
    """The request fails instead of backing off for a retry."""
    is_strict: bool = False
    """The request is a write of strict keys or of a lock."""

    @property
    def is_retry(self) -> bool:
        """An earlier attempt of this write may have been applied, or may still be under way."""
        return RETRY in self.headers

    @property
    def may_hedge(self) -> bool:
        """Whether two attempts may run at once, and a late answer says something about the node that was asked."""
        if "all" in map(self.query.get, ("r", "pr", "w", "pw")) or "complete" in self.query:
            return False
        if self.path in {RANGE_PATH, QUERY_PATH}:
            limit = self.query.get("limit")
            return isinstance(limit, int) and limit <= MAX_HEDGED_KEYS
        if self.method == "GET":
            return self.path in {OBJECT_PATH, "/v1/datatype"}
        if self.path != OBJECT_PATH or self.query.get("type") not in PLAIN_TYPES:
            return False
        if self.query.get("regions") not in (None, 1) or not CONDITIONS.isdisjoint(self.headers):
            return False
        return CONTEXT in self.headers if self.method == "DELETE" else len(self.body or b"") <= MAX_HEDGED_BYTES

    def note_failure(self, node: str, failure: Failure) -> None:
        if self.on_failure:
            self.on_failure(node, failure)
        if IDEMPOTENCY_KEY in self.headers and failure.kind not in NOT_APPLIED:
            self.headers = {**self.headers, **RETRY_MARKS}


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
        self.nodes = [_url_of(node, security) for node in ([nodes] if isinstance(nodes, str) else nodes)]
        if not self.nodes:
            raise InvalidRequest("there is no node: name at least one, such as http://127.0.0.1:7480")
        self._security = security
        self._timeout, self._patience, self._traceparent = timeout, patience, traceparent
        self._avoided_until = dict.fromkeys(self.nodes, 0.0)
        self._turns = itertools.count(random.randrange(len(self.nodes)))
        self._detector = SilenceDetector(self.nodes, patience)
        # Threads share the budget without a lock. A lost update only grants or costs one retry.
        self._retries = RESERVE_OF_RETRIES
        self.pool: Pool | None = None
        """The connections for hedges and probes. A client with the application's httpx client sends neither."""

    def deadline(self, timeout: float | None) -> "Deadline":
        timeout = self._timeout if timeout is None else timeout
        if not (0 < timeout <= 86_400 and self._patience > 0):
            raise InvalidRequest("timeout and patience are positive numbers of seconds, and timeout is at most a day")
        # Cap the patience, so that a silent node leaves time to try another node, however short the timeout is.
        return Deadline(time.monotonic() + timeout, min(self._patience, timeout / 3))

    def send(self, request: Request, deadline: "Deadline", parse: Callable[[Response], T]) -> Steps[T]:
        """Sends a request with retries. Passes a success or a key's 404 to `parse`, and raises for anything else.

        If `parse` returns a `Failure`, the attempt counts as failed.
        """
        trace = self._traceparent() if self._traceparent else None
        headers = COMMON_HEADERS + _encode_headers({"traceparent": trace} if trace else {})
        login = yield from self._security.login_headers(deadline.left())
        may_renew = True
        query = {name: _bytes_of(value) for name, value in request.query.items() if value is not None}
        patience, pauses, poll = deadline.patience, back_off(), request.poll
        tried: list[tuple[str, Failure]] = []
        # The failures of hedges are left out here, so that they use up no retries.
        failures: list[Failure] = []
        self._retries = min(self._retries + RETRIES_PER_REQUEST, MAX_RETRIES)
        self._probe(query.get("bucket"), headers + login)
        while (left := deadline.left()) > 0:
            node, held = (poll.node, poll.wait) if poll and poll.node else (self._choose(tried), 0.0)
            if request.has_increment and may_be_applied(tried):
                query["confirm"] = b"true"
            encoded = "&".join(f"{name}={quote_from_bytes(value, safe='')}" for name, value in query.items())
            attempt_id = new_id()
            wait = left if len(self.nodes) == 1 else min(left, patience)
            node_time, answer_patience = left, _answer_patience(request, wait, left)
            if query.get("regions", b"1") != b"1":
                node_time = answer_patience = max(answer_patience, left / 2)
            # Give the node 90 % of its time, so that its own timeout arrives and names the slow replicas.
            time_limit = f"wait={round(held * 1000)}" if poll else f"timeout={max(1, int(node_time * 900))}"
            target = f"{request.path}?{encoded}&{time_limit}"
            checked = [*headers, *login, *_checked_headers(attempt_id, query, request.headers)]
            # Stop queueing well before the deadline. A later attempt would wrongly blame the node, and leave a write's
            # outcome unknown.
            waits = (wait, held + answer_patience, left - deadline.patience)
            until = deadline.at + held
            hedge = self._hedge_of(request, query, attempt_id, parse)
            answer = yield Send(node, request.method, target, checked, request.body, *waits, until, held > 0, hedge)
            if hedge and hedge.node and hedge.failure:
                self._blame(hedge.node, hedge.failure)
                if hedge.failure.kind not in HEDGE_NOT_APPLIED:
                    request.note_failure(hedge.node, hedge.failure)
                    tried.append((hedge.node, hedge.failure))
            is_repeated = request.is_retry or (hedge and hedge.node and (hedge.may_have_deleted or not hedge.failure))
            if request.method == "DELETE" and not request.is_strict and is_repeated:
                parse = as_deleted(parse)
            failure = answer if isinstance(answer, Failure) else _outcome_of(answer, request, attempt_id, parse)
            if poll:
                poll.node = None if isinstance(failure, Failure) else node
            if not isinstance(failure, Failure):
                self._avoid_cut_off(tried, hedge.node if hedge and hedge.has_won else node)
                return failure
            if held:
                deadline = self.deadline(None)
            if request.is_strict and failure.kind not in UNSENT:
                request.headers = {**request.headers, FIRST_ATTEMPT: "false"}
            if failure.status == 401 and may_renew:
                may_renew = False
                refused = login
                # Raising the error of a `token` function here could hide an unanswered write.
                with suppress(Exception):
                    login = yield from self._security.login_headers(deadline.left())
                if login != refused:
                    continue
            request.note_failure(node, failure)
            failures.append(failure)
            tried.append((node, failure))
            self._blame(node, failure)
            if failure.kind == "silent":
                patience *= 2
            if failure.kind == "busy" and deadline.left() <= deadline.patience:
                break
            pause = _pause_after(failures, len(self.nodes), pauses)
            if pause is None or pause >= deadline.left() or (pause and request.is_probe):
                break
            if not self._pay_for_retry(request, failure):
                break
            if pause:
                yield Sleep(pause)
        key, is_transaction = request.headers.get(IDEMPOTENCY_KEY), request.path == TRANSACT_PATH
        raise error_of(key, tried, request.has_increment, request.is_strict, is_transaction)

    def _pay_for_retry(self, request: Request, failure: Failure) -> bool:
        """False if the budget is used up. A bulk request is free, because it slows its caller down while it waits."""
        if failure.kind != "overloaded" or request.path in BULK_PATHS:
            return True
        if self._retries < 1:
            return False
        self._retries -= 1
        return True

    def _choose(self, tried: list[tuple[str, Failure]]) -> str:
        """Takes turns among the nodes that this request has tried least, and prefers those that have not failed."""
        if len(self.nodes) == 1:
            return self.nodes[0]
        now, asked = time.monotonic(), [node for node, _ in tried]
        ranks = {node: (asked.count(node), self._rank(node, now)) for node in self.nodes}
        lowest = min(ranks.values())
        best = [node for node, rank in ranks.items() if rank == lowest]
        return best[next(self._turns) % len(best)]

    def _rank(self, node: str, now: float) -> tuple[bool, float]:
        return self._detector.is_silent(node), max(self._avoided_until[node], now)

    def _ranked(self) -> list[str]:
        now = time.monotonic()
        return sorted(self.nodes, key=lambda node: (self._rank(node, now), random.random()))

    def _blame(self, node: str, failure: Failure) -> None:
        if failure.kind in NODE_FAILURES:
            self._avoided_until[node] = time.monotonic() + (failure.retry_after or PENALTY)
        if failure.kind in {"silent", "unreachable"} and len(self.nodes) > 1:
            self._detector.suspect(node)

    def _avoid_cut_off(self, tried: list[tuple[str, Failure]], served_by: str | None) -> None:
        """A node is probably cut off if it has missed a quorum that another node has met."""
        for node, failure in tried:
            if failure.kind in MISSED_QUORUMS and node != served_by:
                self._avoided_until[node] = time.monotonic() + PENALTY

    def _hedge_of(
        self, request: Request, query: dict[str, bytes], attempt_id: str, parse: Callable[[Response], object]
    ) -> Hedge | None:
        if self.pool and len(self.nodes) > 1 and request.may_hedge:
            failure_of = partial(_failure_in, request, attempt_id, parse)
            as_retry = partial(_as_retry, request, query, attempt_id)
            as_receipt_only = partial(_as_receipt_only, request, query, attempt_id)
            return Hedge(self._detector, self._ranked, failure_of, HEDGE_NOT_APPLIED, as_retry, as_receipt_only)
        return None

    def _probe(self, bucket: bytes | None, headers: list[tuple[bytes, bytes]]) -> None:
        """Starts the probes that are due. The read fails if the node is cut off, and the ping if its disk hangs."""
        if not (self.pool and bucket):
            return
        for node in self._detector.take_due_probes():
            read = f"{OBJECT_PATH}?bucket={quote_from_bytes(bucket, safe='')}&key={PROBE_KEY}&r=quorum"
            times = (PROBE_TIMEOUT, PROBE_TIMEOUT, 0.0, time.monotonic() + PROBE_TIMEOUT)
            steps = [Send(node, "GET", target, headers, None, *times) for target in (read, "/ping?writes")]
            probe_in_background(self._detector, self.pool, steps)


@dataclass(slots=True)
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


def conflict_pause(conflicts: int, last_round: float, deadline: Deadline) -> float:
    """The pause of an update that another writer has overtaken.

    The pauses shrink, so the writer that has waited longest tries most often. Growing pauses would starve that writer.
    A round takes longer under load, so all writers then pause longer.
    """
    spare = deadline.left() - deadline.patience
    window = min(max(last_round, MIN_ROUND) * max(CONFLICT_ROUNDS / conflicts, 1), spare / 4)
    return random.uniform(0, max(window, MIN_ROUND))


def _url_of(node: str, security: Security) -> str:
    url = node if "://" in node else f"{security.default_scheme}://{node}"
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in {"http", "https"} and (parts.hostname or "").encode("idna") and parts.port != 0
    except ValueError:
        is_valid = False
    # Errors name the nodes, so their URLs must not contain passwords.
    if not is_valid or re.search(r"[@?#\s\x00-\x1f]", url):
        raise InvalidRequest("a node is a URL without credentials or a query, such as http://127.0.0.1:7480")
    security.check_url(url)
    return url.rstrip("/")


def _encode_headers(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    """Checks and encodes the headers. h11 would check them too, but its error would quote the value."""
    for name, value in headers.items():
        if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII):
            raise InvalidRequest("the name of a metadata field consists of ASCII letters, digits, `-` and `_`")
        if re.search(r"[\x00-\x1f\x7f]|^ | $", value):
            raise InvalidRequest(f"{name} has a control character, or a space at one end: remove it")
    return [(name.encode(), value.encode()) for name, value in headers.items()]


def _checked_headers(
    attempt_id: str, query: Mapping[str, bytes], headers: Mapping[str, str]
) -> list[tuple[bytes, bytes]]:
    return [*_encode_headers(headers), (CHECK.encode(), check_of(attempt_id, query, headers))]


def _bytes_of(parameter: object) -> bytes:
    return parameter if isinstance(parameter, bytes) else str(parameter).encode()


def _answer_patience(request: Request, patience: float, left: float) -> float:
    """How long to wait for the answer.

    The time allows for a large body that is still in transit, but leaves a third of the remaining time for another
    node. A poll or a complete range gets all of that time, because its node waits for every member of the cluster, even
    a silent one.
    """
    if request.poll or "complete" in request.query:
        return max(patience, left * 2 / 3)
    if request.is_update:
        patience = max(patience, left / 2)
    return max(patience, min(patience + len(request.body or b"") // UPLOAD_RATE, left * 2 / 3))


def may_be_applied(tried: list[tuple[str, Failure]]) -> bool:
    return any(failure.kind not in NOT_APPLIED for _, failure in tried)


def as_deleted(parse: Callable[[Response], T]) -> Callable[[Response], T]:
    """Treats a delete that finds no value as a success, if an earlier attempt may have been applied."""
    return lambda response: parse(Response(204, {}, b"") if response.status == 404 else response)


def _as_retry(request: Request, query: dict[str, bytes], attempt_id: str, write: Send) -> Send:
    marked = _checked_headers(attempt_id, query, {**request.headers, **RETRY_MARKS})
    return replace(write, headers=list((dict(write.headers) | dict(marked)).items()))


def _as_receipt_only(request: Request, query: dict[str, bytes], attempt_id: str, write: Send) -> Send:
    # The check covers the new parameter. If a proxy dropped that parameter, the node could apply the write again.
    retry = _as_retry(request, {**query, "receipt_only": b"true"}, attempt_id, write)
    return replace(retry, target=f"{write.target}&receipt_only=true")


def _failure_in(
    request: Request, attempt_id: str, parse: Callable[[Response], object], answer: Response | Failure
) -> Failure | None:
    outcome = answer if isinstance(answer, Failure) else _outcome_of(answer, request, attempt_id, parse)
    return outcome if isinstance(outcome, Failure) else None


def _outcome_of(response: Response, request: Request, attempt_id: str, parse: Callable[[Response], T]) -> T | Failure:
    status, kind = response.status, response.headers.get("x-starling-error")
    try:
        if (status, kind) == (404, "not_found") or (kind is None and (200 <= status <= 300 or status == 304)):
            return parse(verified(response, attempt_id, is_value=status == 200 and request.path == OBJECT_PATH))
        if kind in VERDICTS:
            body = verified(response, attempt_id, is_value=False).body
            if request.path == TRANSACT_PATH:
                verdict = json.loads(body)
                details = {name: verdict[name] for name in ("action", "committed") if name in verdict}
                return Failure(kind, verdict["message"], status=status, details=details)
        if (status, kind) == (404, "invalid") and request.feature:
            return Failure("invalid", f"the node does not offer {request.feature}: check the URL, or upgrade all nodes")
        if kind == "not_found":
            raise Unexpected(f"the status of an answer was changed to {status}")
        return _failure_of(response)
    except Unexpected as unexpected:
        reason = str(unexpected)
    except (KeyError, TypeError, ValueError):
        # Omit the exception's text, because it may quote a value.
        reason = "a header or the body of the answer is missing or malformed"
    return Failure("unexpected", f"{reason}: check the URL, and any proxy")


def _failure_of(response: Response) -> Failure:
    status, kind = response.status, response.headers.get("x-starling-error")
    if kind is None:
        # Omit the body of a proxy's answer, because it may quote the request. A 408 counts as a disconnect, because a
        # proxy sends it when it closes an idle connection.
        kind = "invalid" if status < 500 and status != 408 else "disconnected"
        advice = "check the URL" if status < 500 else "see the proxy's log"
        if status in {413, 414, 431}:
            advice = "raise the proxy's limit on the size of requests"
        reason = f"status {status} is not an answer of Starling, and may be a proxy's: {advice}"
    else:
        reason = f"status {status}, {kind}"
        with suppress(Unexpected):
            lines = without_encoding(response).body.decode(errors="replace").strip().split("\n")
            # The advice to confirm an increment is for users of plain HTTP. This client confirms by itself.
            reason = "; ".join(line for line in lines if "add confirm=true" not in line) or reason
    retry_after = response.headers.get("retry-after", "")
    seconds = float(retry_after) if retry_after.isdecimal() else 0.0
    return Failure(KINDS_OF_STATUSES.get(status, kind), reason, seconds, status)


def _pause_after(failures: list[Failure], nodes: int, pauses: Iterator[float]) -> float | None:
    """The time until the next attempt, or None if the request is not retried."""
    kinds, last = Counter(failure.kind for failure in failures), failures[-1].kind
    # A zone that is cut off can have half of the nodes, rounded up.
    max_missed_quorums = max(MIN_QUORUM_ATTEMPTS, (nodes + 1) // 2 + 1)
    if last in FINAL_ERRORS or sum(kinds[kind] for kind in MISSED_QUORUMS) >= max_missed_quorums:
        return None
    if len(failures) % nodes:
        return next(pauses) if last in MISSED_QUORUMS else 0.0
    this_round = failures[-nodes:]
    if all(failure.kind in {"internal", "untrusted", *UNSERVED_BUCKETS} for failure in this_round):
        return None
    answers = {failure.kind for failure in this_round} - {"unreachable"}
    if answers == {"too_few_primaries"} and len(failures) >= MIN_QUORUM_ATTEMPTS:
        return None
    asked = min((failure.retry_after for failure in this_round if failure.retry_after), default=0.0)
    # Wait at least as long as an overloaded node has asked, with jitter so that clients do not all retry at once.
    return max(next(pauses), asked * random.uniform(1, 2))


def error_of(
    key: str | None,
    tried: list[tuple[str, Failure]],
    has_increment: bool = False,
    is_strict: bool = False,
    is_transaction: bool = False,
) -> StarlingError:
    """The error after these attempts. `key` is the idempotency key of a write, and None for a read."""
    failures = [failure for _, failure in tried]
    last = failures[-1].kind if failures else None
    lines = "".join(dict.fromkeys(f"\n  {node}: {failure.reason}" for node, failure in tried)) + _port_advice(tried)
    if key is not None and may_be_applied(tried):
        # A node speaks only for its own attempt. Following its advice to try again could apply the write twice.
        lines = re.sub(r"Nothing was (done|written): [^.\n]*", "this attempt did nothing", lines)
    if has_increment and may_be_applied(tried):
        if last == "regions_not_met":
            return IncrementNotReplicated(f"the increment has counted in this region, so do not repeat it.{lines}")
        advice = "Repeat it only if counting twice is better than not counting."
        return IncrementUnknown(f"the increment may have counted, and repeating it may count it twice. {advice}{lines}")
    if last == "regions_not_met":
        return RegionsNotMet(f"the write is durable in its own region, but not yet in enough others.{lines}", key or "")
    if last == "request_forgotten":
        return RequestForgotten(f"outcome unknown: the write may have been applied. Read the key.{lines}", key or "")
    if last == "concurrent_write":
        advice = "Read the key, and resolve its siblings."
        return ConcurrentWrite(f"the write is stored, but a concurrent write may have won. {advice}{lines}", key or "")
    if is_strict and last in VERDICTS and re.fullmatch(DATED + "[0-9a-f]{24}", key or ""):
        return _final_error(failures[-1])
    if key is not None and may_be_applied(tried):
        advice = f"Read the key, or repeat the same write with idempotency_key={key!r}."
        if is_transaction:
            advice = (
                f"Repeat the same actions under the same name, or with idempotency_key={key!r} if there is no name. "
                "After transact_with, read the keys instead."
            )
        return OutcomeUnknown(f"outcome unknown: the write may have been applied. {advice}{lines}", key)
    if not failures:
        return Unavailable("the deadline passed before any attempt. Nothing was done: raise the timeout.")
    if last in FINAL_ERRORS:
        return _final_error(failures[-1])
    if all(failure.kind == "untrusted" for failure in failures):
        return Denied(f"TLS failed with every node. Nothing was done.{lines}")
    if any(failure.kind == "too_few_primaries" for failure in failures):
        advice = "try again when more nodes are up, or write with sloppy=True"
        return TooFewPrimaries(f"too few primaries are up. Nothing was done: {advice}.{lines}")
    if any(failure.kind == "quorum_not_met" for failure in failures):
        return QuorumNotMet(f"quorum not met. Nothing was done: try again when more nodes are up.{lines}")
    return Unavailable(f"no node served the request. Nothing was done: check the nodes, and try again.{lines}")


def _final_error(failure: Failure) -> StarlingError:
    error = FINAL_ERRORS[failure.kind](failure.reason)
    vars(error).update(failure.details)
    return error


def _port_advice(tried: list[tuple[str, Failure]]) -> str:
    """A native port accepts each connection and closes it without an answer. A broken proxy can do the same."""
    others = {node for node, failure in tried if failure.kind != "disconnected" or failure.status}
    suspect = next((node for node, _ in tried if node not in others), None)
    if suspect is None:
        return ""
    return f"\n  If {suspect} is a node's native port, use its HTTP port instead (`http_listen`, by default 7480)."
