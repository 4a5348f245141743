"""Hedges and probes. The patience never ends in these tests, so only a hedge can leave a silent node."""

import asyncio
import http.server
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from cluster import WAIT_LIMIT, Cluster, eventually
from starling import AsyncClient, Client, OutcomeUnknown
from starling._silence import MIN_TICKS, Attempt, SilenceDetector
from starling._steps import Failure

PATIENT = {"timeout": 6 * WAIT_LIMIT, "patience": 2 * WAIT_LIMIT}


@pytest.fixture(autouse=True)
def default_hedge_delay(monkeypatch):
    monkeypatch.setattr("starling._retry.SilenceDetector", lambda nodes, _: SilenceDetector(nodes, 1))


class Held(http.server.BaseHTTPRequestHandler):
    """A request that waits until the test answers it, or the client closes its connection."""

    def hold(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.node = self.path.split("/")[1]
        is_probe = "starling-probe" in self.path or "/ping" in self.path
        (self.server.probes if is_probe else self.server.requests).put(self)
        with suppress(ConnectionError):
            self.rfile.read()

    def answer(self, status, kind=None):
        error = f"x-starling-error: {kind}\r\n" if kind else ""
        self.connection.sendall(f"HTTP/1.0 {status} X\r\n{error}content-length: 0\r\n\r\n".encode())

    do_GET = do_PUT = do_DELETE = hold


class Nodes(http.server.ThreadingHTTPServer):
    def __init__(self, kind):
        super().__init__(("127.0.0.1", 0), Held)
        self.requests, self.probes, self.caller = queue.Queue(), queue.Queue(), ThreadPoolExecutor(1)
        self.client = kind([f"127.0.0.1:{self.server_port}/{node}" for node in "ab"], **PATIENT)

    def call(self, method, *arguments, **options):
        bucket = self.client.bucket("b")
        return self.caller.submit(lambda: result_of(getattr(bucket, method)("k", *arguments, **options)))

    def take(self):
        return self.requests.get(timeout=WAIT_LIMIT)

    def node_of_conditional_put(self):
        put, request = self.call("put", "v", if_absent=True), self.take()
        request.answer(204)
        put.result(WAIT_LIMIT)
        return request.node

    def attempts(self):
        return sorted([self.take(), self.take()], key=lambda request: "x-starling-retry" in request.headers)


def result_of(call):
    return asyncio.run(call) if asyncio.iscoroutine(call) else call


@pytest.fixture(params=[Client, AsyncClient])
def nodes(request):
    with Nodes(request.param) as nodes:
        threading.Thread(target=nodes.serve_forever, args=[0.01]).start()
        yield nodes
        nodes.shutdown()
        nodes.caller.shutdown(wait=False)


@pytest.mark.parametrize("winner", [0, 1])
def test_a_get_takes_the_first_success(nodes, winner):
    get = nodes.call("get")
    nodes.attempts()[winner].answer(404, "not_found")
    assert get.result(WAIT_LIMIT).value is None


def test_a_silent_node_is_avoided_until_it_can_read_and_write(nodes, monkeypatch):
    monkeypatch.setattr("starling._retry.PROBE_TIMEOUT", WAIT_LIMIT)
    put, (first, hedge) = nodes.call("put", "v"), nodes.attempts()
    assert [request.headers["x-starling-retry"] for request in (first, hedge)] == [None, "true"]
    assert [request.headers["x-starling-first-attempt"] for request in (first, hedge)] == ["true", "false"]
    assert first.headers["idempotency-key"] == hedge.headers["idempotency-key"]
    hedge.answer(204)
    put.result(WAIT_LIMIT)

    def answers_ping(status):
        assert nodes.node_of_conditional_put() == hedge.node
        with suppress(queue.Empty):
            probe = nodes.probes.get_nowait()
            is_ping = probe.path == f"/{first.node}/ping?writes"
            probe.answer(status if is_ping else 404)
            return is_ping

    for status in [503, 200]:
        eventually("the node is probed", lambda status=status: answers_ping(status))
    eventually("the node is used again", lambda: nodes.node_of_conditional_put() == first.node)


@pytest.mark.parametrize("loser", [0, 1])
@pytest.mark.parametrize("failure", [(403, "denied"), (503, "overloaded"), (409, "request_forgotten"), (304,)])
def test_the_failure_of_one_attempt_does_not_end_the_other(nodes, loser, failure):
    put, attempts = nodes.call("put", "v"), nodes.attempts()
    attempts[loser].answer(*failure)
    eventually("the client has read the failure", lambda: attempts[loser].rfile.closed)
    attempts[1 - loser].answer(204)
    if (loser, failure) == (1, (304,)):
        nodes.take().answer(204)
    put.result(WAIT_LIMIT)


def test_a_write_is_still_a_first_attempt_after_a_refusal_and_a_forgotten_hedge(nodes):
    put, (first, hedge) = nodes.call("put", "v"), nodes.attempts()
    hedge.answer(409, "request_forgotten")
    first.answer(503, "too_few_primaries")
    again = nodes.take()
    again.answer(204)
    assert again.headers["x-starling-first-attempt"] == "true"
    put.result(WAIT_LIMIT)


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_write_waits_for_its_silent_hedge_unless_it_gets_a_receipt(nodes, is_refused):
    delete, (first, hedge) = nodes.call("delete", context="AA=="), nodes.attempts()
    first.answer(204)
    again = nodes.take()
    assert (again.node, again.path) == (first.node, f"{first.path}&receipt_only=true")
    assert "?receipt_only" in again.headers["x-starling-check"]
    assert again.headers["idempotency-key"] == first.headers["idempotency-key"]
    if is_refused:
        again.answer(400, "invalid")
        eventually("the client has read the refusal", lambda: again.rfile.closed)
    assert not delete.done()
    (hedge if is_refused else again).answer(204)
    assert delete.result(WAIT_LIMIT) is True


def test_a_delete_that_finds_no_value_is_retried_if_its_hedge_is_silent(nodes):
    delete, (first, _) = nodes.call("delete", context="AA=="), nodes.attempts()
    first.answer(404, "not_found")
    retry = nodes.take()
    retry.answer(204)
    assert (retry.path, retry.headers["x-starling-retry"]) == (first.path, "true")
    assert all(retry.headers[name] == first.headers[name] for name in ["idempotency-key", "x-riak-vclock"])
    nodes.take().answer(204)
    assert delete.result(WAIT_LIMIT) is True


@pytest.mark.parametrize(
    ("retry_answer", "is_deleted"), [((204,), True), ((503, "outcome_unknown"), True), ((403, "denied"), False)]
)
def test_a_delete_with_a_refused_hedge_returns_the_result_of_its_retry(nodes, retry_answer, is_deleted):
    delete, (first, hedge) = nodes.call("delete", context="AA=="), nodes.attempts()
    first.answer(404, "not_found")
    nodes.take().answer(*retry_answer)
    receipt = nodes.take()
    receipt.answer(400, "invalid")
    hedge.answer(503, "overloaded")
    assert delete.result(WAIT_LIMIT) is is_deleted


def test_the_hedge_of_a_retry_is_marked_once(nodes, monkeypatch):
    monkeypatch.setattr(SilenceDetector, "hedge", lambda _, late, preferred: min({*preferred} - {late.node}))
    put = nodes.call("put", "v")
    for request in nodes.attempts():
        request.answer(502)
    attempts = nodes.attempts()
    for request in attempts:
        request.answer(403, "denied")
    assert [request.headers.get_all("x-starling-retry") for request in attempts] == [["true"], ["true"]]
    assert isinstance(put.exception(WAIT_LIMIT), OutcomeUnknown)


def test_a_refusal_does_not_hide_a_hedge_that_may_have_been_applied(nodes):
    put, (first, hedge) = nodes.call("put", "v"), nodes.attempts()
    hedge.answer(503, "outcome_unknown")
    first.answer(403, "denied")
    assert isinstance(put.exception(WAIT_LIMIT), OutcomeUnknown)


@pytest.mark.parametrize(
    "write",
    [
        lambda client: client.bucket("b").put("k", "v", if_absent=True),
        lambda client: client.bucket("b").put("k", "v", regions=2),
        lambda client: client.bucket("b").put("k", "v", w="all"),
        lambda client: client.bucket("b").put("k", bytes(1 << 20)),
        lambda client: client.bucket("b").delete("k", context="AA==", if_unchanged=True),
        lambda client: client.bucket("b").put_many([("k", "v")]),
        lambda client: client.strict("b").put("k", "v"),
        lambda client: client.ordered_strict("b").put("k", "v"),
        lambda client: client.counters("b").add("k"),
    ],
)
def test_other_writes_are_not_hedged_but_mark_their_retries(write, monkeypatch):
    def run(_, steps):
        sends = [next(steps), *(steps.send(Failure(kind, "")) for kind in ["unreachable", "silent"])]
        assert not any(send.hedge for send in sends)
        assert [b"x-starling-retry" in dict(send.headers) for send in sends] == [False, False, True]
        raise InterruptedError

    monkeypatch.setattr(Client, "_run", run)
    with pytest.raises(InterruptedError):
        write(Client(["a:1", "b:1", "c:1"], **PATIENT))


def test_ordered_writes_and_short_ranges_are_hedged(monkeypatch):
    monkeypatch.setattr(Client, "_run", lambda _, steps: next(steps).hedge is not None)
    bucket = Client(["a:1", "b:1"], **PATIENT).ordered("b")
    assert bucket.put("g/k", "v") and bucket.delete("g/k", context="AA==")
    assert [bucket.range("g", limit=limit).count() for limit in [100, 101, None]] == [True, False, False]
    assert not bucket.range("g", limit=100, complete=True).count()


@pytest.mark.parametrize(
    ("waiting", "answered", "target"),
    [("a", "read", "b"), ("a", "write", None), ("aa", "write", "b"), ("ab", "read", None)],
)
def test_late_writes_are_hedged_only_if_their_node_alone_is_stuck(waiting, answered, target):
    detector, attempts = SilenceDetector("ab", 1), [Attempt(node, is_write=True) for node in waiting]
    for attempt in attempts * MIN_TICKS:
        detector.end(Attempt("a", is_write=answered == "write"), 0.001)
        detector.tick(attempt)
    assert detector.hedge(attempts[0], "ab") == target


@pytest.mark.parametrize(("ticks", "most"), [([10], 1), ([0] * 9 + [10], 40)])
def test_a_slow_or_erratic_node_causes_at_most_two_percent_of_hedges(ticks, most):
    detector, hedges = SilenceDetector("ab", 1), 0
    for count in ticks * (2000 // len(ticks)):
        attempt = Attempt("a", is_write=False)
        hedges += any(detector.tick(attempt) and detector.hedge(attempt, "ab") for _ in range(count))
        detector.end(attempt, count * 0.02)
        detector.clear("a")
    assert 0 < hedges <= most


def test_one_request_at_a_time_gets_past_a_stopped_process():
    def use(bucket, key):
        result_of(bucket.put(key, "v"))
        assert result_of(bucket.get(key)).text == "v"
        assert result_of(bucket.delete(key))

    with Cluster(3) as cluster, ThreadPoolExecutor(1) as caller:
        cluster.run("local", "pause", "2")
        try:
            for kind in [Client, AsyncClient]:
                client = kind(cluster.urls, **PATIENT)
                # Begin at the stopped node.
                client._region._turns = iter(range(1, 1000))
                for key in "abcdef":
                    caller.submit(use, client.bucket(kind.__name__), key).result(WAIT_LIMIT)
        finally:
            cluster.run("local", "resume", "2")
