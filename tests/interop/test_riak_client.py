"""Riak's own Python client works with counters, sets, flat maps and secondary indexes."""

import collections
import collections.abc
import unittest
from collections.abc import Iterator
from typing import Any

import httpx
import pytest

from cluster import Cluster

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.fixture(scope="module")
def client() -> Iterator[Any]:
    with pytest.MonkeyPatch.context() as patch, Cluster(1) as cluster:
        # The client uses these aliases, which Python 3.10 has removed.
        for name in ["Iterable", "Mapping", "Sequence", "Set", "Sized"]:
            patch.setattr(collections, name, getattr(collections.abc, name), raising=False)
        # It also passes an argument that Python 3.7 has removed.
        namedtuple = collections.namedtuple
        with patch.context() as importing:
            importing.setattr(collections, "namedtuple", lambda *parts, verbose=0, **more: namedtuple(*parts, **more))
            import riak

        url = httpx.URL(cluster.urls[0])
        client = riak.RiakClient(protocol="http", host=url.host, http_port=url.port)
        yield client
        client.close()


def test_the_client_passes_its_own_index_tests(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs the tests in the installed package. They read these variables when they are imported."""
    node = client.nodes[0]
    monkeypatch.setenv("RUN_INDEXES", "1")
    monkeypatch.setenv("RIAK_TEST_PROTOCOL", "http")
    monkeypatch.setenv("RIAK_TEST_HOST", node.host)
    monkeypatch.setenv("RIAK_TEST_HTTP_PORT", str(node.http_port))
    from riak.tests.test_2i import TwoITests

    # The test that is left out needs map-reduce.
    names = [name for name in unittest.defaultTestLoader.getTestCaseNames(TwoITests) if name != "test_set_indexes"]
    result = unittest.TextTestRunner().run(unittest.TestSuite(map(TwoITests, names)))
    assert (result.testsRun, result.errors, result.failures, result.skipped) == (16, [], [], [])


def test_a_counter_counts_and_begins_again_after_a_delete(client: Any) -> None:
    views = client.bucket_type("counters").bucket("views")
    counter = views.get("home")
    assert counter.value == 0
    counter.increment(5)
    assert counter.store().value == 5
    counter.decrement(2)
    counter.store(w=1, return_body=False)
    assert views.get("home").value == 3
    counter.delete()
    counter.increment()
    assert counter.store().value == 1


def test_the_older_counters_are_the_same_counters(client: Any) -> None:
    likes = client.bucket("likes")
    assert likes.get_counter("post") is None
    likes.update_counter("post", 5)
    assert likes.update_counter("post", -1, returnvalue=True) == 4
    assert likes.get_counter("post") == client.bucket_type("counters").bucket("likes").get("post").value == 4


def test_an_addition_to_a_set_wins_over_a_concurrent_removal(client: Any) -> None:
    bucket = client.bucket_type("sets").bucket("tags")
    tags = bucket.new()
    for tag in ["rust", "erlang", "café"]:
        tags.add(tag)
    tags.store()
    stale = bucket.get(tags.key)
    tags.add("rust")
    tags.store()
    stale.discard("rust")
    stale.discard("erlang")
    assert stale.store().value == {"rust", "café"}
    assert bucket.get_keys() == [tags.key]
    assert [listed.name for listed in client.bucket_type("sets").get_buckets()] == ["tags"]


def test_a_map_has_counters_flags_registers_and_sets(client: Any) -> None:
    carts = client.bucket_type("maps").bucket("carts")
    cart = carts.new("alice")
    cart.counters["dried_figs"].increment(2)
    cart.flags["gift"].enable()
    cart.registers["coupon"].assign("XMAS")
    cart.sets["notes"].add("ring")
    cart.store()
    cart = carts.get("alice")
    assert cart.value == {
        ("dried_figs", "counter"): 2,
        ("gift", "flag"): True,
        ("coupon", "register"): "XMAS",
        ("notes", "set"): {"ring"},
    }
    del cart.counters["dried_figs"]
    cart.flags["gift"].disable()
    cart.registers["coupon"].assign("EASTER")
    cart.sets["notes"].discard("ring")
    cart.sets["notes"].add("knock")
    assert cart.store().value == {("coupon", "register"): "EASTER", ("notes", "set"): {"knock"}}
    assert cart.flags["gift"].value is False
