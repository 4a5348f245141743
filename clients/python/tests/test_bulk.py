"""Scans, bulk gets and bulk writes against real nodes."""

import asyncio
import base64
import gzip
import inspect
import json
import pickle
import socket
import threading
from urllib.parse import urlsplit

import pytest

from cluster import Cluster
from starling import (
    AsyncBucket,
    AsyncClient,
    Bucket,
    BulkError,
    Client,
    ConditionNotMet,
    Delete,
    Fetched,
    InvalidRequest,
    OutcomeUnknown,
    Put,
    Unavailable,
    Written,
)

# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}
ALL_BYTES = bytes(range(256))


@pytest.fixture
def bucket(proxy, name):
    with Client(proxy.url, **PATIENT) as client:
        yield client.bucket(name)


def types_of(results):
    return [type(result) for result in results]


def keys_of(request):
    return [base64.b64decode(write["key"]["base64"]).decode() for write in json.loads(request.body)["writes"]]


def as_older_node(request):
    request.line = request.line.replace("-many?", "-unknown?").replace("/scan?", "/unknown?")


@pytest.mark.parametrize("is_older", [False, True])
def test_each_key_gets_what_a_single_request_would_get(proxy, bucket, is_older):
    if is_older:
        proxy.change_request = as_older_node
    old = bucket.put("old", "v")
    results = bucket.put_many(
        [
            Put(ALL_BYTES, ALL_BYTES, content_type="image/png", metadata={"City": "東京"}, ttl=3600),
            Put("packed", gzip.compress(b"plain"), content_encoding="gzip"),
            ("twice", "a"),
            ("twice", b""),
            Delete("old", old.context),
            Put("twice", "c", if_absent=True),
            ("", "v"),
        ],
        return_errors=True,
    )
    assert types_of(results) == [Written] * 5 + [ConditionNotMet, InvalidRequest]
    assert results[0].context and results[0].expires_at and results[3].sibling_count == 2

    keys = [ALL_BYTES, "packed", "twice", "old", "absent", "packed"]
    *fetched, invalid = bucket.get_many([*keys, ""], return_errors=True)
    assert fetched == [bucket.get(key) for key in keys] and type(invalid) is InvalidRequest
    assert [len(result.siblings) for result in fetched] == [1, 1, 2, 0, 0, 1]
    assert (fetched[0].value, fetched[0].siblings[0].metadata, fetched[1].text) == (
        ALL_BYTES,
        {"city": "東京"},
        "plain",
    )
    assert ("DELETE" in proxy.methods) == is_older


def test_bulk_calls_raise_while_the_cluster_is_down():
    async def use_async(url):
        async with AsyncClient(url, timeout=0.2) as client:
            with pytest.raises(BulkError, match="1 of 1 writes failed"):
                await client.bucket("b").put_many([("a", "v")])
            with pytest.raises(BulkError, match="1 of 1 reads failed"):
                await client.bucket("b").get_many(["a"])

    # A socket that is bound and does not listen refuses each connection.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"127.0.0.1:{closed.getsockname()[1]}"
        with Client(url, timeout=0.2) as client, pytest.raises(BulkError, match="2 of 2 writes failed") as raised:
            client.bucket("b").put_many([("a", "v"), ("b", "v")])
        assert types_of(raised.value.results) == [Unavailable] * 2
        asyncio.run(use_async(url))


def test_a_bulk_call_raises_after_its_last_batch_with_all_results(bucket):
    writes = [("a", "secret"), ("", "v"), Put("a", "v", if_absent=True), ("b", "v")]
    with pytest.raises(BulkError, match=r"1 of 4 writes failed.*results\[1\] is InvalidRequest") as raised:
        bucket.put_many(writes)
    assert types_of(raised.value.results) == [Written, InvalidRequest, ConditionNotMet, Written]
    assert raised.value.__cause__ is raised.value.results[1]
    assert types_of(bucket.put_many(writes[2:3])) == [ConditionNotMet]

    with pytest.raises(BulkError, match="1 of 3 reads failed") as raised:
        bucket.get_many(["a", "", "b"])
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (str(copy), types_of(copy.results)) == (str(raised.value), [Fetched, InvalidRequest, Fetched])
    assert "secret" not in repr(raised.value)


def test_batches_end_at_their_limits_and_unanswered_gets_are_asked_again(proxy, bucket):
    values = {str(number): bytes([number]) * 900_000 for number in range(6)}
    assert types_of(bucket.put_many(values.items())) == [Written] * 6 and len(proxy.methods) == 6
    assert [result.value for result in bucket.get_many(values)] == list(values.values())
    assert len(proxy.methods) > 7
    assert [result.value for result in bucket.get_many(["absent"] * 1001)] == [None] * 1001


def test_only_the_keys_that_may_be_retried_are_sent_again(proxy, bucket):
    sent, errors = [], {"full": "overloaded", "refused": "invalid", "unknown": "outcome_unknown"}

    def fail_some(answer):
        results = json.loads(answer.body)["results"]
        for result in results:
            if kind := errors.get(result["key"]["utf8"]):
                result["error"] = {"status": 503, "kind": kind, "message": kind}
        errors.pop("full", None)
        answer.body = json.dumps({"results": results}).encode()
        del answer.headers["x-starling-check"]

    proxy.change_request, proxy.change_answer = lambda request: sent.append(keys_of(request)), fail_some
    results = bucket.put_many([(key, "v") for key in ["fine", *errors]], return_errors=True)
    assert types_of(results) == [Written, Written, InvalidRequest, OutcomeUnknown]
    assert sent[:3] == [["fine", "full", "refused", "unknown"], ["full", "unknown"], ["unknown"]]

    proxy.change_request = proxy.change_answer = lambda message: None
    bucket.put("unknown", "v", idempotency_key=results[3].idempotency_key)
    assert [result.text for result in bucket.get_many(["full", "unknown"])] == ["v", "v"]


def test_an_altered_answer_leaves_each_write_unknown_and_ends_the_call(proxy, bucket):
    proxy.change_answer = lambda answer: setattr(answer, "body", answer.body.replace(b"null", b'"AA"'))
    results = bucket.put_many([("a", "v"), ("b", "v"), ("a", "w")], return_errors=True)
    assert types_of(results) == [OutcomeUnknown] * 2 + [Unavailable]
    assert proxy.methods == ["POST"]


def test_a_scan_resumes_after_any_entry(proxy, bucket):
    values = {f"k{number}": str(number) for number in range(20)} | {"k\udcff": "binary"}
    bucket.put_many([*values.items(), ("other", "v")])
    entries = list(bucket.scan("k", page_size=6))
    assert len(entries) == len(values) and {entry.key: entry.text for entry in entries} == values
    assert list(bucket.scan("k", cursor=entries[8].cursor)) == entries[9:]
    middle = int(entries[-1].cursor.partition(".")[0])
    assert [*bucket.scan("k", partitions=(0, middle - 1)), *bucket.scan("k", partitions=(middle, 255))] == entries

    with pytest.raises(InvalidRequest, match="needs the context"):
        bucket.put_many(Delete(entry.key, entry.context) for entry in bucket.scan("k", clocks=False))
    bucket.put_many(Delete(entry.key, entry.context) for entry in bucket.scan("k", values=False))
    assert [entry.key for entry in bucket.scan()] == ["other"]
    assert {entry.key for entry in bucket.scan(tombstones=True) if entry.deleted} == set(values)

    proxy.change_request = as_older_node
    with pytest.raises(InvalidRequest, match="does not offer scans"):
        next(bucket.scan())


@pytest.mark.parametrize("partitions", [range(0), range(2), range(128), (), 0, 5, (5,), (0, 1, 2), (0, None), "05"])
def test_a_scan_refuses_partitions_that_are_not_a_pair_of_integers(bucket, partitions):
    with pytest.raises(TypeError, match=r"inclusive pair \(first, last\)"):
        list(bucket.scan(partitions=partitions))


@pytest.mark.parametrize("writes", [{"ab": "1"}, ("ab", "cd"), [("a", "1"), None], [("a", "1", "2")]])
def test_put_many_refuses_a_malformed_write_before_it_sends_anything(proxy, bucket, writes):
    with pytest.raises(TypeError, match=r"\(key, value\)"):
        bucket.put_many(writes)
    assert proxy.methods == []


@pytest.mark.parametrize("bucket_class", [Bucket, AsyncBucket])
@pytest.mark.parametrize("method", ["get", "put", "update", "delete", "get_many", "put_many"])
def test_help_shows_the_public_signature(bucket_class, method):
    signature = str(inspect.signature(getattr(bucket_class, method)))
    assert signature.startswith("(self, ") and "Operations" not in signature and "Generator" not in signature


def test_the_async_scan_reads_ahead(proxy, name):
    async def use():
        async with AsyncClient(proxy.url, **PATIENT) as client:
            bucket = client.bucket(name)
            assert types_of(await bucket.put_many([("a", "1"), ("b", "2")])) == [Written] * 2
            assert [result.text for result in await bucket.get_many(["b", "a"])] == ["2", "1"]
            scan, asked_again = bucket.scan(page_size=1), threading.Event()
            first = await anext(scan)
            proxy.change_request = lambda request: asked_again.set()
            assert await asyncio.to_thread(asked_again.wait, 60)
            assert sorted([first.text, *[entry.text async for entry in scan]]) == ["1", "2"]

    asyncio.run(use())


def test_a_node_that_is_killed_during_a_bulk_write_loses_and_doubles_nothing(proxy):
    # The values fill two batches, so one of the batches goes to the proxy of the first node.
    values = {f"k{number}": f"{number:5000}" for number in range(200)}
    with Cluster(3) as cluster, Client([proxy.url, cluster.urls[1]], **PATIENT) as client:
        killer = threading.Thread(target=cluster.kill, args=[1])

        def lose(answer):
            killer.join()
            raise ConnectionResetError

        proxy.node, proxy.change_answer = urlsplit(cluster.urls[0]).netloc, lose
        proxy.change_request = lambda request: killer.ident or killer.start()
        assert types_of(client.bucket("b").put_many(values.items())) == [Written] * len(values)
        killer.join()
        assert [result.text for result in client.bucket("b").get_many(values)] == list(values.values())
        assert {entry.key: entry.text for entry in client.bucket("b").scan()} == values
