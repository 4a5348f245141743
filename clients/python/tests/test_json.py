"""Dicts and lists are stored as JSON, and read back equal."""

import asyncio
from datetime import datetime
from decimal import Decimal

import pytest

from starling import AsyncClient, Client, InvalidRequest, NotJson, Put

PATIENT = {"timeout": 60, "patience": 60}
DOCUMENT = {"city": "Zürich 😀", "n": [1, 2**64, 0.1, 1e300, True, None], "empty": {}}
CYCLE: list = []
CYCLE.append(CYCLE)


@pytest.fixture
def client(node):
    with Client(node, **PATIENT) as client:
        yield client


def test_every_write_takes_json_and_every_read_returns_it(client, name):
    bucket = client.ordered_strict(name)
    bucket.put("g/put", DOCUMENT)
    bucket.put_many([("g/pair", DOCUMENT), Put("g/many", DOCUMENT)])
    bucket.update("g/update", lambda _: DOCUMENT)
    with client.transaction() as t:
        t.put(bucket, "g/transaction", DOCUMENT)
    reads = [*bucket.range("g"), bucket.get("g/put"), *bucket.get_many(["g/put"])]
    reads += [*bucket.scan(), *client.snapshot([(bucket, "g/put")])]
    assert len(reads) == 13
    for read in reads:
        assert read.json == read.siblings[0].json == DOCUMENT and read.siblings[0].content_type == "application/json"
    bucket.put("k", {"a": ["ü", 1]}, content_type="application/ld+json")
    assert (bucket.get("k").text, bucket.get("k").siblings[0].content_type) == ('{"a":["ü",1]}', "application/ld+json")
    assert bucket.get("missing").json is None


def test_a_change_of_the_parsed_value_is_not_lost(client, name):
    bucket = client.strict(name)
    bucket.put("k", {"state": "new"})
    read = bucket.get("k")
    read.json["state"] = "done"
    bucket.put("k", read.json, context=read.context)
    assert bucket.get("k").json == {"state": "done"}


@pytest.mark.parametrize(
    ("error", "item"),
    [
        *((InvalidRequest, item) for item in [float("nan"), float("-inf"), Decimal("NaN"), "secret\ud800", CYCLE]),
        *((TypeError, item) for item in [{7: "secret"}, {"secret"}, ("secret",), b"secret", datetime.min, print]),
        (InvalidRequest, {"secret\ud800": 1}),
    ],
    ids=lambda given: type(given).__name__,
)
def test_what_would_not_read_back_equal_is_refused_before_it_is_sent(proxy, error, item):
    with Client(proxy.url, **PATIENT) as client:
        bucket, value = client.strict("b"), {"secret": [item]}
        for write in [lambda: bucket.put("k", value), lambda: bucket.put_many([("a", "a"), ("k", value)])]:
            with pytest.raises(error) as raised:
                write()
            assert "secret" not in str(raised.value)
        with pytest.raises(error), client.transaction() as t:
            t.put(bucket, "k", value)
        with pytest.raises(InvalidRequest, match="does not compress"):
            bucket.put("k", {}, content_encoding="gzip")
    assert proxy.methods == []


def test_a_decimal_keeps_its_digits_through_an_update(client, name):
    bucket, exact = client.strict(name), Decimal("0.12345678901234567890123")
    bucket.put("k", [exact, Decimal("19.90"), Decimal("1e999")])
    bucket.update_json("k", lambda numbers: numbers)
    assert bucket.get("k").json == [exact, 19.9, Decimal("1e999")]


def test_a_value_that_is_not_json_is_an_error_that_does_not_quote_it(client, name):
    bucket = client.strict(name)
    for value in ["secret", '["secret", NaN]', "", b'"secret\xff"', '"secret"'.encode("utf-16")]:
        bucket.put("k", value)
        for read in [lambda: bucket.get("k").json, lambda: bucket.update_json("k", lambda _: {})]:
            with pytest.raises(NotJson) as raised:
                read()
            assert "secret" not in str(raised.value) and raised.value.__suppress_context__
    with pytest.raises(InvalidRequest, match="values=False"):
        _ = next(bucket.scan(values=False)).json


def test_concurrent_json_updates_all_count(node, name):
    async def count():
        async with AsyncClient(node, **PATIENT | {"patience": 10}) as client:
            bucket = client.strict(name)
            await asyncio.gather(*(bucket.update_json("k", lambda old: [*(old or []), 1]) for _ in range(5)))
            with pytest.raises(TypeError, match="cannot be async"):
                await bucket.update_json("k", lambda _: asyncio.Future())
            return (await bucket.get("k")).json

    assert asyncio.run(count()) == [1] * 5


def test_an_update_must_return_the_whole_value_and_keeps_only_a_json_type(client, name):
    bucket = client.strict(name)
    for old, new in [("text/plain", "application/json"), ("application/ld+json; v=1", "application/ld+json; v=1")]:
        bucket.put("k", '{"a": 1}', content_type=old)
        for change in [lambda value: value.update(a=2), lambda value: value.pop("a"), str]:
            with pytest.raises(TypeError, match="whole new dict"):
                bucket.update_json("k", change)
        bucket.update_json("k", lambda value: value | {"b": 2})
        assert (bucket.get("k").json, bucket.get("k").siblings[0].content_type) == ({"a": 1, "b": 2}, new)


def test_resolve_returns_json_or_a_sibling(client, name):
    client.bucket(name).put_many([("k", [1]), ("k", [2])])
    union = client.bucket(name, resolve=lambda siblings: sorted(item for one in siblings for item in one.json))
    highest = client.bucket(name, resolve=lambda siblings: max(siblings, key=lambda one: one.json))
    assert (union.get("k").json, highest.get("k").json) == ([1, 2], [2])
    with pytest.raises(TypeError, match="not Sibling"):
        _ = client.bucket(name, resolve=list).get("k").json


def test_a_later_attempt_sends_the_dict_as_it_was(client, proxy, name):
    value = {"n": 1}

    def refuse_bulk_requests(request):
        value["n"] = 2
        request.line = request.line.replace("put-many", "unknown")

    proxy.change_request = refuse_bulk_requests
    with Client(proxy.url, **PATIENT) as proxied:
        proxied.bucket(name).put_many([("k", value)])
    (stored,) = client.bucket(name).get("k").siblings
    assert (proxy.methods, stored.json, stored.content_type) == (["POST", "PUT"], {"n": 1}, "application/json")
