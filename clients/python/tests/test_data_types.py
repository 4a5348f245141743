"""Counters, sets, maps and overwriting buckets, with a real node. `test_retries.py` has the rules for increments."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import httpx
import pytest

from starling import (
    AsyncClient,
    Client,
    IncrementUnknown,
    InvalidRequest,
    Map,
    TypedFetched,
    UnexpectedAnswer,
    UnresolvedSiblings,
)

# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}


@pytest.fixture
def client(node):
    with Client(node, **PATIENT) as client:
        yield client


def test_a_counter_returns_its_new_value_keeps_its_expiry_and_restarts_after_a_delete(client, name):
    views = client.counters(name)
    assert views.get("k") == TypedFetched(0, exists=False, context=None, expires_at=None)
    first, second = views.add("k", ttl=3600), views.add("k", -1, ttl=60)
    read = views.get("k")
    assert (first.value, second.value, read.value, read.exists) == (1, 0, 0, True)
    assert first.expires_at and first.expires_at == second.expires_at == read.expires_at
    extended = views.add("k", 7, ttl=7200, extend_ttl=True)
    assert (first.ttl_ignored, second.ttl_ignored, extended.ttl_ignored) == (False, True, False)
    assert views.get("k").expires_at == extended.expires_at > first.expires_at
    assert views.delete("k") and not views.delete("k")
    assert views.add("k", 2).value == 2


def test_a_delete_spares_the_increments_that_its_context_has_not_seen(client, name):
    views = client.counters(name)
    seen = views.add("k", 5)
    views.add("k", 2)
    views.delete("k", context=seen.context)
    assert views.get("k").value == 2


def test_a_counter_has_64_bits(client, name):
    views = client.counters(name)
    assert views.add("k", 2**63 - 1).value == 2**63 - 1
    for by in [1, -(2**63) - 1]:
        with pytest.raises(InvalidRequest, match="64 bits"):
            views.add("k", by)


def test_parallel_increments_each_get_a_value_of_their_own(client, name):
    with ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(lambda _: client.counters(name).add("k").value, range(64))) == list(range(1, 65))


def test_an_addition_to_a_set_survives_a_removal_that_has_not_seen_it(client, name):
    tags = client.sets(name)
    assert tags.add("k", ["rust", "東京"]).value == {"rust", "東京"}
    seen = tags.get("k")
    tags.add("k", "rust")
    assert tags.remove("k", seen.value, context=seen.context).value == {"rust"}
    assert tags.remove("k", ["rust", "absent"]).value == set()
    assert not tags.get("k").exists


def test_a_map_has_fields_of_four_types(client, name):
    carts = client.maps(name)
    carts.update("k", add={"figs": 2, "a_set": 1}, set={"figs": "enable"}, enable="gift", add_to={"tags": ["a", "b"]})
    assert carts.get("k").value == Map({"figs": 2, "a_set": 1}, {"gift"}, {"figs": "enable"}, {"tags": {"a", "b"}})
    changed = carts.update("k", remove="figs", disable="gift", add_to={"tags": "c"}, remove_from={"tags": "a"})
    assert changed.value == Map(counters={"a_set": 1}, sets={"tags": {"b", "c"}})
    assert carts.update("k", add={"a_set": 5}, remove=["a_set", "tags"]).value == Map(counters={"a_set": 5})


def test_a_map_whose_context_is_too_long_for_a_header_is_read_and_deleted(client, name):
    carts = client.maps(name)
    carts.update("k", add={str(item): 1 for item in range(4000)})
    seen = carts.get("k")
    carts.update("k", enable="later")
    assert carts.delete("k", context=seen.context)
    assert carts.get("k").value == Map(flags={"later"})


def test_a_malformed_update_is_not_sent(proxy):
    with Client(proxy.url) as client:
        for error, changes in [
            (TypeError, {"add": {"figs": 1.5}}),
            (TypeError, {"add": {"figs": True}}),
            (TypeError, {"set": {"coupon": 1}}),
            (TypeError, {"add_to": {"tags": b"bytes"}}),
            (InvalidRequest, {"enable": "\udcff"}),
            (InvalidRequest, {"add": {"figs": 1}, "idempotency_key": "again"}),
        ]:
            with pytest.raises(error):
                client.maps("b").update("k", **changes)
    assert proxy.methods == []


def test_each_type_lists_and_scans_its_own_keys(client, name):
    views, counts = client.counters(name), {"..": 1, "a/b c": 2, "\udcff": 3}
    for key, count in counts.items():
        views.add(key, count)
    assert list(views.keys(page_size=2)) == list(counts)
    assert {entry.key: entry.value for entry in views.scan()} == counts
    assert name in client.buckets("counters") and name not in client.buckets() + client.buckets("sets")
    assert list(client.bucket(name).keys()) == list(client.sets(name).keys()) == []


def test_both_clients_watch_typed_values(client, node):
    httpx.put(f"{node}/types/sets/buckets/tags/props", json={"props": {"feed": True}}, timeout=60).raise_for_status()
    pages = client.sets("tags").watch()
    cursor = next(pages).cursor
    client.sets("tags").add("k", "a")
    assert next((event.key, event.value) for page in pages for event in page.events) == ("k", {"a"})
    client.sets("tags").delete("k")

    async def deletion():
        async with AsyncClient(node, **PATIENT) as other:
            async for page in other.sets("tags").watch(start=cursor):
                for event in page.events:
                    return event.deleted, event.exists, event.value

    assert asyncio.run(deletion()) == (True, False, set())


def test_the_async_client_has_the_same_calls(node, name):
    async def use():
        async with AsyncClient(node, **PATIENT) as client:
            views, tags = client.counters(name), client.sets(name)
            await asyncio.gather(*(views.add("k") for _ in range(20)))
            assert [entry.value async for entry in views.scan()] == [20]
            assert [key async for key in views.keys()] == ["k"] and await views.delete("k")
            await tags.add("k", ["a", "b"])
            await tags.remove("k", "a")
            assert (await tags.get("k")).value == {"b"}
            assert (await client.maps(name).update("k", enable="gift")).value == Map(flags={"gift"})
            assert name in await client.buckets("maps")
            await client.bucket(name).ensure_overwriting()

    asyncio.run(use())


@pytest.mark.parametrize("later_writes", [0, 40])
def test_an_increment_whose_answer_is_lost_counts_once(client, proxy, name, later_writes):
    def lose_the_first(answer):
        if len(proxy.methods) == 1:
            answer.line, answer.headers = 502, {}
            for _ in range(later_writes):
                client.counters(name).add("k")

    proxy.change_answer = lose_the_first
    with Client(proxy.url, **PATIENT) as proxied:
        if later_writes:
            with pytest.raises(IncrementUnknown):
                proxied.counters(name).add("k", 100)
        else:
            assert proxied.counters(name).add("k", 100).value == 100
    assert client.counters(name).get("k").value == 100 + later_writes


def test_a_proxy_that_drops_the_parameter_confirm_does_not_get_an_increment_applied(client, proxy, name):
    def change(request):
        if len(proxy.methods) == 1:
            raise ConnectionError
        request.line = request.line.replace("&confirm=true", "")

    proxy.change_request = change
    with Client(proxy.url, **PATIENT) as proxied, pytest.raises(IncrementUnknown):
        proxied.counters(name).add("k")
    assert not client.counters(name).get("k").exists


def test_a_value_of_another_shape_is_an_error(client, proxy, name):
    def change(answer):
        del answer.headers["x-starling-check"]
        answer.body = b'{"value":"secret","context":"AA=="}'

    client.sets(name).add("k", "a")
    proxy.change_answer = change
    with Client(proxy.url, **PATIENT) as proxied, pytest.raises(UnexpectedAnswer, match="malformed"):
        proxied.sets(name).get("k")


def test_the_error_for_siblings_names_both_ways_out_and_overwriting_ends_them(client):
    sessions = client.bucket("shop/sessions é")
    for value in "ab":
        sessions.put("k", value)
    with pytest.raises(UnresolvedSiblings, match="`resolve`.*`ensure_overwriting"):
        _ = sessions.get("k").value
    sessions.ensure_overwriting(timedelta(minutes=30))
    sessions.ensure_overwriting()
    assert sessions.get("k").text == "b"
    assert sessions.put("k", "c").expires_at and sessions.get("k").text == "c"
    with pytest.raises(InvalidRequest):
        sessions.ensure_overwriting(-1)
