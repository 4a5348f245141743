"""The rules for retries that the shared failure scripts leave out, with scripted nodes and a fake clock."""

import itertools
import json
import time

import httpx
import pytest

from starling import (
    Client,
    ConditionNotMet,
    CursorExpired,
    Denied,
    IncrementUnknown,
    InvalidRequest,
    OutcomeUnknown,
    Unavailable,
    UnexpectedAnswer,
)

STATUSES = {
    "not_found": 404,
    "condition_not_met": 409,
    "invalid": 400,
    "no_such_table": 404,
    "feed_off": 409,
    "cursor_expired": 410,
}


def feed_page(cursor, *events):
    return {"events": events, "cursor": cursor, "caught_up": True}


def cursors(pages, count):
    return [page.cursor for page in itertools.islice(pages, count)]


def answer(status, headers=None, body=""):
    return httpx.Response(status, headers=headers, stream=httpx.ByteStream(body.encode()))


class Nodes:
    """Three nodes that give the scripted answers in order, and then repeat the last one."""

    def __init__(self, monkeypatch):
        self.now, self.requests, self.times = 0.0, [], []
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(time, "sleep", self.sleep)

    def sleep(self, seconds):
        self.now += seconds

    def bucket(self, *script, **options):
        return self.client(*script, **options).bucket("b")

    def client(self, *script, urls=("a:1", "b:1", "c:1"), **options):
        self.script = itertools.chain(script, itertools.repeat(script[-1]))
        http = httpx.Client(transport=httpx.MockTransport(self.handle))
        return Client(urls, http=http, **options)

    def handle(self, request):
        self.requests.append(request)
        self.times.append(self.now)
        match next(self.script):
            case "refuses":
                raise httpx.ConnectError("refused")
            case "resets":
                raise httpx.ReadError("reset")
            case "advises":
                text = "n2 timed out\nTo ask whether it has counted, add confirm=true and Idempotency-Key: 1f\n"
                return answer(503, {"x-starling-error": "increment_unknown"}, text)
            case "no majority":
                return answer(503, {"x-starling-error": "quorum_not_met"}, "no majority\nNothing was done: try again.")
            case "older":
                return answer(404, {"x-starling-error": "invalid"})
            case "silent":
                self.sleep(request.extensions["timeout"]["read"])
                raise httpx.ReadTimeout("silent")
            case "quiet":
                wait = int(request.url.params["wait"]) / 1000
                assert request.extensions["timeout"]["read"] > wait
                self.sleep(wait)
                return answer(200, body=json.dumps(feed_page("quiet")))
            case int(status):
                return answer(status, body="secret")
            case dict(page):
                return answer(200, body=json.dumps(page))
            case kind:
                status = STATUSES.get(kind, 503)
                return answer(status, {"x-starling-error": kind, "retry-after": "2" * (kind == "overloaded")}, kind)

    @property
    def hosts(self):
        return [request.url.host for request in self.requests]

    def parameters(self, name):
        return [request.url.params.get(name) for request in self.requests]


@pytest.fixture
def nodes(monkeypatch):
    return Nodes(monkeypatch)


def test_a_read_has_no_unknown_outcome(nodes):
    with pytest.raises(Unavailable, match="a:1: no answer within"):
        nodes.bucket("silent").get("k")
    assert nodes.now == pytest.approx(5)


def test_all_attempts_share_the_idempotency_key_the_trace_and_the_deadline(nodes):
    bucket = nodes.bucket("silent", "silent", 204, traceparent=lambda: "00-trace")
    bucket.put("k", "a")
    assert nodes.times == [0, 1, 3]
    assert [request.url.params["timeout"] for request in nodes.requests] == ["4500", "3600", "1800"]
    assert {request.headers["traceparent"] for request in nodes.requests} == {"00-trace"}
    bucket.put("k", "a")
    first, second, third, other = (request.headers["idempotency-key"] for request in nodes.requests)
    assert first == second == third != other


@pytest.mark.parametrize(
    ("login", "header"),
    [({"user": "al", "password": "p:ä"}, "Basic YWw6cDrDpA=="), ({"token": "stl_1\n"}, "Bearer stl_1")],
)
def test_a_login_is_sent_over_https_by_default_and_in_plain_text_to_loopback(nodes, login, header):
    for url in ["a:1", "http://127.0.0.1:1", "http://[::1]:1", "http://localhost:1"]:
        nodes.bucket(204, urls=url, **login).put("k", "a")
    assert [request.url.scheme for request in nodes.requests] == ["https", "http", "http", "http"]
    assert {request.headers["authorization"] for request in nodes.requests} == {header}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"urls": ["https://a:1", "http://b:1"], "token": "secret"}, "in plain text"),
        ({"urls": "http://127.0.0.1.example:1", "user": "al", "password": "secret"}, "in plain text"),
        ({"password": "secret"}, "either user and password"),
        ({"user": "al", "password": "secret", "token": "secret"}, "either user and password"),
        ({"user": "al:secret", "password": "secret"}, "has no `:`"),
        ({"token": "secret\r\nx: y"}, "copy it again"),
        ({"key_file": "secret"}, "give both"),
        ({"authority_file": __file__}, "cannot use authority_file"),
        ({"certificate_file": __file__, "key_file": "secret"}, "cannot use certificate_file"),
    ],
)
def test_unsafe_or_incomplete_security_options_are_refused_without_showing_them(nodes, options, message):
    with pytest.raises(InvalidRequest, match=message) as raised:
        nodes.bucket(204, **options)
    assert "secret" not in repr(raised.value)


def test_a_delete_that_finds_nothing_has_succeeded_if_an_earlier_attempt_may_have_been_applied(nodes):
    assert nodes.bucket("resets", "not_found").delete("k", context="AA==")
    assert not nodes.bucket("refuses", "not_found").delete("k", context="AA==")


def test_an_update_with_an_unknown_outcome_does_not_begin_again(nodes):
    with pytest.raises(OutcomeUnknown):
        nodes.bucket("not_found", "resets", "condition_not_met").update("k", lambda _: "a")
    assert [request.method for request in nodes.requests] == ["GET", "PUT", "PUT"]


def test_an_update_that_is_always_overtaken_ends_before_the_deadline(nodes):
    with pytest.raises(ConditionNotMet):
        nodes.bucket(*["not_found", "condition_not_met"] * 10_000).update("k", lambda _: "a")
    assert 2 < nodes.now < 4


def test_an_update_that_has_waited_longer_tries_more_often(nodes):
    with pytest.raises(ConditionNotMet):
        nodes.bucket(*["not_found", "condition_not_met"] * 10_000).update("k", lambda _: "a")
    first, second = (sum(start <= at < start + 0.5 for at in nodes.times) for start in [0, 2])
    assert first < second


@pytest.mark.parametrize(
    ("script", "error"),
    [
        (["older"], InvalidRequest),
        (["resets", "refuses"], IncrementUnknown),
        (["resets", "older"], IncrementUnknown),
        ([{"value": "secret"}], IncrementUnknown),
    ],
)
def test_the_error_of_an_increment_says_whether_it_may_have_counted(nodes, script, error):
    with pytest.raises(error) as raised:
        nodes.client(*script).maps("b").update("k", add={"figs": 1})
    assert not isinstance(raised.value, OutcomeUnknown)
    assert "secret" not in str(raised.value) and "idempotency" not in str(raised.value)


def test_an_unknown_increment_advises_only_what_this_client_offers(nodes):
    with pytest.raises(IncrementUnknown, match="(?s)Repeat it only if.*n2 timed out") as raised:
        nodes.client("advises").counters("b").add("k")
    assert "confirm=" not in str(raised.value)


@pytest.mark.parametrize("script", [["resets"], ["resets", "refuses"], ["silent"], [502]])
def test_only_an_address_that_closes_every_connection_may_be_a_native_port(nodes, script):
    with pytest.raises(Unavailable) as raised:
        nodes.bucket(*script).get("k")
    assert ("HTTP port" in str(raised.value)) == (script == ["resets"])


def test_a_slow_node_gets_half_of_the_timeout_for_an_increment(nodes):
    assert nodes.client("silent", 204).counters("b").add("k").value is None
    assert nodes.times == [0, 2.5] and nodes.requests[0].extensions["timeout"]["connect"] == 1


def test_a_slow_node_gets_half_of_the_timeout_for_an_addition_to_a_set(nodes):
    nodes.client("silent", 204).sets("b").add("k", "figs")
    assert nodes.times == [0, 2.5]


def test_a_range_delete_gives_its_node_time_to_wait_for_silent_members(nodes):
    with pytest.raises(Unavailable):
        nodes.client("silent", "silent").ordered("b").range("g").delete()
    assert nodes.times[:2] == pytest.approx([0, 5 * 2 / 3])


def test_an_update_without_an_increment_is_retried_like_a_put(nodes):
    with pytest.raises(OutcomeUnknown):
        nodes.client("outcome_unknown").maps("b").update("k", set={"coupon": "X"}, remove="figs")
    assert nodes.parameters("confirm") == [None] * 3


def test_a_failure_to_ensure_overwriting_says_what_to_do(nodes):
    with pytest.raises(Unavailable, match="^the change is not confirmed. It is safe to call again"):
        nodes.bucket("resets").ensure_overwriting()
    with pytest.raises(InvalidRequest, match="upgrade all nodes"):
        nodes.bucket("older").ensure_overwriting()


def test_an_empty_page_does_not_end_a_listing(nodes):
    bucket = nodes.bucket({"keys": [], "next": {"utf8": "a"}}, "resets", {"keys": [{"utf8": "b"}], "next": None})
    assert list(bucket.keys()) == ["b"]
    assert [request.url.params.get("after") for request in nodes.requests] == [None, "a", "a"]


def test_a_watch_stays_with_its_node_and_may_wait_longer_than_the_timeout(nodes):
    pages = nodes.bucket(feed_page("1"), "quiet").watch("p", start="0", partitions=(0, 7), limit=5, wait=60)
    assert cursors(pages, 3) == ["1", "quiet", "quiet"]
    assert len(set(nodes.hosts)) == 1 and nodes.now == 120
    selection = {"bucket": "b", "prefix": "p", "first_partition": "0", "last_partition": "7", "limit": "5"}
    assert dict(nodes.requests[1].url.params) == {**selection, "from": "1", "wait": "60000"}


@pytest.mark.parametrize("failure", ["resets", "silent", "unavailable", 502])
def test_a_watch_continues_from_its_cursor_at_another_node_and_stays_there(nodes, failure):
    pages = nodes.bucket(feed_page("1"), failure, feed_page("2"), feed_page("3")).watch(retry_for=0)
    assert cursors(pages, 3) == ["1", "2", "3"]
    assert nodes.hosts[0] == nodes.hosts[1] != nodes.hosts[2] == nodes.hosts[3]
    assert nodes.parameters("from") == ["now", "1", "1", "2"]
    assert nodes.parameters("wait") == ["0", "10000", "0", "10000"]


def test_a_watch_backs_off_and_gives_up_after_five_minutes(nodes):
    with pytest.raises(Unavailable, match="a:1: cannot be reached"):
        next(nodes.bucket("refuses", urls="a:1").watch())
    assert 300 <= nodes.now < 310 and len(nodes.requests) < 1000


def test_each_page_restarts_the_time_after_which_a_watch_gives_up(nodes):
    outage = [*["silent"] * 4, feed_page("1")]
    assert cursors(nodes.bucket(*outage * 5).watch(retry_for=10), 5) == ["1"] * 5


def test_a_watch_gives_an_overloaded_node_the_time_that_it_asks_for(nodes):
    next(nodes.bucket("overloaded", feed_page("1"), urls="a:1", timeout=1).watch())
    assert nodes.times[1] >= 2


def test_a_watch_outlives_a_token_that_expires_during_the_wait(nodes):
    bucket = nodes.bucket(feed_page("1"), 401, feed_page("2"), token=lambda: f"token{len(nodes.requests)}")
    assert cursors(bucket.watch(), 2) == ["1", "2"]
    assert nodes.requests[-1].headers["authorization"] == "Bearer token2"


@pytest.mark.parametrize(
    ("failure", "error", "attempts"),
    [
        ("cursor_expired", CursorExpired, 1),
        ("feed_off", InvalidRequest, 1),
        ("invalid", InvalidRequest, 1),
        (404, InvalidRequest, 1),
        (401, Denied, 2),
        (403, Denied, 1),
        ({"events": []}, UnexpectedAnswer, 1),
        (feed_page("2", {"type": "other"}), UnexpectedAnswer, 1),
    ],
)
def test_a_watch_ends_with_an_error_that_a_retry_cannot_fix(nodes, failure, error, attempts):
    with pytest.raises(error):
        cursors(nodes.bucket(feed_page("1"), failure).watch(), 2)
    assert len(nodes.requests) == 1 + attempts


def test_a_watch_of_a_missing_table_names_the_cause(nodes):
    with pytest.raises(InvalidRequest, match="^no_such_table$"):
        next(nodes.client("no_such_table").table("b").watch())


@pytest.mark.parametrize("options", [{"wait": -1}, {"wait": 61}, {"retry_for": -1}, {"partitions": range(2)}])
def test_a_watch_refuses_a_wrong_option_before_any_request(nodes, options):
    with pytest.raises((InvalidRequest, TypeError), match=next(iter(options))):
        next(nodes.bucket(feed_page("1")).watch(**options))
    assert nodes.requests == []


@pytest.mark.parametrize("urls", [[], "", "ftp://a", "a:port", "http://user:secret@a"])
def test_a_wrong_address_is_refused_at_once(urls):
    with pytest.raises(InvalidRequest, match="such as http://127.0.0.1:7480$"):
        Client(urls)


def test_an_unknown_outcome_of_a_transaction_does_not_say_that_nothing_was_done(nodes):
    client = nodes.client("resets", "no majority")
    with pytest.raises(OutcomeUnknown, match="same actions under the same name") as failed, client.transaction() as t:
        t.add(client.strict("b"), "k")
    assert "no majority; this attempt did nothing." in str(failed.value)
    assert "Nothing was done" not in str(failed.value)


def test_the_commit_of_transact_with_gets_only_the_remaining_time(nodes):
    client = nodes.client({"results": [{"siblings": [], "context": "AA=="}]}, "silent")
    bucket = client.strict("b")

    def slow(_, t):
        nodes.sleep(3)
        t.add(bucket, "k")

    with pytest.raises(OutcomeUnknown):
        client.transact_with([(bucket, "k")], slow, timeout=5)
    assert nodes.now <= 5
