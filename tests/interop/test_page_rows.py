"""The dashboard's overview, rows, ranges and queries, in Chromium."""

import base64
import json
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from playwright.sync_api import Locator, Page, expect

from cluster import Cluster, eventually

MARKUP = '<img src=x onerror="window.ran=1">'


@pytest.fixture(scope="module")
def node() -> Iterator[str]:
    with Cluster(1) as cluster:
        yield cluster.urls[0]


def put(node: str, bucket: str, values: dict[str, Any], bucket_type: str = "default") -> None:
    """Writes text and bytes as they are, and other values as JSON."""

    def blob(value: Any) -> dict[str, str]:
        if isinstance(value, bytes):
            return {"base64": base64.b64encode(value).decode()}
        return {"utf8": value if isinstance(value, str) else json.dumps(value)}

    writes = [{"key": key, "value": blob(value)} for key, value in values.items()]
    answer = httpx.post(f"{node}/v1/put-many", params={"bucket": bucket, "type": bucket_type}, json={"writes": writes})
    assert [result for result in answer.raise_for_status().json()["results"] if "error" in result] == []


def create_index(node: str, bucket: str, name: str, fields: list[str], bucket_type: str = "default") -> None:
    def is_built() -> bool:
        query = {"bucket": bucket, "type": bucket_type, "name": name}
        answer = httpx.put(f"{node}/v1/indexes", params=query, json={"fields": fields})
        return all(index["built"] for index in answer.json()["indexes"])

    eventually("the index is built", is_built)


def dynamodb(node: str, operation: str, **request: object) -> None:
    headers = {"x-amz-target": f"DynamoDB_20120810.{operation}", "content-type": "application/x-amz-json-1.0"}
    httpx.post(node, headers=headers, json=request).raise_for_status()


def create_table(node: str, name: str) -> None:
    key, types = [{"AttributeName": "id", "KeyType": "HASH"}], [{"AttributeName": "id", "AttributeType": "S"}]
    dynamodb(
        node, "CreateTable", TableName=name, KeySchema=key, AttributeDefinitions=types, BillingMode="PAY_PER_REQUEST"
    )


def table(page: Page, name: str = "Keys") -> Locator:
    return page.get_by_role("table", name=name, exact=True)


def expect_lines(page: Page, lines: list[list[str]], name: str = "Keys") -> None:
    expect(table(page, name).locator("th, td")).to_have_text([cell for line in lines for cell in line])


def expect_keys(page: Page, keys: list[str], name: str = "Keys") -> None:
    expect(table(page, name).get_by_role("link")).to_have_text(keys)


def submit(page: Page, button: str, inputs: dict[str, str]) -> None:
    for name, text in inputs.items():
        page.get_by_role("textbox", name=name, exact=True).fill(text)
    page.get_by_role("button", name=button).click()


def show_range(page: Page, group: str, start: str = "", end: str = "") -> None:
    submit(page, "Show range", {"Group": group, "From": start, "To": end})


def test_the_overview_lists_buckets_of_every_type_and_leads_to_their_data(page: Page) -> None:
    # A cluster of its own has no earlier sample.
    with Cluster(1) as cluster:
        node = cluster.urls[0]
        put(node, "shop", {f"ann/{number}": {"note": "n" * 1000} for number in range(12)}, "ordered-strict")
        put(node, "shop", {"plain": "text"})
        create_index(node, "shop", "by-note", ["note"], "ordered-strict")
        cluster.run("bucket", "set", "shop", "--feed", "on")
        create_table(node, "unused")
        page.goto(f"{node}/#/data")
        rows = table(page, "Buckets").locator("tbody tr")
        expect(rows.nth(0).locator("th, td")).to_contain_text(["shop", "ordered-strict", "KiB", "12", "by-note", "no"])
        expect(rows.nth(1).locator("th, td")).to_contain_text(["shop", "plain", "1", "keeps siblings, feed=on"])
        expect(rows.nth(2).locator("th, td")).to_contain_text(["unused", "tables", "0"])
        expect(page.locator("#overview")).to_contain_text("sampled")

        put(node, "newer", {"key": "value"})
        expect(rows.filter(has_text="newer")).to_be_visible()
        rows.nth(0).get_by_text("by-note").click()
        expect(table(page).get_by_role("link")).to_have_count(12)
        page.get_by_label("Bucket", exact=True).select_option(label="All buckets")
        expect(rows).to_have_count(4)


def test_the_overview_qualifies_estimates_and_pages_through_10000_buckets(page: Page, node: str) -> None:
    def row(name: str, accuracy: str | None) -> dict[str, Any]:
        size = accuracy and {"keys": 1500, "bytes": 2048, "accuracy": accuracy}
        rules = {"replicas": 3, "siblings": "keep", "settings": [], "indexes": []}
        return {"bucket": name, "size": size, **rules, "linked_to": ["eu"], "backed_up_at": "2020-01-01T00:00:00Z"}

    first = [row(f"{MARKUP}\u202e", "estimated"), row("partial", "at_least"), row("secret", None)]
    buckets = first + [row(f"tenant-{number}", "exact") for number in range(9997)]
    overview = {"age_ms": 600_000, "missing_partitions": 2, "buckets": buckets}
    page.route("**/v1/buckets?overview=true", lambda route: route.fulfill(json={"overview": overview}))
    page.goto(f"{node}/#/data")
    rows = table(page, "Buckets").locator("tbody tr")
    expect(rows).to_have_count(100)
    cells = [f"{MARKUP}\\u{{202e}}", "about 2 KiB", "about 1,500", "eu", "d ago"]
    expect(rows.nth(0).locator("th, td")).to_contain_text(cells)
    expect(rows.nth(1)).to_contain_text("at least 1,500")
    expect(rows.nth(2)).to_contain_text("no permission")
    for text in ["sampled 10 min ago", "lacks 2 partitions"]:
        expect(page.locator("#overview")).to_contain_text(text)
    page.get_by_role("button", name="Show more").click()
    expect(rows).to_have_count(200)
    page.get_by_label("Find a name").fill("Tenant-9996 plain")
    expect_keys(page, ["tenant-9996"], "Buckets")


def test_rows_have_a_column_for_each_field_and_a_cell_for_any_value(page: Page, node: str) -> None:
    first = '{"id": 18446744073709551615, "name": "Ann", "tags": [1.10, {"a": "}"}]}'
    second = {"name": f"{MARKUP}\u202e", "id": "7"}
    put(node, "mixed", {"a": first, "b": second, "c": "x" * 500, "d": b"\xff\x00", "e": "[1, 2]", "f": ""})
    for _ in range(2):
        put(node, "mixed", {"g": {"name": "one"}})
    page.goto(f"{node}/#/data?bucket=mixed")
    lines = [
        ["Key", "name", "id", "tags"],
        ["a", "Ann", "18446744073709551615", '[1.10,{"a":"}"}]'],
        ["b", f"{MARKUP}\\u{{202e}}", '"7"', ""],
        ["c", f"{'x' * 100}…"],
        ["d", "binary, 2 B"],
        ["e", "[1,2]"],
        ["f", "empty"],
        ["g2 siblings", "one", "", ""],
        ["one", "", ""],
    ]
    expect_lines(page, lines)
    table(page).get_by_text("Ann").click()
    expect(page.locator("#object-title")).to_have_text("mixed/a")
    page.get_by_role("link", name="Close").click()
    expect(page.locator("#object-title")).to_be_hidden()
    assert page.evaluate("window.ran") is None


def test_columns_and_loaded_values_are_bounded(page: Page, node: str) -> None:
    put(node, "wide", {"a": {f"field{number}": number for number in range(500)}})
    for number in range(7):
        put(node, "wide", {f"large{number}": "x" * 900_000})
    page.goto(f"{node}/#/data?bucket=wide")
    expect(table(page).locator("thead th")).to_have_count(13)
    expect(page.locator("#keys")).to_contain_text("488 fields did not fit")
    expect(table(page).get_by_role("row").filter(has_text="large0")).to_contain_text("879 KiB: xxx")
    expect(table(page).get_by_role("row").filter(has_text="large6")).to_contain_text("not loaded")


def test_items_counters_sets_and_maps_are_shown_as_plain_values(page: Page, node: str) -> None:
    create_table(node, "typed")
    nested = {"M": {"list": {"L": [{"NULL": True}, {"BOOL": True}, {"NS": ["1"]}]}}}
    item = {"id": {"S": "a b"}, "large": {"N": "9" * 30}, "nested": nested, "photo": {"B": "/wA="}}
    dynamodb(node, "PutItem", TableName="typed", Item=item)
    page.goto(f"{node}/#/data?type=tables&bucket=typed")
    cells = ["a b", "9" * 30, '{"list":[null,true,<<1>>]}', 'base64("/wA=")']
    expect_lines(page, [["id", "large", "nested", "photo"], cells], "Items")
    for bucket_type, value, title, cell in [
        ("counters", 2**62 + 1, "Value", str(2**62 + 1)),
        ("sets", ["a", "b"], "Value", '["a","b"]'),
        ("maps", {"figs_counter": 2}, "figs_counter", "2"),
    ]:
        put(node, "typed", {"key": value}, bucket_type)
        page.goto(f"{node}/#/data?type={bucket_type}&bucket=typed")
        expect_lines(page, [["Key", title], ["key", cell]])


def test_only_keys_that_make_key_can_have_made_are_shown_in_parts(page: Page, node: str) -> None:
    parts = {
        "-9999999999999999999/a/b%23": ["-1", "a/b#"],
        "100%/x": [],
        "AC%2FDC": ["AC/DC"],
        "Globex Inc/9": [],
        f"Globex%20Inc/{9:020}#2026-12-30T10:00:00.000000Z": ["Globex Inc", "9", "2026-12-30T10:00:00Z"],
        "a#b": [],
        "a%2fb/c": [],
        f"big/{2**64 - 1}#{2**64}": ["big", str(2**64 - 1), str(2**64)],
    }
    put(node, "parts", dict.fromkeys(parts, "value"))
    page.goto(f"{node}/#/data?bucket=parts")
    for key, expected in parts.items():
        link = table(page).get_by_title(key, exact=True)
        expect(link).to_be_visible()
        assert link.locator(".part").all_text_contents() == expected
        assert expected or link.text_content() == key


def test_a_prefix_finds_encoded_and_handwritten_keys_on_every_page(page: Page, node: str) -> None:
    handwritten = [f"Globex Inc/{number:02}" for number in range(55)]
    made = [f"Globex%20Inc/{number:020}" for number in range(55)]
    put(node, "prefixes", dict.fromkeys([*handwritten, *made, "AC%2FDC/x", "acme/1"], "value"))
    page.goto(f"{node}/#/data?bucket=prefixes")
    page.get_by_label("Key prefix").fill("Globex Inc")
    page.wait_for_url("**prefix=Globex%20Inc")
    shown = handwritten + [f"Globex Inc/{number}" for number in range(55)]
    for start in [0, 50]:
        expect_keys(page, shown[start : start + 50])
        page.get_by_role("link", name="Next page").click()
    expect_keys(page, shown[100:])
    for prefix, keys in [("Globex Inc/9", ["Globex Inc/9"]), ("AC/DC", ["AC/DC/x"])]:
        page.get_by_label("Key prefix").fill(prefix)
        expect_keys(page, keys)


def test_a_new_key_is_encoded_like_the_keys_beside_it(page: Page, node: str) -> None:
    for bucket, existing, stored in [
        ("made", f"acme/{1:020}", f"Globex%20Inc/{9:020}#2026-12-30T10:00:00.000000Z"),
        ("handwritten", "acme/1", "Globex Inc/9#2026-12-30T10:00:00Z"),
    ]:
        put(node, bucket, {existing: "value"})
        page.goto(f"{node}/#/data?bucket={bucket}")
        expect(table(page).get_by_title(existing)).to_be_visible()
        page.get_by_text("Add a key").click()
        submit(page, "Continue", {"New key": "Globex Inc/9#2026-12-30T10:00:00Z"})
        expect(page.locator("#object-title")).to_have_text(f"{bucket}/{stored}")


def test_the_feed_of_a_range_is_not_narrowed_by_the_prefix_of_its_sort_keys(page: Page, node: str) -> None:
    httpx.put(f"{node}/types/ordered/buckets/followed/props", json={"props": {"feed": True}}).raise_for_status()
    with page.expect_request("**/v1/feed?*") as feed:
        page.goto(f"{node}/#/data?type=ordered&bucket=followed&group=ann&prefix=open")
    assert "prefix=open" not in feed.value.url


def test_an_incomplete_listing_is_shown_only_if_the_user_allows_it(page: Page, node: str) -> None:
    def answer(route):
        if "allow_incomplete=true" in route.request.url:
            route.fulfill(json={"keys": [], "next": None, "may_be_incomplete": True})
        else:
            headers = {"x-starling-error": "quorum_not_met"}
            route.fulfill(status=503, headers=headers, body="allow_incomplete=true returns what they have.")

    page.route("**/v1/keys?*", answer)
    page.goto(f"{node}/#/data?bucket=unreachable")
    expect(page.locator("#keys")).to_contain_text("“Incomplete lists” returns")
    page.get_by_role("checkbox", name="Incomplete lists").check()
    expect(page.locator("#keys")).to_contain_text("recent writes may be missing")


def test_a_range_takes_the_parts_of_keys_and_still_reaches_handwritten_keys(page: Page, node: str) -> None:
    made = [f"Globex%20Inc/{number:020}" for number in [8, 9, 10]]
    others = [f"{7:020}/a%20b", f"{7:020}/a%20c", "acme/10", "acme/8", "acme/9", "Initech Ltd/a b", "Initech Ltd/a c"]
    put(node, "orders", dict.fromkeys([*made, *others], "paid"), "ordered")
    page.goto(f"{node}/#/data?type=ordered&bucket=orders")
    for inputs, keys in [
        (["Globex Inc", "9"], ["Globex Inc/9", "Globex Inc/10"]),
        (["Globex%20Inc", "", f"{9:020}"], ["Globex Inc/8"]),
        (["7", "a c"], ["7/a c"]),
        (["acme", "9"], ["acme/9"]),
        (["Initech Ltd", "a c"], ["Initech Ltd/a c"]),
    ]:
        show_range(page, *inputs)
        expect_keys(page, keys)
    for bound, refusal in [("Globex Inc/9", "is a whole key"), ("nine", "is an integer")]:
        show_range(page, "Globex Inc", bound)
        expect(page.locator("#keys")).to_contain_text(refusal)
    show_range(page, "", "9")
    expect(page.locator("#range :invalid")).to_have_attribute("name", "group")

    put(node, "orders", dict.fromkeys([f"mixed/{8:020}", f"mixed/{9:020}", "mixed/a note"], "paid"), "ordered")
    show_range(page, "mixed", "", "9")
    expect_keys(page, ["mixed/8"])

    put(node, "orders", {"Two Ways/raw": "paid", "Two%20Ways/made": "paid"}, "ordered")
    show_range(page, "Two Ways")
    expect_keys(page, ["Two Ways/made"])
    expect(page.locator("#keys")).to_contain_text("has other keys")
    page.get_by_role("checkbox", name="As stored").check()
    show_range(page, "Two Ways")
    expect_keys(page, ["Two Ways/raw"])


def test_a_bound_can_have_a_time_and_several_parts(page: Page, node: str) -> None:
    events = [(day, number) for day in [29, 30] for number in [9, 10]]
    put(node, "events", {f"d/2026-12-{day}T10:00:00.000000Z#{number:020}": "" for day, number in events}, "ordered")
    shown = [f"d/2026-12-{day}T10:00:00Z#{number}" for day, number in events]
    page.goto(f"{node}/#/data?type=ordered&bucket=events")
    for start, skipped in [
        ("2026-12-30T10:00:00Z", 2),
        ("2026-12-29 11:00+01:00, 10", 1),
        ("2026-12-30", 2),
        ("2026-12-30T10:00:00Z#10", 3),
        ('["2026-12-29T10:00:00Z", 10]', 1),
        ("", 0),
    ]:
        show_range(page, "d", start)
        expect_keys(page, shown[skipped:])
    page.get_by_label("Sort key prefix").fill("2026-12-29 1")
    expect_keys(page, shown[:2])


def test_a_query_has_an_input_for_each_field(page: Page, node: str) -> None:
    orders = [("acme", "open"), ("acme", "paid"), ("1,2", "open")]
    put(node, "tickets", {f"k{n}": {"customer": c, "state": s} for n, (c, s) in enumerate(orders)})
    create_index(node, "tickets", "by-state", ["customer", "state"])
    page.goto(f"{node}/#/data?bucket=tickets")
    submit(page, "Run query", {"customer": "acme", "state": "open"})
    expect_lines(page, [["Key", "customer", "state", "Term"], ["k0", "acme", "open", '"acme", "open"']], "Matches")
    submit(page, "Run query", {"state": "", "state begins with": "p"})
    expect_keys(page, ["k1"], "Matches")
    submit(page, "Run query", {"state begins with": "", "customer": "1,2"})
    expect_keys(page, ["k2"], "Matches")
    submit(page, "Run query", {"customer": "acme, open"})
    expect(page.locator("#matches")).to_contain_text("Each input takes a single value")
    submit(page, "Run query", {"customer": "", "state": "open"})
    expect(page.locator("#query input:invalid")).to_have_accessible_name("customer")


def test_a_query_reads_digits_as_the_type_that_the_index_holds(page: Page, node: str) -> None:
    zips = {"text": "10115", "number": 3000, "both-text": "7", "both-number": 7}
    put(node, "zips", {key: {"zip": value} for key, value in zips.items()})
    create_index(node, "zips", "by-zip", ["zip"])
    page.goto(f"{node}/#/data?bucket=zips")
    for typed, key in [("10115", "text"), ("3000", "number"), ('"7"', "both-text"), ("7", "both-number")]:
        submit(page, "Run query", {"zip": typed})
        expect_keys(page, [key], "Matches")
    expect(page.locator("#matches")).to_contain_text('Other keys match zip = "7"')
    submit(page, "Run query", {"zip": "", "zip at least": "10000", "zip at most": "10200"})
    expect(page.locator("#matches")).to_contain_text("the indexed field has numbers as text", ignore_case=True)
    submit(page, "Run query", {"zip begins with": '""'})
    expect_keys(page, ["text"], "Matches")
    submit(page, "Run query", {"zip at least": "4", "zip at most": "7x", "zip begins with": ""})
    expect_keys(page, ["both-text"], "Matches")
    submit(page, "Run query", {"zip at least": "100", "zip at most": "1000"})
    expect(page.locator("#matches")).to_contain_text("No key matches")
    submit(page, "Run query", {"zip at least": "80", "zip at most": "9"})
    expect(page.locator("#matches")).to_contain_text("swap them")


def test_the_index_of_riak_is_queried_by_header_and_value(page: Page, node: str) -> None:
    httpx.put(f"{node}/buckets/shops/keys/north", content="open", headers={"x-riak-index-staff_int": "12"})
    eventually("the index is built", lambda: httpx.get(f"{node}/buckets/shops/index/staff_int/12").is_success)
    page.goto(f"{node}/#/data?bucket=shops")
    submit(page, "Run query", {"header": "staff_int", "value at least": "9"})
    expect_keys(page, ["north"], "Matches")


def test_a_query_encodes_its_group(page: Page, node: str) -> None:
    put(node, "jobs", {f"Globex%20Inc/{9:020}": {"state": "open"}, "42/a": {"state": "open"}}, "ordered")
    create_index(node, "jobs", "by-state", ["$group", "state"], "ordered")
    page.goto(f"{node}/#/data?type=ordered&bucket=jobs")
    for group, key in [("Globex Inc", "Globex Inc/9"), ("42", "42/a")]:
        submit(page, "Run query", {"$group": group, "state": "open"})
        expect_keys(page, [key], "Matches")
