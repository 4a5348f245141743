"""Failover and writes that wait for regions, with scripted regions and a fake clock."""

import asyncio
import json
import time

import httpx
import pytest

from starling import (
    AsyncClient,
    Client,
    IncrementNotReplicated,
    IndexBuilding,
    InvalidRequest,
    OutcomeUnknown,
    RegionsNotMet,
    StarlingError,
    Unavailable,
)


def answer(status, kind=None, body=""):
    headers = {"x-starling-error": kind} if kind else {}
    return httpx.Response(status, headers=headers, stream=httpx.ByteStream(body.encode()))


class Region:
    def __init__(self, name):
        self.name, self.mode, self.requests = name, "serves", []

    def client(self, kind=Client, http=httpx.Client, **options):
        nodes = [f"{self.name}{number}.invalid" for number in range(3)]
        return kind(nodes, token=self.name, http=http(transport=httpx.MockTransport(self.handle)), **options)

    def handle(self, request):
        assert request.headers["authorization"] == f"Bearer {self.name}"
        self.requests.append(request)
        if self.mode == "down":
            raise httpx.ConnectError("refused")
        if self.mode == "silent":
            time.sleep(request.extensions["timeout"]["read"])
            raise httpx.ReadTimeout("silent")
        if request.url.path == "/v1/put-many":
            written = {"context": None, "sibling_count": 1, "expires_at": None}
            result = written if self.mode == "serves" else {"error": {"kind": self.mode, "message": "no"}}
            return answer(200, body=json.dumps({"results": [result]}))
        if self.mode != "serves":
            return answer(503, self.mode)
        if request.url.path in {"/v1/range", "/v1/query"}:
            return answer(200, body=json.dumps({"entries": [], "count": 7, "next": None}))
        return answer(404, "not_found") if request.method == "GET" else answer(204)


@pytest.fixture
def regions(monkeypatch):
    slept = []
    monkeypatch.setattr(time, "monotonic", lambda: sum(slept))
    monkeypatch.setattr(time, "sleep", slept.append)
    eu, us = Region("eu"), Region("us")
    with eu.client(failover=[us.client()], failover_buckets="carts*") as client:
        yield eu, us, client


def test_only_the_keys_of_the_named_plain_buckets_fail_over(regions):
    eu, us, client = regions
    eu.mode, carts = "down", client.bucket("carts")
    assert carts.put_many([("k", "v")])[0].sibling_count == 1
    for call in [
        lambda: client.bucket("local").get("k"),
        lambda: client.strict("carts").get("k"),
        client.ordered_strict("carts").range("g").count,
        lambda: client.locks("carts").try_acquire("k", "me", 10),
        lambda: next(carts.scan()),
        lambda: next(carts.watch(retry_for=0)),
        carts.ensure_overwriting,
        client.strict("carts").query("i").count,
        lambda: carts.create_index("i", ["f"]),
        lambda: carts.drop_index("i"),
        carts.indexes,
    ]:
        with pytest.raises(StarlingError, match="eu0"):
            call()
    assert len(us.requests) == 1


def test_a_query_fails_over_unless_its_index_is_building(regions):
    eu, us, client = regions
    eu.mode, query = "index_building", client.bucket("carts").query("i")
    for _ in range(3):
        with pytest.raises(IndexBuilding):
            query.count()
    assert (len(eu.requests), len(us.requests)) == (3, 0)
    eu.mode = "down"
    assert query.count() == 7


def test_an_ordered_bucket_fails_over_and_is_probed_like_a_plain_bucket(regions):
    eu, us, client = regions
    eu.mode, carts = "down", client.ordered("carts")
    assert carts.range("g").count() == 7
    time.sleep(6)
    carts.put("g/k", "v")
    assert (eu.requests[-1].method, eu.requests[-1].url.path, len(us.requests)) == ("GET", "/v1/object", 2)


@pytest.mark.parametrize(("mode", "expected"), [("down", InvalidRequest), ("silent", OutcomeUnknown)])
def test_bad_credentials_of_the_second_region_are_reported(regions, mode, expected):
    eu, us, _ = regions
    eu.mode = mode
    other = Client("us.invalid", token=lambda: None, http=httpx.Client(transport=httpx.MockTransport(us.handle)))
    with eu.client(failover=[other], failover_buckets="*") as client, pytest.raises(expected, match="a token is"):
        client.bucket("carts").put("k", "v")
    with eu.client(failover=[other], failover_buckets="*") as client:
        (error,) = client.bucket("carts").put_many([("k", "v")], return_errors=True)
    assert isinstance(error, expected)
    assert "a token is" in str(error)


def test_a_slow_transfer_moves_one_request_and_overload_moves_none(regions):
    eu, us, client = regions
    eu.mode = "slow"
    client.bucket("carts").get("k")
    eu.mode = "overloaded"
    with pytest.raises(StarlingError):
        client.bucket("carts").get("k")
    assert len(us.requests) == 1


def test_a_write_that_too_few_regions_confirm_is_not_retried(regions):
    eu, us, client = regions
    eu.mode, carts = "regions_not_met", client.bucket("carts")
    for write in [carts.put, client.sets("carts").add]:
        with pytest.raises(RegionsNotMet):
            write("k", "v", regions=2)
    (error,) = carts.put_many([("k", "v")], regions=2, return_errors=True)
    assert isinstance(error, RegionsNotMet)
    assert error.idempotency_key
    with pytest.raises(IncrementNotReplicated, match="has counted"):
        client.counters("carts").add("k", regions=2)
    assert ([request.url.params["regions"] for request in eu.requests], us.requests) == (["2"] * 4, [])
    assert int(eu.requests[0].url.params["timeout"]) < 1000 * eu.requests[0].extensions["timeout"]["read"]


def test_the_async_client_fails_over():
    eu, us, kinds = Region("eu"), Region("us"), (AsyncClient, httpx.AsyncClient)
    eu.mode = "bucket_filling"

    async def put():
        async with eu.client(*kinds, failover=[us.client(*kinds)], failover_buckets="*") as client:
            await client.bucket("carts").put("k", "v")

    asyncio.run(put())
    assert len(us.requests) == 1


@pytest.mark.parametrize(("other", "buckets"), [("us", []), ("us", "a*b"), ("eu", "*")])
def test_failover_needs_valid_patterns_and_distinct_regions(other, buckets):
    with pytest.raises(InvalidRequest):
        Region("eu").client(failover=[Region(other).client()], failover_buckets=buckets)


def test_a_region_that_has_not_linked_the_bucket_refuses_the_marked_request_and_is_not_lost(regions):
    eu, us, client = regions
    eu.mode, us.mode = "down", "bucket_not_linked"
    with pytest.raises(Unavailable, match="bucket_not_linked"):
        client.bucket("carts-local").put("k", "v")
    assert {request.headers["x-starling-failover"] for request in eu.requests} == {"false"}
    assert [request.headers["x-starling-failover"] for request in us.requests] == ["true"] * 3
    us.mode = "serves"
    eu.requests.clear()
    client.bucket("carts").put("k", "v")
    assert not [request for request in eu.requests if request.method == "PUT"]
