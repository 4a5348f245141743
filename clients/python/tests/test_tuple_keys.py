"""Keys that are made of parts. The clients for Rust and JavaScript are tested with the same fixture."""

import itertools
import json
from datetime import date, datetime, timedelta, timezone

import pytest

from cluster import ROOT
from starling import Client, InvalidRequest, key_prefix, make_key, sort_key, sort_key_prefix, split_key

FIXTURE = json.loads((ROOT / "tests" / "fixtures" / "tuple-keys.json").read_bytes())
TYPES = {"text": str, "integer": int, "time": datetime}
EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
EAST = timezone(timedelta(hours=2))


def part(kind, text):
    return EPOCH + timedelta(milliseconds=int(text)) if kind == "time" else TYPES[kind](text)


def test_keys_have_the_pinned_bytes_and_split_into_their_parts():
    for key, described in FIXTURE["keys"]:
        parts = tuple(itertools.starmap(part, described))
        assert make_key(*parts) == key
        assert split_key(key, *map(type, parts)) == split_key(key.encode(), *map(type, parts)) == parts


def test_a_sort_key_has_the_pinned_bytes_after_the_group():
    for key, described in FIXTURE["keys"]:
        _, *later = itertools.starmap(part, described)
        if expected := key.partition("/")[2]:
            assert (sort_key(*later), sort_key_prefix(*later)) == (expected, expected + "#")
    assert sort_key_prefix("") == "#"
    with pytest.raises(InvalidRequest):
        sort_key("")


@pytest.mark.parametrize(("key", "second"), [*FIXTURE["mismatches"], (b"g/\xff", "text")])
def test_a_key_with_another_spelling_or_other_parts_is_not_split(key, second):
    with pytest.raises(InvalidRequest, match="cannot split the key"):
        split_key(key, str, TYPES[second])


def test_a_time_is_written_in_utc_with_its_microseconds():
    assert make_key(datetime(1970, 1, 1, 2, 0, 0, 1, EAST)) == "1970-01-01T00:00:00.000001Z"


def test_parts_beyond_the_limits_are_refused():
    assert make_key("é" * 1024)
    times = [EPOCH.replace(tzinfo=None), datetime(1, 1, 1, tzinfo=EAST)]
    for invalid in ["", "é" * 1024 + "a", "\udcff", 2**64, -(2**63) - 1, *times]:
        with pytest.raises(InvalidRequest):
            make_key(invalid)
    for other_type in [1.5, True, None, b"a", ("a", 1), date(2026, 12, 30)]:
        with pytest.raises(TypeError):
            make_key("g", other_type)
    with pytest.raises(TypeError):
        split_key("g/1", str, float)


def test_a_node_lists_the_keys_with_a_prefix_in_the_order_of_their_tuples(node, name):
    texts = ["", "a", "a b", "a#", "a-b", "a/b", "a0", "é"]
    tuples = sorted(itertools.product(["ann", "ann/a", "anna"], texts, [-10, -9, 0, 9, 10]))
    with Client(node, timeout=60) as client:
        bucket = client.bucket(name)
        bucket.put_many((make_key(*parts), "v") for parts in tuples)
        for leading in [("ann",), ("ann/a",), ("ann", "a")]:
            listed = [split_key(key, str, str, int) for key in bucket.keys(key_prefix(*leading))]
            assert listed == [parts for parts in tuples if parts[: len(leading)] == leading]
        assert bucket.get(make_key("ann/a", "a#", -9)).text == "v"
