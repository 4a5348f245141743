"""The pages of Query and Scan, compared with sorted Python lists."""

import operator
from decimal import Decimal
from itertools import product

import pytest
from boto3.dynamodb.conditions import Attr, Key

from cluster import eventually
from dynamodb import VALIDATION, all_items, create_table, definitions, error_of, fill, index, open_table, pages

# Ascending. UTF-16 would swap the last two strings, and signed bytes would put 0x80 first.
SORT_KEYS = {
    "S": ["%", "B", "a", "a\0", "a/", "b", "\uffff", "😀"],
    "N": [Decimal(text) for text in ["-10", "-1.5", "-1", "0", "1", "1." + "0" * 36 + "1", "9", "10"]],
    "B": [b"\0", b"\0\0", b"/", b"/\0", b"\x7f", b"\x80", b"\xff", b"\xff\xff"],
}
# The methods of boto3's `Key`, and their meaning.
KEY_TESTS = {
    "eq": operator.eq,
    "lt": operator.lt,
    "lte": operator.le,
    "gt": operator.gt,
    "gte": operator.ge,
    "between": lambda value, low, high: low <= value <= high,
    "begins_with": lambda value, prefix: value.startswith(prefix),
}
# The parameters, the partition key and the sort key.
TARGETS = {
    "table": ({}, "p", "s"),
    "local": ({"IndexName": "local"}, "p", "t"),
    "global": ({"IndexName": "global"}, "g", "t"),
}


@pytest.fixture(scope="module", params=SORT_KEYS)
def filled(cluster, request):
    return request.param, *filled_table(cluster, request.param)


@pytest.fixture(scope="module")
def spread(cluster):
    """A table with the items 0 to 119 in many partitions."""
    table = create_table(cluster.urls[0], "ps", GlobalSecondaryIndexes=[index("global", "s")])
    fill(table, [{"p": str(n // 2), "s": str(n % 17), "n": n} for n in range(120)])
    return table


def filled_table(cluster, kind):
    """Returns the table and its items, which `n` numbers. Both indexes have ties, and leave out the last item."""
    table = create_table(
        cluster.urls[0],
        "ps",
        {"p": "S", "g": "S", "s": kind, "t": kind},
        LocalSecondaryIndexes=[index("local", "p", "t")],
        GlobalSecondaryIndexes=[index("global", "g", "t")],
    )
    values = SORT_KEYS[kind]
    ties = [values[at] for at in [7, 6, 5, 4, 3, 2, 2, 2, 1, 0, 2]]
    items = [
        {"p": p, "s": s, "g": "a" if n < 13 else "b", "t": ties[n % len(ties)], "n": n}
        for n, (p, s) in enumerate(product(["a", "a/"], values))
    ]
    items.append({"p": "ab", "s": values[0], "g": "a", "n": len(items)})
    fill(table, items)
    return table, items


def numbers(items):
    return sorted(item["n"] for item in items)


def check_query(table, expected, order, **query):
    """Pages in both directions. DynamoDB does not define the order of ties."""
    for forward in [True, False]:
        found = all_items(table.query, ScanIndexForward=forward, Limit=3, **query)
        assert numbers(found) == numbers(expected)
        assert list(map(order, found)) == sorted(map(order, expected), reverse=not forward)


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize("test", KEY_TESTS)
def test_a_query_pages_through_the_items_that_pass_its_key_condition(filled, target, test):
    (kind, table, items), (parameters, partition, sort) = filled, TARGETS[target]
    values = SORT_KEYS[kind]
    for bound in [values[2], values[4 if kind == "N" else 6]]:
        operands = [values[2], bound] if test == "between" else [bound]
        condition = Key(partition).eq("a") & getattr(Key(sort), test)(*operands)
        query = parameters | {"KeyConditionExpression": condition}
        if (kind, test) == ("N", "begins_with"):
            assert error_of(table.query, **query) == VALIDATION
        else:
            group = [item for item in items if item[partition] == "a" and sort in item]
            expected = [item for item in group if KEY_TESTS[test](item[sort], *operands)]
            check_query(table, expected, operator.itemgetter(sort), **query)


def test_a_key_of_several_attributes_is_queried_from_left_to_right(cluster):
    types = {"p": "N", "a": "S", "b": "S", "c": "S", "d": "N"}
    table = create_table(cluster.urls[0], "p", types, GlobalSecondaryIndexes=[index("global", "ab", "cd")])
    rows = product([("x", "yz"), ("xy", "z")], ["k", "k1"], [-1, 9, 9, 10])
    items = [{"p": n, "n": n, "a": a, "b": b, "c": c, "d": d} for n, ((a, b), c, d) in enumerate(rows)]
    fill(table, items)
    group, order = Key("a").eq("x") & Key("b").eq("yz"), operator.itemgetter("c", "d")
    for condition, expected in [
        (group, items[:8]),
        (group & Key("c").lte("k"), items[:4]),
        (group & Key("c").gt("k"), items[4:8]),
        (group & Key("c").eq("k") & Key("d").gt(-1), items[1:4]),
    ]:
        check_query(table, expected, order, IndexName="global", KeyConditionExpression=condition)
    for condition in [Key("a").eq("x"), group & Key("d").eq(9), group & Key("c").gt("k") & Key("d").eq(9)]:
        assert error_of(table.query, IndexName="global", KeyConditionExpression=condition) == VALIDATION


@pytest.mark.parametrize("target", TARGETS)
def test_a_page_continues_after_a_deleted_start_key(cluster, target):
    (table, _), (parameters, partition, sort) = filled_table(cluster, "S"), TARGETS[target]
    for call, condition in [(table.query, {"KeyConditionExpression": Key(partition).eq("a")}), (table.scan, {})]:
        request = parameters | condition
        before, start = all_items(call, **request), call(**request, Limit=2)["LastEvaluatedKey"]
        assert start == {name: before[1][name] for name in ["p", "s", partition, sort]}
        table.delete_item(Key={"p": start["p"], "s": start["s"]})
        assert all_items(call, **request, ExclusiveStartKey=start) == before[2:]


def test_the_limit_counts_items_before_the_filter(spread):
    found = list(pages(spread.scan, Limit=50, FilterExpression=Attr("n").eq(7), Select="COUNT"))
    assert [page["ScannedCount"] for page in found] == [50, 50, 20]
    assert sorted(page["Count"] for page in found) == [0, 0, 1]
    assert not any("Items" in page for page in found)


def test_a_page_ends_after_1_mb_of_items_even_if_it_shows_less(cluster):
    table = create_table(cluster.urls[0], "ps")
    fill(table, [{"p": "a", "s": str(n), "n": n, "v": bytes(100 << 10)} for n in range(13)])
    for call, request in [
        (table.query, {"KeyConditionExpression": Key("p").eq("a")}),
        (table.scan, {"ProjectionExpression": "n"}),
    ]:
        first, second = pages(call, **request)
        assert first["Count"] in [10, 11]
        assert numbers(first["Items"] + second["Items"]) == list(range(13))


@pytest.mark.parametrize(("target", "total"), [("table", 1), ("table", 3), ("table", 1000), ("global", 3)])
def test_each_item_is_in_exactly_one_segment(spread, target, total):
    scan = TARGETS[target][0] | {"TotalSegments": total, "Limit": 25}
    segments = [all_items(spread.scan, Segment=segment, **scan) for segment in range(total)]
    assert numbers(sum(segments, [])) == list(range(120))
    assert total == 1 or max(map(len, segments)) < 120
    assert error_of(spread.scan, Segment=total, **scan) == VALIDATION


def test_an_added_index_has_the_old_items_that_fit_it_and_follows_writes(cluster):
    def is_active():
        table.reload()
        return table.global_secondary_indexes[0]["IndexStatus"] == "ACTIVE"

    table = create_table(cluster.urls[0])
    items, misfit = [{"p": str(n), "g": "a", "n": n} for n in range(40)], {"p": "misfit", "g": 1}
    fill(table, [*(item | {"hidden": 1} for item in items), misfit, {"p": "sparse"}])
    creation = {"Create": index("added", "g", projection="INCLUDE", NonKeyAttributes=["n"])}
    table.update(AttributeDefinitions=definitions({"g": "S"}), GlobalSecondaryIndexUpdates=[creation])
    table.delete_item(Key={"p": "0"})
    eventually("the index is active", is_active)
    table.update_item(Key={"p": "1"}, UpdateExpression="REMOVE g")
    for url in cluster.urls:
        found = all_items(open_table(url, table.name).scan, IndexName="added")
        assert sorted(found, key=operator.itemgetter("n")) == items[2:]
    assert error_of(table.put_item, Item=misfit) == VALIDATION
    table.update(GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "added"}}])
    assert error_of(table.scan, IndexName="added") == VALIDATION


def test_a_scan_continues_on_a_new_node_after_a_ring_change(cluster, spread):
    scans = [{}, {"Segment": 1, "TotalSegments": 2}, {"IndexName": "global"}]
    begun = [(scan, all_items(spread.scan, **scan), spread.scan(**scan, Limit=9)) for scan in scans]
    cluster.run("local", "up", "--nodes", "4")
    cluster.refresh()
    table = open_table(cluster.urls[3], spread.name)
    for scan, expected, first in begun:
        rest = all_items(table.scan, **scan, Limit=25, ExclusiveStartKey=first["LastEvaluatedKey"])
        assert first["Items"] + rest == expected
