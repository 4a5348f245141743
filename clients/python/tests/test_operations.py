"""The Python client against a real cluster."""

import asyncio
import gzip
import itertools
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import httpx
import pytest

from cluster import WAIT_LIMIT, Cluster, eventually
from starling import AsyncClient, Client, ConditionNotMet, InvalidRequest, OutcomeUnknown, UnresolvedSiblings

# A long timeout, so that a busy machine does not fail a test.
TIMEOUT = 60


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    with Client(cluster.urls, timeout=TIMEOUT, patience=TIMEOUT) as client:
        yield client


@pytest.fixture
def bucket(client, name):
    return client.bucket(name)


def union(siblings):
    return ",".join(sorted({item for sibling in siblings for item in sibling.text.split(",")}))


def test_a_key_exists_while_it_has_a_value(bucket):
    assert bucket.get("k").exists is False
    for value in ["", "a sibling"]:
        bucket.put("k", value, w="all")
        assert bucket.get("k").exists is True
    assert [read.exists for read in bucket.get_many(["k", "other"])] == [True, False]
    assert [entry.exists for entry in bucket.scan(values=False)] == [True]
    bucket.delete("k", w="all")
    assert bucket.get("k").exists is False
    assert [entry.exists for entry in bucket.scan(tombstones=True)] == [False]


def test_a_value_comes_back_with_its_content_type_and_metadata(bucket):
    bucket.put("k", bytes(range(256)), content_type="image/png", metadata={"City": "Zürich: 東京", "empty": ""})
    (sibling,) = bucket.get("k", r="all").siblings
    assert (sibling.value, sibling.content_type) == (bytes(range(256)), "image/png")
    assert sibling.metadata == {"city": "Zürich: 東京", "empty": ""}
    assert sibling.last_modified.timestamp() == pytest.approx(time.time(), abs=300)


def test_an_empty_value_differs_from_no_value(bucket):
    absent = bucket.get("k")
    assert (absent.siblings, absent.context, absent.value, absent.text) == ((), None, None, None)
    bucket.put("k", "")
    assert bucket.get("k").text == ""


def test_siblings_are_resolved_and_replaced_by_their_context(client, name, bucket):
    bucket.put("k", "milk")
    second = bucket.put("k", "figs")
    assert (second.context, second.sibling_count) == (None, 2)
    with pytest.raises(UnresolvedSiblings, match="2 siblings"):
        _ = bucket.get("k").value
    read = client.bucket(name, resolve=union).get("k")
    written = bucket.put("k", read.value, context=read.context)
    assert bucket.get("k").text == "figs,milk"
    assert bucket.put("k", "tea", context=written.context).sibling_count == 1


def test_siblings_keep_their_bytes_and_their_metadata(bucket):
    values = [b"", b"\r\n", b"\r\n\r\n--\r\n", bytes(range(256))]
    for number, value in enumerate(values):
        bucket.put("k", value, metadata={"number": f"№ {number}", "empty": ""})
    found = {sibling.value: sibling.metadata for sibling in bucket.get("k").siblings}
    assert found == {value: {"number": f"№ {number}", "empty": ""} for number, value in enumerate(values)}


def test_a_concurrent_delete_is_no_sibling(bucket):
    first = bucket.put("k", "old")
    bucket.put("k", "a")
    bucket.put("k", "b")
    assert bucket.delete("k", context=first.context)
    assert sorted(sibling.text for sibling in bucket.get("k").siblings) == ["a", "b"]


def test_a_deleted_key_has_a_context_for_the_next_write(bucket):
    assert not bucket.delete("k")
    bucket.put("k", "a")
    bucket.put("k", "b")
    assert bucket.delete("k")
    assert not bucket.delete("k")
    read = bucket.get("k")
    assert read.value is None and read.context
    bucket.update("k", lambda value: value or "again")
    assert bucket.get("k").text == "again"


def test_conditions_refuse_a_writer_that_has_not_seen_the_key(bucket):
    first = bucket.put("k", "a", if_unchanged=True)
    bucket.put("k", "b", context=first.context, if_unchanged=True)
    for condition in [{"if_absent": True}, {"if_unchanged": True}, {"if_unchanged": True, "context": first.context}]:
        with pytest.raises(ConditionNotMet, match="read the key again"):
            bucket.put("k", "c", **condition)
    with pytest.raises(ConditionNotMet):
        bucket.delete("k", context=first.context, if_unchanged=True)
    assert bucket.get("k").text == "b"


def test_a_value_expires(bucket):
    assert bucket.put("k", "a", ttl=0.05).expires_at
    eventually("the value has expired", lambda: bucket.get("k").value is None)
    bucket.update("k", lambda value: value or "again")
    assert bucket.get("k").text == "again"


def test_an_update_keeps_the_expiry_the_content_type_and_the_metadata(bucket):
    written = bucket.put("k", "1", ttl=timedelta(hours=1), content_type="text/csv", metadata={"by": "Zoë"})
    assert written.expires_at.timestamp() == pytest.approx(time.time() + 3600, abs=300)
    bucket.update("k", lambda value: value + b",2")
    (kept,) = bucket.get("k").siblings
    assert (kept.text, kept.content_type, kept.metadata) == ("1,2", "text/csv", {"by": "Zoë"})
    assert kept.expires_at == written.expires_at
    bucket.update("k", lambda value: value, ttl="never", metadata={})
    (changed,) = bucket.get("k").siblings
    assert (changed.expires_at, changed.metadata) == (None, {})


def test_an_update_does_not_bring_back_a_value_that_expires_meanwhile(bucket):
    def change(value):
        eventually("it has expired", lambda: not bucket.get("k").siblings)
        return value or "new"

    bucket.put("k", "old", ttl=1)
    bucket.update("k", change, timeout=WAIT_LIMIT)
    assert bucket.get("k").text == "new"


def test_sixteen_concurrent_writers_finish_every_update_and_lose_no_increment(bucket):
    def increment(_):
        bucket.update("k", lambda value: str(int(value or 0) + 1), timeout=WAIT_LIMIT)

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(increment, range(96)))
    assert bucket.get("k").text == "96"


def test_compressed_values_read_the_same_alone_and_as_siblings(client, name):
    bucket = client.bucket(name, resolve=union)
    bucket.put("k", gzip.compress(b"figs"), content_encoding="gzip")
    assert [(s.text, s.content_encoding) for s in bucket.get("k").siblings] == [("figs", None)]
    bucket.put("k", zlib.compress(b"milk"), content_encoding="deflate")
    bucket.update("k", lambda value: value + b",tea")
    assert [(s.text, s.content_encoding) for s in bucket.get("k").siblings] == [("figs,milk,tea", None)]


@pytest.mark.parametrize("encoding", ["lz4", "gzip"])
def test_a_value_that_cannot_be_decompressed_keeps_its_encoding_and_is_not_updated(bucket, encoding):
    bucket.put("k", b"opaque", content_encoding=encoding)
    assert [(s.value, s.content_encoding) for s in bucket.get("k").siblings] == [(b"opaque", encoding)]
    with pytest.raises(InvalidRequest, match="cannot decompress"):
        bucket.update("k", lambda value: value)


def test_any_bytes_are_a_key_and_are_listed(client):
    bucket = client.bucket("../a b+ü")
    keys = [b".", b"..", b"a/b", b"%41", b"A", b"a+b &c=#", "é".encode(), b"\xff", bytes(range(256)) * 8]
    for key in keys:
        bucket.put(key, key)
    assert [bucket.get(key).value for key in bucket.keys(page_size=1)] == sorted(keys)
    assert list(bucket.keys("a")) == ["a+b &c=#", "a/b"]
    assert list(bucket.keys("a", after="a+c")) == ["a/b"]
    assert "../a b+ü" in client.buckets()


def test_invalid_requests_say_why_and_quote_no_value(bucket):
    for options, reason in [
        ({"w": 9}, "9"),
        ({"ttl": 0}, "ttl"),
        ({"timeout": 0}, "timeout"),
        ({"context": "not a context"}, "base64"),
        ({"metadata": {"a": "secret\r\nb: c"}}, "control character"),
        ({"metadata": {"a b": "secret"}}, "name"),
    ]:
        with pytest.raises(InvalidRequest, match=reason) as refused:
            bucket.put("k", "secret", **options)
        assert "secret" not in str(refused.value)
    with pytest.raises(InvalidRequest, match="key"):
        bucket.delete("")
    with pytest.raises(InvalidRequest, match="max_value_size"):
        bucket.put("k", bytes(9 << 20))
    with pytest.raises(TypeError, match="not NoneType"):
        bucket.update("k", lambda value: None)


class LosesAnswers(httpx.HTTPTransport):
    """Delivers all requests, and loses the answers to some writes."""

    def __init__(self, is_lost):
        super().__init__()
        self.is_lost = is_lost

    def handle_request(self, request):
        response = super().handle_request(request)
        if request.method != "GET" and next(self.is_lost):
            response.close()
            raise httpx.ReadError("lost")
        return response


def test_a_write_whose_answer_is_lost_happens_once(cluster, name):
    http = httpx.Client(transport=LosesAnswers(itertools.cycle([True, False])))
    with Client(cluster.urls, timeout=TIMEOUT, http=http) as client:
        bucket = client.bucket(name)
        bucket.put("plain", "a")
        bucket.put("conditional", "a", if_absent=True)
        bucket.update("conditional", lambda value: value + b"b")
        assert (bucket.get("plain").text, bucket.get("conditional").text) == ("a", "ab")
        assert bucket.delete("plain")


def test_a_write_with_an_unknown_outcome_can_be_repeated(cluster, name, bucket):
    http = httpx.Client(transport=LosesAnswers(itertools.repeat(True)))
    with Client(cluster.urls, timeout=0.5, http=http) as lossy, pytest.raises(OutcomeUnknown) as unknown:
        lossy.bucket(name).put("k", "a")
    bucket.put("k", "a", idempotency_key=unknown.value.idempotency_key)
    assert bucket.get("k", r="all").text == "a"


def test_the_async_client_has_the_same_operations(cluster, name):
    async def use():
        async with AsyncClient(cluster.urls, timeout=TIMEOUT, patience=TIMEOUT) as client:
            bucket = client.bucket(name, resolve=union)
            await asyncio.gather(bucket.put("k", "milk"), bucket.put("k", "figs"), bucket.put("other", "tea"))
            await bucket.update("k", lambda value: value + b",oil")
            assert (await bucket.get("k")).text == "figs,milk,oil"
            assert [key async for key in bucket.keys(page_size=1)] == ["k", "other"]
            assert name in await client.buckets()
            with pytest.raises(ConditionNotMet):
                await bucket.put("k", "a", if_absent=True)
            assert await bucket.delete("k")

    asyncio.run(use())


WRITERS = 4
# A key remembers only its last 8 replaced writes. An older write that has waited in a paused node would come back as a
# sibling.
LOG_LENGTH = 8


def write_in_threads(urls, name, rounds, stop):
    """In each round, a writer appends to a log of its own and writes a new key without a context."""

    def write(writer):
        try:
            while not stop.is_set():
                entry = f"{writer}-{rounds[writer]} ".encode()
                bucket.update(
                    f"log {writer} {rounds[writer] // LOG_LENGTH}", lambda log, entry=entry: (log or b"") + entry
                )
                bucket.put(entry, entry)
                rounds[writer] += 1
        finally:
            stop.set()

    with Client(urls, timeout=TIMEOUT) as client, ThreadPoolExecutor(WRITERS) as pool:
        bucket = client.bucket(name)
        list(pool.map(write, range(WRITERS)))


def write_in_tasks(urls, name, rounds, stop):
    async def write(bucket, writer):
        while not stop.is_set():
            entry = f"{writer}-{rounds[writer]} ".encode()
            await bucket.update(
                f"log {writer} {rounds[writer] // LOG_LENGTH}", lambda log, entry=entry: (log or b"") + entry
            )
            await bucket.put(entry, entry)
            rounds[writer] += 1

    async def write_all():
        async with AsyncClient(urls, timeout=TIMEOUT) as client:
            await asyncio.gather(*(write(client.bucket(name), writer) for writer in range(WRITERS)))

    asyncio.run(write_all())


@pytest.mark.parametrize("write", [write_in_threads, write_in_tasks])
@pytest.mark.parametrize(("fault", "cure"), [("kill", "start"), ("pause", "resume")])
def test_no_write_fails_is_lost_or_happens_twice_when_a_node_fails(cluster, name, bucket, write, fault, cure):
    rounds, stop = [0] * WRITERS, threading.Event()

    def wait_for_progress():
        goal = max(rounds) + 10
        eventually("all writers have made progress", lambda: load.done() or min(rounds) >= goal)

    with ThreadPoolExecutor(1) as pool:
        load = pool.submit(write, cluster.urls, name, rounds, stop)
        try:
            wait_for_progress()
            cluster.run("local", fault, "2")
            wait_for_progress()
            cluster.run("local", cure, "2")
            wait_for_progress()
        finally:
            stop.set()
    load.result()
    for writer, count in enumerate(rounds):
        entries = [f"{writer}-{number} " for number in range(count)]
        logs = [bucket.get(f"log {writer} {number // LOG_LENGTH}").text for number in range(0, count, LOG_LENGTH)]
        assert "".join(logs) == "".join(entries)
        assert [bucket.get(entry).text for entry in entries] == entries
