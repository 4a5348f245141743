"""Ordered buckets and ranges, with a real node and with scripted pages."""

import asyncio
import json
from dataclasses import astuple

import httpx
import pytest

from starling import (
    AsyncClient,
    Client,
    Deleted,
    Denied,
    InvalidRequest,
    OutcomeUnknown,
    UnexpectedAnswer,
    make_key,
    sort_key,
)

KINDS = ["ordered", "ordered_strict"]
PATIENT = {"timeout": 60, "patience": 60}
# How a node of 0.1.4 answers `complete=true`.
REFUSAL = "there is no parameter complete"


@pytest.fixture
def client(node):
    with Client(node, **PATIENT) as client:
        yield client


@pytest.mark.parametrize("kind", KINDS)
def test_a_range_has_bounds_a_direction_a_limit_and_a_cursor(client, kind):
    bucket, group = getattr(client, kind)("range-options"), make_key("a/b c")
    bucket.put_many((make_key(first, number), str(number)) for first in ["a/b c", "a"] for number in range(8, 12))

    def numbers(**options):
        return [int(entry.text) for entry in bucket.range(group, **options)]

    assert numbers(r="all", pr="quorum") == [8, 9, 10, 11]
    assert numbers(from_=sort_key(9), to=sort_key(11), reverse=True) == [10, 9]
    assert numbers(prefix=sort_key(10)[:-1]) == [10, 11]
    assert numbers(to="") == []
    (first,) = bucket.range(group, limit=1).entries(values=False, contexts=True)
    assert first.exists and first.context and not first.siblings
    assert numbers(cursor=first.cursor, limit=2) == [9, 10]
    assert (bucket.range(group).count(), bucket.range(group, limit=3).count()) == (4, 3)
    assert "range-options" in client.buckets(kind.replace("_", "-"))
    with pytest.raises(InvalidRequest):
        bucket.range("a/b").count()


@pytest.mark.parametrize("kind", KINDS)
def test_deleting_a_range_keeps_a_write_that_it_has_not_seen(client, proxy, kind):
    bucket = getattr(client, kind)("range-deletes")
    bucket.put_many((key, "old") for key in [b"g/a\xff", "g/b", "g/c"])
    proxy.change_request = lambda request: "put-many" in request.line and bucket.put("g/b", "new")
    with Client(proxy.url, **PATIENT) as proxied:
        result = getattr(proxied, kind)("range-deletes").range("g", to="c").delete(w="all")
    assert (result, result.may_be_incomplete) == (Deleted(1, 1), False)
    assert [(entry.key, entry.text) for entry in bucket.range("g")] == [("g/b", "new"), ("g/c", "old")]


def test_ordered_buckets_resolve_overwrite_and_add(client, name):
    merged = client.ordered(name, resolve=lambda siblings: "".join(sorted(sibling.text for sibling in siblings)))
    merged.put_many([("g/k", "a"), ("g/k", "b")])
    assert [entry.text for entry in merged.range("g")] == ["ab"]
    overwriting = client.ordered("range-overwriting")
    overwriting.ensure_overwriting(ttl=3600)
    assert overwriting.put("g/k", "a").expires_at and overwriting.put("g/k", "b").sibling_count == 1
    assert client.ordered_strict(name).add("g/k", 5) == 5
    assert [entry.text for entry in client.ordered_strict(name).range("g")] == ["5"]


def scripted(*answers, kind=Client, http=httpx.Client, bucket="ordered"):
    """A bucket whose node gives these answers, and the queries that the node gets."""
    queries = []

    def handle(request):
        queries.append(request.url.params)
        answer = answers[len(queries) - 1]
        if answer is REFUSAL:
            return httpx.Response(
                400, headers={"x-starling-error": "invalid"}, stream=httpx.ByteStream(answer.encode())
            )
        return httpx.Response(200, stream=httpx.ByteStream(json.dumps(answer).encode()))

    return getattr(kind("node.invalid", http=http(transport=httpx.MockTransport(handle))), bucket)("b"), queries


def page(keys, cursor):
    entries = [{"key": {"utf8": key}, "deleted": False, "context": "AA==", "cursor": key} for key in keys]
    return {"entries": entries, "count": len(keys), "next": cursor}


PAGES = [page("a", "1"), page("", "2"), page("bc", "3")]
FLAGGED_PAGES = [page("", "1") | {"may_be_incomplete": True}, page("", None)]


def test_a_range_continues_over_an_empty_page_until_its_limit():
    bucket, queries = scripted(*PAGES, *PAGES)
    three = bucket.range("g", limit=3)
    assert (list(three.keys()), three.count()) == (["a", "b", "c"], 3)
    assert [(query.get("cursor"), query["limit"]) for query in queries] == [(None, "3"), ("1", "2"), ("2", "2")] * 2


def test_an_async_range_reads_counts_and_deletes_all_pages():
    one, two = ({"results": [{"sibling_count": count} for count in counts]} for counts in [[0], [1, 0]])
    deletion = [PAGES[0], one, PAGES[1], page("bc", None), two]
    bucket, _ = scripted(*PAGES, *PAGES, *deletion, kind=AsyncClient, http=httpx.AsyncClient)

    async def use(three):
        return [key async for key in three.keys()], await three.count(), await bucket.range("g").delete()

    assert asyncio.run(use(bucket.range("g", limit=3))) == (["a", "b", "c"], 3, Deleted(2, 1))


def test_each_use_of_a_complete_range_says_whether_any_of_its_pages_may_be_incomplete():
    bucket, queries = scripted(*FLAGGED_PAGES, page("", None), *FLAGGED_PAGES, page("", None))
    complete = bucket.range("g", complete=True)
    keys = complete.keys()
    assert (list(keys), keys.may_be_incomplete, complete.may_be_incomplete) == ([], True, True)
    assert (complete.count(), complete.may_be_incomplete, keys.may_be_incomplete) == (0, False, True)
    assert (complete.count(), complete.may_be_incomplete) == (0, True)
    bucket.range("g").count()
    assert [query.get("complete") for query in queries] == ["true"] * 5 + [None]


def test_an_async_range_says_that_it_may_be_incomplete():
    bucket, _ = scripted(*FLAGGED_PAGES * 2, REFUSAL, page("", None), kind=AsyncClient, http=httpx.AsyncClient)

    async def use(complete):
        keys = complete.keys()
        assert ([key async for key in keys], keys.may_be_incomplete) == ([], True)
        assert (await complete.count(), complete.may_be_incomplete) == (0, True)
        assert (await complete.delete()).may_be_incomplete

    asyncio.run(use(bucket.range("g", complete=True)))


def test_a_delete_reads_a_complete_range_and_its_flag_leaves_the_counts_comparable():
    flagged = page("a", "1") | {"may_be_incomplete": True}
    bucket, queries = scripted(flagged, {"results": [{"sibling_count": 0}]}, page("", None), page("", None))
    result = bucket.range("g").delete()
    assert (result, astuple(result), result.may_be_incomplete) == (Deleted(1, 0), (1, 0), True)
    assert str(result) == "Deleted(deleted=1, changed=0, may_be_incomplete=True)"
    assert not bucket.range("g").delete().may_be_incomplete
    assert [query.get("complete") for query in queries] == ["true", None, "true", "true"]


@pytest.mark.parametrize(
    ("kind", "r", "is_flagged"),
    [
        ("ordered", "all", True),
        ("ordered_strict", None, False),
        ("ordered_strict", 1, True),
        ("ordered_strict", "one", True),
    ],
)
def test_a_page_that_an_older_node_refuses_is_read_again_and_is_flagged_unless_it_is_linearizable(kind, r, is_flagged):
    bucket, queries = scripted(REFUSAL, page("", "1"), page("", None), REFUSAL, REFUSAL, bucket=kind)
    assert bucket.range("g", r=r).delete().may_be_incomplete == is_flagged
    asked = [(query.get("cursor"), query.get("complete")) for query in queries]
    assert asked == [(None, "true"), (None, None), ("1", "true")]
    with pytest.raises(InvalidRequest):
        bucket.range("g").delete()


def test_a_range_with_a_limit_or_a_whole_key_as_a_bound_is_not_deleted():
    bucket, queries = scripted()
    with pytest.raises(InvalidRequest, match="use bounds"):
        bucket.range("g", limit=1).delete()
    with pytest.raises(InvalidRequest, match="only the sort key"):
        bucket.range("g", to="g/1").delete()
    assert not queries


def test_an_error_after_a_delete_is_an_unknown_outcome():
    done, denied = {"sibling_count": 0}, {"error": {"kind": "denied", "message": "no; Nothing was done."}}
    bucket, _ = scripted(page("ab", None), {"results": [denied, done]}, PAGES[0], {"results": [done]}, PAGES[0])
    for cause in ["no$", "requested page"]:
        with pytest.raises(OutcomeUnknown, match=f"(?s)repeating the call continues.*{cause}"):
            bucket.range("g").delete()


def test_a_stuck_cursor_a_failed_delete_and_a_bad_limit_are_errors():
    denied = {"results": [{"error": {"kind": "denied", "message": "no"}}]}
    bucket, _ = scripted(page("", "1"), page("", "1"), page("a", None), denied)
    with pytest.raises(UnexpectedAnswer):
        bucket.range("g").count()
    with pytest.raises(Denied):
        bucket.range("g").delete()
    for limit in [0, -1, 1.5, "3"]:
        with pytest.raises(InvalidRequest):
            bucket.range("g", limit=limit)
