"""A read-modify-write keeps all that the caller did not change."""

import asyncio

import httpx
import pytest

from cluster import eventually
from starling import AsyncClient, Client

# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}
DESCRIBED = {
    "content-type": "application/ld+json",
    "link": '</buckets/people/keys/bob>; riaktag="friend"',
    "x-riak-meta-shop": "north",
    "x-riak-index-city_bin": "Bern, 47.37,8.54",
    "x-riak-index-age_int": "41",
    "x-starling-field-schema": "2, 2",
}


@pytest.fixture
def client(node):
    with Client(node, **PATIENT) as client:
        yield client


@pytest.fixture
def http(node):
    with httpx.Client(base_url=node, timeout=60, trust_env=False) as http:
        yield http


def store(http, path, headers=DESCRIBED):
    http.put(path, params={"ttl": 3600}, headers=headers, content="[1]").raise_for_status()
    return describe(http, path)


def describe(http, path):
    headers = http.head(path).headers
    return {name: headers.get(name) for name in [*DESCRIBED, "x-starling-expires-at"]}


def transact(client, bucket, value, **options):
    return client.transact_with([(bucket, "k")], lambda _, t: t.put(bucket, "k", value, **options))


@pytest.mark.parametrize(("kind", "bucket_type"), [("bucket", "default"), ("strict", "strict")])
def test_an_update_keeps_index_entries_and_links(client, http, kind, bucket_type):
    bucket = getattr(client, kind)("updated")
    path = f"/types/{bucket_type}/buckets/updated/keys/k"
    before = store(http, path)
    bucket.update("k", lambda value: value + b" ")
    bucket.update_json("k", lambda items: [*items, 2])
    assert (bucket.get("k").json, describe(http, path)) == ([1, 2], before)
    bucket.update("k", lambda value: value, metadata={})
    assert describe(http, path) == before | {"x-riak-meta-shop": None}


def test_an_update_keeps_the_terms_of_all_siblings_and_the_type_of_the_chosen_one(client, http, name):
    path = f"/buckets/{name}/keys/k"
    store(http, path)
    http.put(path, headers={"content-type": "text/csv", "x-riak-index-city_bin": "Chur, Bern"}, content="1,2")
    bucket = client.bucket(name, resolve=lambda siblings: next(one for one in siblings if one.text == "[1]"))
    bucket.update("k", lambda value: value)
    after = describe(http, path)
    assert sorted(after["x-riak-index-city_bin"].split(", ")) == ["47.37,8.54", "Bern", "Chur"]
    assert (after["x-riak-index-age_int"], after["content-type"]) == ("41", DESCRIBED["content-type"])


def test_transact_with_keeps_all_that_a_put_does_not_give(client, node, http, name):
    async def use_async():
        async with AsyncClient(node, **PATIENT) as other:
            await transact(other, other.strict(name), "[3]")

    bucket = client.strict(name)
    path = f"/types/strict/buckets/{name}/keys/k"
    before = store(http, path)
    transact(client, bucket, [2])
    assert (bucket.get("k").json, describe(http, path)) == ([2], before)
    asyncio.run(use_async())
    assert (bucket.get("k").json, describe(http, path)) == ([3], before)
    transact(client, bucket, "4", ttl="never", content_type="text/csv", metadata={})
    given = {"x-starling-expires-at": None, "content-type": "text/csv", "x-riak-meta-shop": None}
    assert describe(http, path) == before | given


def test_transact_with_keeps_the_encoding_only_of_the_same_compressed_bytes(client, name):
    bucket = client.strict(name)
    bucket.put("k", b"opaque", content_encoding="lz4")
    for value, encoding in [(b"opaque", "lz4"), (b"plain", None)]:
        transact(client, bucket, value)
        assert bucket.get("k").siblings[0].content_encoding == encoding


def test_transact_with_does_not_bring_back_a_value_that_expires_meanwhile(client, name):
    def decide(values, t):
        eventually("it has expired", lambda: not bucket.get("k").exists)
        t.put(bucket, "k", values[0].value or "new")

    bucket = client.strict(name)
    bucket.put("k", "old", ttl=1)
    client.transact_with([(bucket, "k")], decide)
    assert bucket.get("k").text == "new"
