"""The dashboard's statements, items and item keys, in Chromium."""

import base64
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from playwright.sync_api import Locator, Page, expect

from cluster import Cluster, eventually

MARKUP = '<img src=x onerror="window.ran=1">'
LONG_NUMBER = "12345678901234567890.123456789012345678"


@pytest.fixture(scope="module")
def node() -> Iterator[str]:
    with Cluster(1) as cluster:
        yield cluster.urls[0]


class Table:
    """A new table with the partition key `customer`, and with the sort key `id` if `types` has two letters."""

    def __init__(self, node: str, name: str, types: str = "SN", index: str | None = None) -> None:
        self.node = node
        self.name = name
        self.page = f"{node}/#/data?type=tables&bucket={name}"
        self.types = dict(zip(["customer", "id"], types, strict=False))
        key = [{"AttributeName": name, "KeyType": "HASH" if name == "customer" else "RANGE"} for name in self.types]
        attributes = [{"AttributeName": name, "AttributeType": kind} for name, kind in self.types.items()]
        indexes = [{"IndexName": index, "KeySchema": key[:1], "Projection": {"ProjectionType": "ALL"}}]
        more = {"GlobalSecondaryIndexes": indexes} if index else {}
        self.call("CreateTable", KeySchema=key, AttributeDefinitions=attributes, BillingMode="PAY_PER_REQUEST", **more)

    def call(self, operation: str, **request: object) -> Any:
        headers = {"x-amz-target": f"DynamoDB_20120810.{operation}", "content-type": "application/x-amz-json-1.0"}
        answer = httpx.post(self.node, headers=headers, json={"TableName": self.name, **request})
        assert answer.is_success, answer.text
        return answer.json()

    def key(self, *values: object) -> dict[str, Any]:
        return {name: {kind: str(value)} for (name, kind), value in zip(self.types.items(), values, strict=True)}

    def put(self, *key: object, **attributes: object) -> None:
        self.call("PutItem", Item=self.key(*key) | attributes)

    def get(self, *key: object) -> Any:
        return self.call("GetItem", Key=self.key(*key)).get("Item")


def box(page: Page) -> Locator:
    return page.get_by_role("textbox", name="PartiQL statement")


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def run(page: Page, statement: str) -> None:
    box(page).fill(statement)
    press(page, "Run")


def rows(page: Page, name: str = "Rows") -> Locator:
    return page.get_by_role("table", name=name, exact=True).locator("tbody tr")


def expect_lines(page: Page, lines: list[list[str]], name: str = "Rows") -> None:
    cells = page.get_by_role("table", name=name, exact=True).locator("th, td")
    expect(cells).to_have_text([cell for line in lines for cell in line])


def edit(page: Page, old: str, new: str) -> None:
    editor = page.get_by_role("textbox", name="Value")
    assert old in editor.input_value()
    editor.fill(editor.input_value().replace(old, new))


def test_a_statement_shows_plain_values_and_says_when_it_scans(page: Page, node: str) -> None:
    table = Table(node, "orders", index="by-customer")
    table.put("ann", 11, total={"N": LONG_NUMBER}, a={"S": MARKUP}, tags={"SS": ["x"]})
    table.put("ann", 9, total={"S": "7"}, a={"B": "AQI="})
    page.goto(f"{node}/#/data")
    outcome = page.locator("#statement-outcome")
    run(page, "SELECT * FROM orders WHERE customer = 'ann' AND id BETWEEN 1 AND 20")
    lines = [["ann", "9", 'base64("AQI=")', '"7"', ""], ["ann", "11", MARKUP, LONG_NUMBER, '<<"x">>']]
    expect_lines(page, [["customer", "id", "a", "total", "tags"], *lines])
    expect(outcome).to_have_text("2 rows.")
    rows(page).get_by_text(LONG_NUMBER).click()
    expect(page.locator("#object-title")).to_have_text("orders (tables)/ann/11")
    expect(rows(page)).to_have_count(2)

    run(page, "SELECT total, absent, id FROM orders WHERE id = 11")
    expect_lines(page, [["total", "absent", "id"], [LONG_NUMBER, "", "11"]])
    expect(outcome).to_contain_text("scans the table orders")
    run(page, "DELETE FROM orders WHERE customer = 'ann' AND id = 9 AND state <> \"paid\"")
    expect(outcome).to_contain_text("a string takes single quotes")
    run(page, 'SELECT * FROM orders."by-customer"')
    expect(outcome).to_contain_text("scans the index by-customer")
    press(page, "Clear result")
    expect(rows(page, "Items")).to_have_count(2)
    assert page.evaluate("window.ran") is None


def test_a_statement_pages_and_reads_past_items_that_do_not_match(page: Page, node: str) -> None:
    table = Table(node, "paged")
    for number in range(60):
        table.put("ann", number, n={"N": str(number)})
    page.goto(table.page)
    expect(box(page)).to_have_value("SELECT * FROM paged")
    box(page).press("Control+Enter")
    expect(rows(page)).to_have_count(50)
    box(page).fill("DELETE FROM paged WHERE customer = 'ann' AND id = 59")
    press(page, "Next rows")
    expect(rows(page).locator("td:last-child")).to_have_text([str(number) for number in range(50, 60)])
    expect(page.get_by_role("button", name="Next rows")).to_be_hidden()
    run(page, "SELECT id FROM paged WHERE n = 58")
    expect_lines(page, [["id"], ["58"]])


def test_a_write_runs_once_and_never_from_a_reload(page: Page, node: str) -> None:
    table = Table(node, "counted")
    page.goto(table.page)
    run(page, "INSERT INTO counted VALUE {'customer': 'ann', 'id': 1, 'n': 0}")
    expect(page.locator("#statement-outcome")).to_have_text("Inserted.")
    box(page).fill("UPDATE counted SET n = n + 1 WHERE customer = 'ann' AND id = 1 RETURNING ALL NEW *")
    page.get_by_role("button", name="Run", exact=True).dblclick()
    lines = [["customer", "id", "n"], ["ann", "1", "1"]]
    expect_lines(page, lines)
    expect_lines(page, lines, "Items")
    assert page.url == table.page

    # A save repeats a SELECT, but must not repeat the UPDATE.
    rows(page).get_by_role("link").click()
    press(page, "Edit")
    press(page, "Save")
    expect(page.locator("#outcome")).to_have_text("Saved.")
    page.reload()
    expect_lines(page, lines, "Items")
    assert table.get("ann", 1)["n"] == {"N": "1"}


def test_a_write_without_an_answer_may_have_been_applied(page: Page, node: str) -> None:
    page.goto(Table(node, "silent").page)
    expect(page.locator("#table-definition")).to_be_visible()
    page.route(f"{node}/", lambda route: route.abort())
    run(page, "/* select */ DELETE FROM silent WHERE customer = 'ann' AND id = 1")
    expect(page.locator("#statement-outcome")).to_contain_text("may have been applied")
    run(page, "-- a read\nSELECT * FROM silent")
    expect(page.locator("#statement-outcome")).to_have_text("the node does not answer")


def test_a_mistake_is_marked_at_its_place(page: Page, node: str) -> None:
    page.goto(Table(node, "mistaken").page)
    run(page, f"SELECT * FROM mistaken\nWHERE a = '🐦{MARKUP}' oops = 1")
    expect(page.locator("#statement-outcome")).to_contain_text("(line 2, column ")
    expect(page.locator("#statement-outcome mark")).to_have_text("oops")
    assert box(page).evaluate("box => box.value.slice(box.selectionStart)") == "oops = 1"
    run(page, "SELECT * FROM absent")
    expect(page.locator("#statement-outcome")).to_contain_text("absent")
    assert page.evaluate("window.ran") is None


def test_the_names_of_tables_and_indexes_are_offered(page: Page, node: str) -> None:
    Table(node, "named.one", index="by-name")
    Table(node, "named_two")
    page.goto(f"{node}/#/data")
    box(page).fill("select * from nam")
    expect(page.get_by_role("group", name="Tables and indexes").get_by_role("button")).to_have_count(2)
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    page.keyboard.type(".")
    press(page, "by-name")
    expect(box(page)).to_have_value('select * from "named.one"."by-name"')


def test_an_edit_keeps_the_types_and_digits_of_all_other_values(page: Page, node: str) -> None:
    table = Table(node, "edited")
    sets = [{"SS": ["1", ">>"]}, {"NS": ["-1.5", LONG_NUMBER]}, {"BS": ["/w==", ""]}]
    others = [{"B": ""}, {"S": 'base64("AQ==")\r\n\\'}, {"NULL": True}, {"BOOL": False}, {"L": []}, {"M": {}}]
    attributes = {"all": {"L": sets + others}, "__proto__": {"N": "1"}, "large": {"S": "x" * 100_000}}
    table.put("ann", 11, state={"S": "open"}, **attributes)
    before = table.get("ann", 11)
    page.goto(table.page)
    press(page, "Run")
    rows(page).get_by_role("link").click()
    expect(page.locator(".sibling")).to_contain_text('"state": "open"')
    press(page, "Edit")
    edit(page, '"state": "open"', f'"state": "paid", "new": [<<{LONG_NUMBER}>>, base64("AQI=")]')
    press(page, "Save")
    expect(page.locator("#outcome")).to_have_text("Saved.")
    new = {"L": [{"NS": [LONG_NUMBER]}, {"B": "AQI="}]}
    assert table.get("ann", 11) == before | {"state": {"S": "paid"}, "new": new}
    expect(rows(page)).to_contain_text("paid")


def test_an_invalid_edit_says_why_and_writes_nothing(page: Page, node: str) -> None:
    table = Table(node, "invalid")
    table.put("ann", 11, a={"N": "1"})
    page.goto(f"{table.page}&key=ann/11")
    press(page, "Edit")
    editor = page.get_by_role("textbox", name="Value")
    for value, mistake in [
        ("open", "Line 2: expected a value"),
        ('"open', "no closing quote"),
        ("<<>>", "cannot be empty"),
        ('<<1, "1">>', "only strings, only numbers"),
        ('base64("A")', "not valid base64"),
        ('1, "a": 2', "appears twice"),
        ("1 2", "expected a comma or }"),
        ("[" * 10_000, "at most 32 levels"),
    ]:
        editor.fill(f'{{"customer": "ann", "id": 11,\n"a": {value}}}')
        expect(page.locator("#consequence")).to_contain_text(mistake)
        expect(page.get_by_role("button", name="Save")).to_be_disabled()
    for members, refusal in [('"id": 12', "key attributes"), (f'"id": 11, "a": {"1" * 39}', "38 significant digits")]:
        editor.fill(f'{{"customer": "ann", {members}}}')
        press(page, "Save")
        expect(page.locator("#outcome")).to_contain_text(re.compile(f"refused.*{refusal}"))
    assert table.call("Scan")["Items"] == [table.key("ann", 11) | {"a": {"N": "1"}}]


def test_an_edit_or_a_delete_never_overwrites_a_concurrent_change(page: Page, node: str) -> None:
    table = Table(node, "raced")
    table.put("ann", 11, state={"S": "open"})
    page.goto(f"{table.page}&key=ann/11")
    outcome = page.locator("#outcome")
    press(page, "Edit")
    edit(page, "open", "paid")
    table.put("ann", 11, state={"S": "open"}, added={"BOOL": True})
    press(page, "Save")
    expect(outcome).to_contain_text("nothing was written")
    expect(page.locator(".sibling")).to_contain_text('"added": true')
    assert table.get("ann", 11)["state"] == {"S": "open"}

    table.call("DeleteItem", Key=table.key("ann", 11))
    press(page, "Save")
    expect(page.locator("#consequence")).to_have_text("Creates the item again.")
    assert table.get("ann", 11) is None
    press(page, "Save")
    expect(outcome).to_have_text("Saved.")
    assert table.get("ann", 11)["state"] == {"S": "paid"}

    press(page, "Delete…")
    table.put("ann", 11, state={"S": "sent"})
    press(page, "Delete the key")
    expect(outcome).to_contain_text("nothing was written")
    press(page, "Delete…")
    press(page, "Delete the key")
    expect(outcome).to_have_text("Deleted.")
    assert table.get("ann", 11) is None


def test_a_numeric_key_is_shown_and_taken_as_its_number(page: Page, node: str) -> None:
    table = Table(node, "numbers")
    texts = ["-9.9e125", "-100", "-1.5", "-0.001", "0", "1e-130", "0.5", "10", "11", "120", LONG_NUMBER]
    numbers = [f"{Decimal(text):f}" for text in texts]
    for number in numbers:
        table.put("a/b%", number)
    page.goto(table.page)
    expect(rows(page, "Items")).to_have_count(len(numbers))
    stored = [link.get_attribute("href") for link in rows(page, "Items").get_by_role("link").all()]
    press(page, "Run")
    expect(rows(page)).to_have_count(len(numbers))
    assert [link.get_attribute("href") for link in rows(page).get_by_role("link").all()] == stored
    press(page, "Clear result")
    for prefix, found in [("a/b%/10", ["10"]), ("a/b%/-1.50", ["-1.5"])]:
        page.get_by_label("Key prefix").fill(prefix)
        expect(rows(page, "Items").locator("td")).to_have_text(found)
    page.get_by_label("Key prefix").fill("a/b")
    expect(rows(page, "Items")).to_have_count(len(numbers))

    # Without the item, the title has only the key to go by.
    page.route("**/v1/object?*", lambda route: route.fulfill(status=500))
    for href, number in zip(stored, numbers, strict=True):
        page.goto(f"{node}/{href}")
        expect(page.locator("#object-title .part")).to_have_text(["a/b%", number])


def test_text_binary_and_long_keys_are_shown_as_their_values(page: Page, node: str) -> None:
    binary = base64.b64encode(b"\xff/%").decode()
    for name, types, key, shown in [
        ("texts", "SS", ["ü%", "P13111"], ["ü%", "P13111"]),
        ("single", "N", [-1.5], ["-1.5"]),
        ("binaries", "BB", [binary, binary], [f'base64("{binary}")'] * 2),
        ("hashed", "SN", ["x" * 1500, 11], ["x" * 1500, "11"]),
    ]:
        table = Table(node, name, types)
        table.put(*key)
        page.goto(table.page)
        expect(box(page)).to_have_value(f"SELECT * FROM {name}")
        rows(page, "Items").get_by_role("link").click()
        expect(page.locator("#object-title .part")).to_have_text(shown)
        if name != "hashed":
            opened = page.url
            page.get_by_label("Key prefix").fill("/".join(shown))
            page.wait_for_url("**prefix=**")
            expect(rows(page, "Items")).to_have_count(1)
            page.goto(f"{table.page}&key={quote('/'.join(shown), safe='')}")
            expect(page).to_have_url(opened)


def test_the_busiest_keys_have_the_values_of_an_item_key(page: Page) -> None:
    # A cluster of its own has no other busy keys.
    with Cluster(1) as cluster:
        table = Table(cluster.urls[0], "busy")
        page.goto(cluster.urls[0])
        links = page.get_by_role("table", name="Busiest keys").get_by_role("link", name="busy (tables)")
        expected = ["busy (tables)/a%n/(any id)", "busy (tables)/a%n/11"]
        eventually("the item is busy", lambda: table.put("a%n", 11) or sorted(links.all_text_contents()) == expected)
        links.filter(has_text="11").click()
        expect(page.locator(".sibling")).to_contain_text('"id": 11')
