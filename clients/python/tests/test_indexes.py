"""Secondary indexes, with a real node and with scripted answers."""

import asyncio
import json
import time
from decimal import Decimal

import httpx
import pytest

from starling import AsyncClient, Client, IndexBuilding, IndexExists, InvalidRequest, NoSuchIndex, Unavailable

BIG = 2**64 + 1


@pytest.mark.parametrize("kind", ["bucket", "strict", "ordered", "ordered_strict"])
def test_a_node_builds_queries_and_drops_an_index(node, kind):
    values = {"g/a": [None, BIG], "g/b": [None, BIG + 1], "g/c": [False, 0.1], "g/d": ["é +&", 0]}
    with Client(node, timeout=60, patience=60) as client:
        bucket = getattr(client, kind)("indexed")
        bucket.put_many([("g/e", "text"), *((key, json.dumps({"x": x, "y": y})) for key, (x, y) in values.items())])
        assert bucket.create_index("i", ["x", "y"]).built
        assert [(index.name, index.fields) for index in bucket.indexes()] == [("i", ["x", "y"])]
        with pytest.raises(IndexExists):
            bucket.create_index("i", ["y"])

        def keys(*equal, **options):
            return "".join(key[-1] for key in bucket.query("i", *equal, **options).keys())

        assert [keys(None, BIG), keys(None, to=BIG + 1), keys(None, reverse=True)] == ["a", "a", "ba"]
        assert [keys(False, 0.1), keys(prefix="é +"), keys(left_out=True)] == ["c", "d", "e"]
        (first,) = bucket.query("i", limit=1).entries(contexts=True)
        assert first.context and (first.term, json.loads(first.text)["y"]) == ((None, BIG), BIG)
        assert (keys(cursor=first.cursor), bucket.query("i").count()) == ("bcd", 4)
        assert [bucket.drop_index("i"), bucket.drop_index("i")] == [True, False]
        with pytest.raises(NoSuchIndex):
            keys()


def scripted(*answers, kind=Client, http=httpx.Client):
    """A bucket and its requests. An answer is a body, or the status and the kind of an error. The last one repeats."""
    requests = []

    def handle(request):
        answer = answers[min(len(requests), len(answers) - 1)]
        requests.append(request)
        if isinstance(answer, str):
            return httpx.Response(200, stream=httpx.ByteStream(answer.encode()))
        return httpx.Response(answer[0], headers={"x-starling-error": answer[1]}, stream=httpx.ByteStream(b"no"))

    return kind("node.invalid", http=http(transport=httpx.MockTransport(handle))).bucket("b"), requests


def page(keys, cursor, **more):
    entry = {"deleted": False, "siblings": [], "cursor": "c", "term": [BIG, 0.1, None]}
    entries = [{"key": {"utf8": key}, **entry} for key in keys]
    return json.dumps({"entries": entries, "count": len(keys), "next": cursor, **more})


def status(records, built=False):
    nodes = [{"node": "n1", "percent": 7, "records": records, "problem": None}]
    index = {"name": "i", "fields": ["x"], "ready": built, "built": built, "percent": 7, "nodes": nodes}
    return json.dumps({"changed": True, "indexes": [index]})


PAGES = [page("a", "1"), page("", "2", may_be_incomplete=True), page("bc", "3")]


@pytest.fixture
def fake_clock(monkeypatch):
    slept = []
    monkeypatch.setattr(time, "monotonic", lambda: sum(slept))
    monkeypatch.setattr(time, "sleep", slept.append)


def test_a_query_pages_until_its_limit_and_keeps_the_flag_of_any_page():
    bucket, requests = scripted(*PAGES, *PAGES, page("a", None))
    query = bucket.query("i", limit=3)
    keys = query.keys()
    assert (list(keys), query.count(), query.may_be_incomplete) == (["a", "b", "c"], 3, True)
    asked = [(request.url.params.get("cursor"), request.url.params["limit"]) for request in requests]
    assert asked == [(None, "3"), ("1", "2"), ("2", "2")] * 2
    assert [match.term for match in query] == [(BIG, Decimal("0.1"), None)]
    assert keys.may_be_incomplete and not query.may_be_incomplete


def test_an_async_bucket_creates_and_queries_an_index():
    bucket, _ = scripted(status(0), status(1, True), *PAGES * 3, kind=AsyncClient, http=httpx.AsyncClient)

    async def use(query):
        assert (await bucket.create_index("i", ["x"])).built
        assert [match.key async for match in query] == ["a", "b", "c"]
        assert [page.next async for page in query.pages()] == ["1", "2", "3"]
        assert (await query.count(), query.may_be_incomplete) == (3, True)

    asyncio.run(use(bucket.query("i", limit=3)))


def test_values_are_sent_exactly_and_falsy_bounds_are_not_dropped():
    bucket, requests = scripted(page("", None))
    digits = "0." + "123456789" * 5
    bucket.query("i", BIG, Decimal(digits), 0.1, "7", None, from_=0, through=False, prefix="").count()
    sent = [requests[0].url.params.get(name) for name in ["equal", "from", "to", "through", "prefix"]]
    assert sent == [f'[{BIG},{digits},0.1,"7",null]', "0", None, "false", ""]


def test_bad_arguments_are_refused_before_any_request():
    bucket, _ = scripted()
    for options in [{"to": 1, "through": 1}, {"limit": 0}, {"prefix": "\udc80"}]:
        with pytest.raises(InvalidRequest):
            bucket.query("i", **options)
    for number in [float("nan"), float("-inf"), Decimal("NaN")]:
        with pytest.raises(InvalidRequest, match="finite"):
            bucket.query("i", from_=number)
    for value in [b"a", ["a"], {}, ...]:
        with pytest.raises(TypeError, match="a value in a query"):
            bucket.query("i", value)
    for fields in ["city", {"a", "b"}, [1]]:
        with pytest.raises(TypeError, match="list of strings"):
            bucket.create_index("i", fields)


@pytest.mark.parametrize("bound", ["from_", "to", "through"])
def test_none_is_refused_as_a_bound_because_it_would_match_only_null(bound):
    with pytest.raises(TypeError, match="leave it out"):
        scripted()[0].query("i", **{bound: None})


def test_a_missing_index_is_an_error_and_is_not_retried():
    bucket, requests = scripted((404, "no_such_index"))
    with pytest.raises(NoSuchIndex):
        list(bucket.query("i"))
    assert len(requests) == 1


@pytest.mark.usefixtures("fake_clock")
def test_the_wait_for_a_build_outlasts_slow_progress_and_a_short_outage():
    bucket, _ = scripted(*map(status, range(150)), *[(503, "quorum_not_met")] * 3, status(150, True))
    assert not bucket.create_index("i", ["x"], wait=False).built
    assert bucket.create_index("i", ["x"]).built


@pytest.mark.usefixtures("fake_clock")
@pytest.mark.parametrize(
    ("answer", "error", "text"),
    [
        (status(0), IndexBuilding, "no progress at 7 %"),
        ('{"indexes": []}', NoSuchIndex, "dropped"),
        ((503, "unavailable"), Unavailable, "safe to call again"),
    ],
    ids=["stall", "drop", "outage"],
)
def test_the_wait_for_a_build_ends(answer, error, text):
    with pytest.raises(error, match=text):
        scripted(status(0), answer)[0].create_index("i", ["x"])
