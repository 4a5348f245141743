"""Sloppy quorums, incomplete pages and the ids of writes, as the requests that a node receives."""

import asyncio
import contextlib
import json
import re
import time
import uuid

import httpx
import pytest

from starling import (
    AsyncClient,
    Client,
    ConcurrentWrite,
    Deleted,
    InvalidRequest,
    OutcomeUnknown,
    Put,
    QuorumNotMet,
    RequestForgotten,
    TooFewPrimaries,
    new_idempotency_key,
)

PATIENT = {"timeout": 60, "patience": 60}
WRITTEN = {"context": None, "sibling_count": 0, "expires_at": None}


class Recorder(httpx.HTTPTransport):
    def __init__(self):
        super().__init__()
        self.requests = []

    def handle_request(self, request):
        self.requests.append(request)
        return super().handle_request(request)


@pytest.fixture
def recorded(node):
    """A client of the real node, and the requests that it has sent."""
    recorder = Recorder()
    with Client(node, http=httpx.Client(transport=recorder), **PATIENT) as client:
        yield client, recorder.requests


def scripted(*script):
    """A client whose node gives these answers: the kind of an error, or JSON. The last answer repeats."""
    answers = list(script)
    requests = []

    def handle(request):
        requests.append(request)
        answer = answers.pop(0) if len(answers) > 1 else answers[0]
        if isinstance(answer, dict):
            return httpx.Response(200, stream=httpx.ByteStream(json.dumps(answer).encode()))
        status = {"invalid": 400, "not_found": 404, "concurrent_write": 409}.get(answer, 503)
        return httpx.Response(status, headers={"x-starling-error": answer}, stream=httpx.ByteStream(b"n2 is down"))

    return Client("node.invalid", http=httpx.Client(transport=httpx.MockTransport(handle)), **PATIENT), requests


def page(keys, is_flagged=False):
    entries = [{"key": {"utf8": key}, "deleted": False, "context": "AA==", "cursor": key} for key in keys]
    return {"entries": entries, "count": len(keys), "next": None, "may_be_incomplete": is_flagged}


def parameters(requests, name):
    return [request.url.params.get(name) for request in requests]


def call_everything(client, name, **options):
    plain = client.ordered(name)
    plain.put("g/a", "1", **options)
    plain.update("g/a", lambda value: value + b"2", **options)
    assert plain.get("g/a", **options).text == "12"
    plain.update_json("g/b", lambda _: [1], **options)
    assert plain.put_many([("g/c", "3")], **options)[0].sibling_count == 1
    assert plain.get_many(["g/c"], **options)[0].text == "3"
    assert plain.delete("g/c", **options)
    assert plain.range("g", **options).count() == 2
    assert plain.range("g", to="b").delete(**options) == Deleted(1, 0)
    assert plain.range("g", **options).delete() == Deleted(1, 0)
    assert client.counters(name).add("k", **options).value == 1
    assert client.counters(name).get("k", **options).value == 1
    assert client.counters(name).delete("k", **options)
    client.sets(name).add("k", ["a", "b"], **options)
    assert client.sets(name).remove("k", "a", **options).value == {"b"}
    client.maps(name).update("k", add={"n": 1}, **options)


def test_every_request_of_a_sloppy_call_needs_no_primary(recorded, name):
    client, requests = recorded
    call_everything(client, name, sloppy=True)
    for request in requests:
        is_write = "idempotency-key" in request.headers
        assert request.url.params["pw" if is_write else "pr"] == "0", request


def test_a_default_call_names_no_option_and_each_write_is_a_dated_first_attempt(recorded, name):
    client, requests = recorded
    began = time.time()
    call_everything(client, name)
    assert not {"pr", "pw", "allow_incomplete"} & {name for request in requests for name in request.url.params}
    writes = [request for request in requests if request.method != "GET" and request.url.path != "/v1/get-many"]
    for write in writes:
        date = re.fullmatch("57a1d0c5([0-9a-f]{12})[0-9a-f]{12}", write.headers["idempotency-key"])[1]
        assert began - 1 <= int(date, 16) / 1000 <= time.time()
        assert (write.headers["x-starling-first-attempt"], write.headers.get("x-starling-retry")) == ("true", None)
    assert len({write.headers["idempotency-key"] for write in writes}) == len(writes)


def test_sloppy_is_refused_beside_primaries_as_text_and_for_strict_keys():
    client, requests = scripted("invalid")
    calls = [
        lambda: client.bucket("b").get("k", pr=1, sloppy=True),
        lambda: client.bucket("b").delete("k", pw=2, sloppy=True),
        lambda: client.bucket("b").put("k", "v", sloppy="false"),
        lambda: client.strict("b").put("k", "v", sloppy=True),
        lambda: client.strict("b").get_many(["k"], sloppy=True),
        lambda: client.ordered_strict("b").range("g", sloppy=True),
    ]
    for call in calls:
        with pytest.raises(InvalidRequest, match="sloppy"):
            call()
    assert requests == []


def test_every_kind_of_page_can_allow_an_incomplete_result(recorded, node, name):
    client, requests = recorded
    orders = client.ordered(name)
    orders.put("g/a", {"n": 1})
    orders.create_index("by-n", ["n"])
    requests.clear()
    allow = {"allow_incomplete": True}
    assert name in client.buckets("ordered", **allow)
    assert list(orders.keys(**allow)) == [entry.key for entry in orders.scan(**allow)] == ["g/a"]
    assert list(client.sets(name).keys(**allow)) == list(client.sets(name).scan(**allow)) == []
    assert orders.query("by-n", 1, **allow).count() == orders.range("g", complete=True, **allow).count() == 1
    assert orders.range("other").delete(**allow) == Deleted(0, 0)
    assert set(parameters(requests, "allow_incomplete")) == {"true"}

    async def read_async():
        async with AsyncClient(node, **PATIENT) as client:
            orders = client.ordered(name)
            assert name in await client.buckets("ordered", **allow)
            for listing in [orders.keys(**allow), orders.scan(**allow), orders.query("by-n", 1, **allow)]:
                assert len([item async for item in listing]) == 1
            assert await orders.range("g").delete(sloppy=True, **allow) == Deleted(1, 0)

    asyncio.run(read_async())


def test_a_node_that_does_not_know_allow_incomplete_is_asked_without_it():
    client, requests = scripted("invalid", page("a", is_flagged=True))
    entries = client.bucket("b").scan(values=False, allow_incomplete=True)
    assert ([entry.key for entry in entries], entries.may_be_incomplete) == (["a"], True)
    assert parameters(requests, "allow_incomplete") == ["true", None]


def test_a_range_delete_deletes_what_it_reaches_and_then_fails():
    refusals = ["quorum_not_met"] * 3
    client, requests = scripted(*refusals, page("a", is_flagged=True), {"results": [WRITTEN]})
    with pytest.raises(OutcomeUnknown, match=r"(?s)partly deleted.*n2 is down"):
        client.ordered("b").range("g").delete()
    assert parameters(requests, "allow_incomplete") == [None, None, None, "true", None]
    assert requests[-1].url.path == "/v1/put-many"

    with pytest.raises(QuorumNotMet):
        scripted(*refusals, page("", is_flagged=True))[0].ordered("b").range("g").delete()
    with pytest.raises(QuorumNotMet):
        scripted("quorum_not_met")[0].ordered("b").range("g").delete()


def test_a_range_delete_succeeds_if_the_second_read_is_complete():
    client, _ = scripted(*["quorum_not_met"] * 3, page("a"), {"results": [WRITTEN]})
    assert client.ordered("b").range("g").delete() == Deleted(1, 0)


def test_an_update_does_not_start_over_after_a_concurrent_write():
    client, requests = scripted("not_found", "concurrent_write")
    with pytest.raises(ConcurrentWrite, match="resolve its siblings"):
        client.bucket("b").update("k", lambda _: "v")
    assert [request.method for request in requests] == ["GET", "PUT"]


def test_a_bulk_retry_is_marked_only_if_one_of_its_writes_may_have_been_applied():
    def results(*kinds):
        return {"results": [{"error": {"kind": kind, "message": "n2 is down"}} if kind else WRITTEN for kind in kinds]}

    client, requests = scripted(
        results(None, "too_few_primaries", "too_few_primaries", "concurrent_write"),
        results("too_few_primaries", "outcome_unknown"),
        results("too_few_primaries", None),
    )
    _, refused, _, concurrent = client.bucket("b").put_many([(key, "v") for key in "abcd"], return_errors=True)
    assert [request.headers["x-starling-first-attempt"] for request in requests] == ["true", "true", "false"]
    assert (type(refused), type(concurrent)) == (TooFewPrimaries, ConcurrentWrite)
    assert re.search(r"(?s)sloppy=True.*n2 is down", str(refused))


def put_one(bucket, **options):
    bucket.put("k", "old", **options)


def put_in_bulk(bucket, **options):
    (result,) = bucket.put_many([Put("k", "old", **options)], return_errors=True)
    if isinstance(result, Exception):
        raise result


def replace_often_and_delete(bucket):
    for number in range(12):
        bucket.update("k", lambda _, number=number: str(number))
    assert bucket.delete("k")


@pytest.mark.parametrize("put", [put_one, put_in_bulk])
def test_a_late_repetition_is_recognised_or_refused(recorded, name, put):
    client, requests = recorded
    bucket = client.bucket(name)
    put(bucket)
    key = requests[0].headers["idempotency-key"]
    replace_often_and_delete(bucket)
    with contextlib.suppress(RequestForgotten):
        put(bucket, idempotency_key=key)
    with pytest.raises(RequestForgotten):
        put(bucket, idempotency_key="57a1d0c5000000000001000000000001")
    assert not bucket.get("k").exists
    key = new_idempotency_key()
    put(bucket, idempotency_key=key)
    put(bucket, idempotency_key=key)
    assert [sibling.text for sibling in bucket.get("k").siblings] == ["old"]


@pytest.mark.parametrize("put", [put_one, put_in_bulk])
@pytest.mark.parametrize("is_hexadecimal", [False, True])
def test_a_key_keeps_a_receipt_of_the_callers_own_idempotency_key(recorded, name, put, is_hexadecimal):
    bucket = recorded[0].bucket(name)
    key = uuid.uuid4().hex if is_hexadecimal else "order-17"
    put(bucket, idempotency_key=key)
    replace_often_and_delete(bucket)
    put(bucket, idempotency_key=key)
    assert not bucket.get("k").exists
