"""Entries have their contexts and their parts, and parts select entries."""

import asyncio
from datetime import datetime, timezone

import pytest

from starling import AsyncClient, Client, ConditionNotMet, InvalidRequest, Put, Scanned, make_key

PATIENT = {"timeout": 60, "patience": 60}
NOON = datetime(2026, 12, 30, 12, 0, 0, 1, timezone.utc)
GROUP = "Globex Inc/EU"
SORT_KEYS = [("op",), ("open",), ("open", 9), ("open", 9, "a"), ("open", 10), ("open door", 1), ("opened", 1)]


@pytest.fixture
def client(node):
    with Client(node, **PATIENT) as client:
        yield client


def test_the_context_of_an_entry_guards_a_write(client):
    jobs = client.ordered_strict("guarded")
    jobs.create_index("by-state", ["state"])
    for entries in [
        lambda: jobs.range("g"),
        lambda: jobs.range("g").entries(values=False),
        lambda: jobs.query("by-state", "new"),
        lambda: next(jobs.query("by-state", "new").pages()).entries,
        jobs.scan,
        lambda: jobs.scan(values=False),
    ]:
        jobs.put("g/1", {"state": "new"})
        (job,) = entries()
        jobs.put(job.key, {"state": "mine"}, context=job.context)
        with pytest.raises(ConditionNotMet):
            jobs.put(job.key, {}, context=job.context)
        with pytest.raises(ConditionNotMet), client.transaction() as t:
            t.put(jobs, job.key, {}, context=job.context)
        assert isinstance(jobs.put_many([Put(job.key, {}, context=job.context)])[0], ConditionNotMet)


def test_a_strict_entry_without_a_context_cannot_make_a_write_unconditional(client):
    jobs = client.ordered_strict("unguarded")
    jobs.create_index("by-state", ["state"])
    jobs.put("g/1", {"state": "new"})
    selections = [jobs.range("g"), jobs.query("by-state")]
    for (job,) in [jobs.scan(clocks=False), *(selection.entries(contexts=False) for selection in selections)]:
        with pytest.raises(InvalidRequest, match="context is empty"):
            jobs.put(job.key, {"state": "mine"}, context=job.context)


def test_async_entries_have_contexts_and_take_parts(client, node):
    client.ordered("async-entries").create_index("by-n", ["n"])
    client.ordered("async-entries").put(make_key(GROUP, 9), {"n": 1})

    async def read():
        async with AsyncClient(node, **PATIENT) as other:
            bucket = other.ordered("async-entries")
            listings = [bucket.range((GROUP,), prefix=9), bucket.scan((GROUP,)), bucket.query("by-n")]
            return [(entry.parts, bool(entry.context)) for listing in listings async for entry in listing]

    assert asyncio.run(read()) == [((GROUP, 9), True)] * 3


def test_the_context_of_a_scanned_set_spares_a_later_addition(client, name):
    sets = client.sets(name)
    sets.add(make_key("ann", 9), "old")
    (entry,) = sets.scan(("ann",))
    sets.add(entry.key, "new")
    sets.delete(entry.key, context=entry.context)
    assert (entry.parts, sets.get(entry.key).value) == (("ann", 9), {"new"})


def test_keys_counts_and_an_explicit_false_ask_for_no_contexts(proxy):
    lines = []
    with Client(proxy.url, **PATIENT) as client:
        bucket = client.ordered("no-contexts")
        bucket.create_index("i", ["n"])
        proxy.change_request = lambda request: lines.append(request.line)
        for selection in [bucket.range("g"), bucket.query("i")]:
            assert [*selection.keys(), *selection.entries(contexts=False), selection.count()] == [0]
        list(bucket.scan(clocks=False))
    assert len(lines) >= 7 and not any("contexts=true" in line or "clocks=true" in line for line in lines)


def test_parts_select_whole_parts_of_a_range(client, name):
    bucket = client.ordered(name)
    bucket.put_many((make_key(GROUP, *parts), "") for parts in SORT_KEYS)

    def found(**options):
        return [entry.parts[1:] for entry in bucket.range((GROUP,), **options)]

    assert found() == SORT_KEYS
    assert found(prefix=("open",)) == SORT_KEYS[1:5]
    assert found(prefix=("open", 9), reverse=True) == [("open", 9, "a"), ("open", 9)]
    assert found(prefix=("open",), from_=("open", 9), to=("open", 10)) == SORT_KEYS[2:4]
    with pytest.raises(InvalidRequest, match="must begin with the parts of the prefix"):
        bucket.range((GROUP,), prefix=("open",), from_=9).delete()
    assert found(prefix="open") == SORT_KEYS[1:]
    last = next(iter(bucket.range((GROUP,), reverse=True)))
    assert found(from_=last.sort_key) == [("opened", 1)]
    with pytest.raises(InvalidRequest, match="only the sort key"):
        bucket.range((GROUP,), to=last.parts).delete()
    assert bucket.range((GROUP,), prefix=("open",)).delete().deleted == 4


def test_an_int_or_a_datetime_is_one_part(client, name):
    bucket = client.ordered(name)
    bucket.put_many([(make_key(7, NOON), ""), (make_key(NOON, 0), ""), (make_key(NOON, -1), "")])
    assert [entry.parts for entry in bucket.range(7, from_=NOON)] == [(7, NOON)]
    assert [entry.parts for entry in bucket.range(NOON, to=0)] == [(NOON, -1)]
    assert list(bucket.keys(7)) == [make_key(7, NOON)]


def test_an_int_as_the_lower_bound_does_not_select_handwritten_numbers(client, name):
    bucket = client.ordered(name)
    bucket.put("g/1", "")
    for use in [lambda: list(bucket.range("g", from_=9)), bucket.range("g", from_=(9,)).delete]:
        with pytest.raises(InvalidRequest, match="number as text"):
            use()
    assert bucket.get("g/1").exists


def test_bad_parts_are_refused_with_advice(client):
    bucket = client.ordered("b")
    with pytest.raises(InvalidRequest, match=r"range\(\(first,\), prefix="):
        bucket.range(("acme", "open"))
    for error, parts in [(InvalidRequest, ()), (TypeError, ["a"]), (TypeError, 1.5), (TypeError, NOON.date())]:
        for option in ["group", "from_", "to", "prefix"]:
            with pytest.raises(error, match="part"):
                bucket.range(**{"group": "g", option: parts})


def test_parts_select_whole_parts_of_a_listing_a_scan_and_a_watch(client, cluster_of_node):
    bucket = client.bucket("prefixes")
    cluster_of_node.run("bucket", "set", "prefixes", "--feed", "on")
    everything = [("a b",), ("a b", "x"), ("a b", "x", 1), ("a b", "xy"), ("a bc", "x")]
    bucket.put_many((make_key(*parts), []) for parts in everything)
    for prefix, expected in [(("a b",), everything[:4]), (("a b", "x"), everything[1:3])]:
        assert list(bucket.keys(prefix, page_size=1)) == [make_key(*parts) for parts in expected]
        assert sorted(entry.parts for entry in bucket.scan(prefix)) == expected
        events = (event for page in bucket.watch(prefix, start="start") for event in page.events)
        changes = {}
        while (event := next(events)).type != "scanned":
            changes |= {event.parts: event.json} if event.type == "change" else {}
        assert changes == {parts: [] for parts in expected}


def entry_of(key):
    return Scanned((), None, key=key, deleted=False, clock=None, cursor="")


def test_the_parts_of_an_entry_make_its_key_again():
    for parts in [(-(2**63), 2**64 - 1, NOON), ("a/b#c %", "", "x/y"), ("9", "9" * 20, "-1", "2026-12-30T10:00:00Z")]:
        assert entry_of(make_key(*parts)).parts == parts
    for key in ["a b/1", "a/100%", "a/\udcff", "a#b"]:
        assert entry_of(key) == entry_of(key) and repr(entry_of(key))
        with pytest.raises(InvalidRequest, match="no parts"):
            _ = entry_of(key).parts
    assert [entry_of(key).sort_key for key in ["a", "a/", "a/b/c"]] == [None, "", "b/c"]
