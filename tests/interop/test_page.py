"""The dashboard at `/`, in Chromium."""

import gzip
import http.server
import json
import random
import re
import threading
import time
from collections.abc import Iterator
from urllib.parse import quote

import httpx
import pytest
from playwright.sync_api import Locator, Page, expect

from cluster import ROOT, Cluster, eventually

MARKUP = '<img src=x onerror="window.ran=1"><script>window.ran=1</script>'
CONTROLS = {"button", "link", "combobox", "searchbox", "textbox", "radio", "progressbar", "image", "table"}
RECORD_STREAMS = """
window.streams = [];
window.EventSource = class extends EventSource {
  constructor(url) { super(url); window.streams.push(this); }
};
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster


class Key:
    """A key, reached through the first node."""

    def __init__(self, cluster: Cluster, bucket: str, key: str | bytes, bucket_type: str | None = None) -> None:
        query = f"bucket={quote(bucket, safe='')}&key={quote(key, safe='')}"
        query += f"&type={bucket_type}" if bucket_type else ""
        self.url = f"{cluster.urls[0]}/v1/object?{query}"
        self.page = f"{cluster.urls[0]}/#/data?{query}"

    def add(self, *values: str | bytes, headers: dict[str, str] | None = None, ttl: str = "default") -> "Key":
        """Writes each value as a further sibling."""
        fields = {name: value.encode() for name, value in (headers or {}).items()}
        for value in values:
            httpx.put(f"{self.url}&w=all&ttl={ttl}", content=value, headers=fields).raise_for_status()
        return self

    def update(self, operation: object) -> "Key":
        httpx.post(f"{self.url.replace('/v1/object', '/v1/datatype')}&w=all", json=operation).raise_for_status()
        return self

    def read(self) -> httpx.Response:
        return httpx.get(f"{self.url}&r=all")


def sibling(page: Page, text: str) -> Locator:
    return page.locator(".sibling").filter(has_text=text)


def resolve(page: Page) -> None:
    page.get_by_role("button", name="Resolve").click()
    expect(page.locator("#outcome")).to_contain_text("Resolved")


def press(page: Page, button: str, outcome: str | None = None) -> None:
    page.get_by_role("button", name=button, exact=True).click()
    if outcome:
        expect(page.locator("#outcome")).to_contain_text(outcome)


def field(page: Page, name: str) -> Locator:
    return page.get_by_role("textbox", name=name, exact=True)


def open_new_key(page: Page, kind: str, bucket: str, key: str) -> None:
    page.get_by_text("Add a key").click()
    page.get_by_role("combobox", name="Type", exact=True).select_option(label=kind)
    field(page, "In bucket").fill(bucket)
    field(page, "New key").fill(key)
    press(page, "Continue")


def tab_to(page: Page, control: Locator) -> None:
    expect(control).to_be_visible()
    for _ in range(100):
        if control.evaluate("element => element === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"Tab does not reach {control}")


def visit_every_view(page: Page, cluster: Cluster, key: Key) -> Iterator[None]:
    """Visits each view of the dashboard, and yields once it has loaded. `key` must have siblings."""
    page.goto(f"{cluster.urls[0]}/#/?node=n2")
    expect(page.locator("#node-details")).to_contain_text("Reads")
    yield
    page.goto(f"{cluster.urls[0]}/#/data")
    expect(page.get_by_role("table", name="Buckets")).to_be_visible()
    yield
    page.goto(key.page)
    page.get_by_role("radio").first.check()
    page.get_by_text("Edit the value first").click()
    expect(page.get_by_role("table", name="Replicas")).to_be_visible()
    expect(page.get_by_role("table", name="Keys")).to_be_visible()
    yield
    fields = {f"{'f' * 200}_register": {"assign": "r" * 500}, "tags_set": {"add_all": ["e" * 500]}}
    page.goto(Key(cluster, "views", "wide", "maps").update({"update": fields}).page)
    page.get_by_text("Add a key").click()
    expect(page.get_by_role("table", name="Fields")).to_be_visible()
    yield


def test_a_user_clicks_through_resolving_siblings(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "carts", "alice").add("3 apples", headers={"content-type": "text/plain"}, ttl="3600")
    key.add("2 pears", headers={"content-type": "text/x-cart", "x-riak-meta-shop": "Zürich €"}, ttl="3600")
    page.goto(cluster.urls[0])
    page.get_by_role("link", name="Data").click()
    page.get_by_label("Bucket", exact=True).select_option("carts")
    page.get_by_label("Key prefix").fill("al")
    expect(page).to_have_url(re.compile("prefix=al"))
    page.get_by_role("link", name="alice").click()
    expect(page.get_by_role("table", name="Replicas").get_by_text("2 siblings")).to_have_count(3)
    sibling(page, "2 pears").get_by_role("radio").check()
    resolve(page)

    expect(page.locator(".sibling pre")).to_have_text(["2 pears"])
    read = key.read()
    assert (read.status_code, read.text, read.headers["content-type"]) == (200, "2 pears", "text/x-cart")
    assert read.headers["x-riak-meta-shop"] == "Zürich €"
    assert "x-starling-expires-at" in read.headers


def test_siblings_can_be_merged_by_keyboard_alone(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "keyboard", "bob").add("milk", "eggs")
    page.goto(f"{cluster.urls[0]}/#/data?bucket=keyboard")
    tab_to(page, page.get_by_role("link", name="bob"))
    page.keyboard.press("Enter")
    tab_to(page, page.get_by_role("radio").first)
    page.keyboard.press("ArrowDown")
    tab_to(page, page.get_by_text("Edit the value first"))
    page.keyboard.press("Enter")
    tab_to(page, page.get_by_label("Merged value"))
    page.keyboard.press("Control+A")
    page.keyboard.type("milk and eggs")
    tab_to(page, page.get_by_role("button", name="Resolve"))
    page.keyboard.press("Enter")

    expect(page.locator("#outcome")).to_contain_text("Resolved")
    expect(page.locator("#outcome")).to_be_focused()
    assert key.read().text == "milk and eggs"


def test_resolving_does_not_discard_a_value_that_the_user_has_not_seen(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "carts", "carol").add("first", "second")
    page.goto(key.page)
    sibling(page, "first").get_by_role("radio").check()
    key.add("third")
    expect(page.get_by_role("table", name="Replicas").get_by_text("3 siblings")).to_have_count(3)
    page.get_by_role("button", name="Resolve").click()

    expect(page.locator("#outcome")).to_contain_text("nothing was written")
    expect(sibling(page, "third")).to_be_visible()
    assert key.read().status_code == 300


def test_the_feed_updates_the_data_view_and_keeps_what_the_user_types(page: Page, cluster: Cluster) -> None:
    page.add_init_script(RECORD_STREAMS)
    key = Key(cluster, "followed", "alice").add("first")
    page.goto(key.page)
    expect(page.locator("#feed")).to_contain_text("starling bucket set followed --feed on")
    with page.expect_response(re.compile("/v1/feed")):
        httpx.put(f"{cluster.urls[0]}/buckets/followed/props", json={"props": {"feed": True}}).raise_for_status()
    # Make each regular refresh fail before it lists the keys, so that only the feed can update the list.
    page.route("**/v1/buckets", lambda route: route.abort())
    expect(page.get_by_role("alert")).to_contain_text("stale")
    key.add("second")
    sibling(page, "second").get_by_role("radio").check()
    page.get_by_text("Edit the value first").click()
    page.get_by_label("Merged value").fill("half a thought")
    key.add("third")
    Key(cluster, "followed", "bob").add("new")

    expect(page.get_by_role("table", name="Keys").get_by_role("link")).to_have_text(["alice", "bob"])
    expect(page.get_by_label("Merged value")).to_have_value("half a thought")
    expect(page.get_by_label("Merged value")).to_be_focused()
    page.get_by_role("link", name="Cluster").click()
    all_closed = "window.streams.every((stream) => stream.readyState === EventSource.CLOSED)"
    eventually("the streams are closed", lambda: page.evaluate(all_closed))


def test_a_large_encoded_value_under_a_binary_key_is_kept_byte_for_byte(page: Page, cluster: Cluster) -> None:
    value = random.Random(1).randbytes(900_000)
    key = Key(cluster, "binary", b"\xff/../%41+").add("plain")
    key.add(gzip.compress(value), headers={"content-encoding": "gzip"})
    page.goto(f"{cluster.urls[0]}/#/data?bucket=binary")
    page.get_by_role("link", name="\\xff/../%41+").click()
    sibling(page, "gzip").get_by_role("radio").check()
    resolve(page)

    expect(page.locator(".sibling")).to_have_count(1)
    assert key.read().content == value


def test_keeping_a_concurrent_delete_deletes_the_key(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "carts", "dave").add("old")
    context = key.read().headers["x-riak-vclock"]
    key.add("first", "second")
    httpx.delete(f"{key.url}&w=all", headers={"x-riak-vclock": context}).raise_for_status()
    page.goto(key.page)
    page.get_by_role("radio", name="a delete").check()
    resolve(page)

    expect(page.get_by_text("This key was deleted")).to_be_visible()
    assert key.read().status_code == 404


def test_an_edit_of_json_keeps_its_numbers_its_metadata_and_its_expiry(page: Page, cluster: Cluster) -> None:
    value = r'{"id":18446744073709551615,"2":[1.10,{}],"note":"old, \"{\u00e9"}'
    formatted = '{\n  "id": 18446744073709551615,\n  "2": [\n    1.10,\n    {}\n  ],\n  "note": "old, \\"{\\u00e9"\n}'
    headers = {"content-type": "application/json", "x-riak-meta-shop": "Zürich", "x-riak-index-age_int": "7"}
    key = Key(cluster, "edits", "json").add(value, headers=headers, ttl="3600")
    kept = [*headers, "link", "x-starling-expires-at"]
    before = key.read()
    page.goto(key.page)
    assert page.locator(".sibling pre").text_content() == formatted
    press(page, "Edit")
    expect(field(page, "Value")).to_have_value(formatted)
    field(page, "Value").fill(formatted[:-1])
    expect(page.get_by_role("button", name="Save")).to_be_disabled()
    field(page, "Value").fill(formatted.replace("old", "new"))
    press(page, "Save", "Saved")

    after = key.read()
    assert after.text == value.replace("old", "new")
    assert [after.headers[name] for name in kept] == [before.headers[name] for name in kept]


def test_the_editor_takes_only_values_that_it_cannot_damage(page: Page, cluster: Cluster) -> None:
    for reason, value, headers in [
        ("is binary", b"\xff\x00", {}),
        ("is larger", "x" * 65_537, {}),
        ("has mixed line ends", "a\r\nb\n", {}),
        ("has a Content-Encoding", gzip.compress(b"text"), {"content-encoding": "gzip"}),
        ("has another charset", "text", {"content-type": "text/plain; charset=iso-8859-1"}),
    ]:
        page.goto(Key(cluster, "edits", reason).add(value, headers=headers).page)
        expect(page.get_by_text(f"This value {reason}")).to_be_visible()
        expect(page.get_by_role("button", name="Edit")).to_have_count(0)
    key = Key(cluster, "edits", "windows").add("\ufeffa\r\nb\r\n")
    page.goto(key.page)
    press(page, "Edit")
    page.keyboard.type("c\n")
    press(page, "Save", "Saved")
    assert key.read().content == "\ufeffa\r\nb\r\nc\r\n".encode()


def test_an_edit_survives_a_concurrent_write_and_replaces_it_only_once_shown(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "edits", "raced").add("first")
    page.goto(key.page)
    press(page, "Edit")
    field(page, "Value").fill("mine")
    key.add("theirs", headers={"x-riak-vclock": key.read().headers["x-riak-vclock"], "x-riak-meta-by": "them"})
    press(page, "Save", "nothing was written")
    expect(page.locator(".sibling pre")).to_have_text(["theirs"])
    assert key.read().text == "theirs"

    press(page, "Save", "Saved")
    assert (key.read().text, key.read().headers["x-riak-meta-by"]) == ("mine", "them")


def test_a_user_adds_and_deletes_a_key_without_replacing_unseen_values(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "new/bucket", "..")
    page.goto(f"{cluster.urls[0]}/#/data?bucket=edits")
    open_new_key(page, "plain value", "new/bucket", "..")
    press(page, "Add a value")
    field(page, "Value").fill('{"a": 1}')
    field(page, "TTL").fill("soon")
    press(page, "Save", "refused")
    field(page, "TTL").fill("1h")
    press(page, "Save", "Saved")
    expect(page.get_by_role("table", name="Keys").get_by_role("link")).to_have_text("..")
    read = key.read()
    assert (read.text, read.headers["content-type"]) == ('{"a": 1}', "application/json")
    assert "x-starling-expires-at" in read.headers

    press(page, "Delete…")
    key.add("unseen")
    press(page, "Delete the key", "nothing was written")
    press(page, "Delete…")
    press(page, "Delete the key", "Deleted")
    assert key.read().status_code == 404

    press(page, "Add a value")
    key.add("sooner")
    press(page, "Save", "nothing was written")
    assert key.read().text == "sooner"


def test_the_lines_and_words_in_which_siblings_differ_are_marked(page: Page, cluster: Cluster) -> None:
    page.goto(Key(cluster, "marks", "json").add('{"figs":1,"tea":2}', '{"figs":3,"tea":2,"rye":4}').page)
    expect(sibling(page, '"figs": 1').locator("mark")).to_have_text(['"figs": 1,'])
    expect(sibling(page, "rye").locator("mark")).to_have_text(['"figs": 3,', '"rye": 4'])
    key = Key(cluster, "marks", "words").add("figs,milk,rye").add("figs,tea,rye", headers={"x-riak-meta-shop": "north"})
    page.goto(key.page)
    expect(sibling(page, "milk").locator("mark")).to_have_text(["milk"])
    expect(sibling(page, "tea").locator("mark")).to_have_text(["tea", "north"])


def test_a_counter_is_listed_beside_its_plain_namesake_and_keeps_all_digits(page: Page, cluster: Cluster) -> None:
    plain = Key(cluster, "hits", "plain").add("text")
    key = Key(cluster, "hits", "home", "counters").update(2**62 + 1)
    page.goto(plain.page)
    page.get_by_label("Bucket", exact=True).select_option(label="hits (counters)")
    page.get_by_role("link", name="home").click()
    expect(page.locator(".counter")).to_have_text(str(2**62 + 1))
    field(page, "Amount").fill("1.5")
    press(page, "Increment")
    field(page, "Amount").fill(str(-(2**62) + 3))
    press(page, "Increment", "Updated")
    expect(page.locator(".counter")).to_have_text("4")

    page.get_by_role("link", name="Cluster").click()
    busy = page.get_by_role("table", name="Busiest keys").get_by_role("link", name="hits (counters)/")
    eventually("the counter is among the busiest keys", lambda: key.read() and busy.count())
    busy.click()
    press(page, "Delete…")
    key.update(7)
    press(page, "Delete the key", "Deleted")
    assert key.read().json() == 7


def test_a_strict_key_is_created_edited_and_deleted_but_no_unseen_value_is_lost(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "stock", "figs", "strict")
    page.goto(Key(cluster, "stock", "plain").page)
    open_new_key(page, "strict value", "stock", "figs")
    press(page, "Add a value")
    field(page, "Value").fill("3")
    press(page, "Save", "Saved")
    expect(page.locator("#bucket-rules")).to_contain_text("linearizable")
    expect(page.get_by_role("link", name="figs", exact=True)).to_be_visible()
    press(page, "Edit")
    field(page, "Value").fill("5")
    key.add("4")
    press(page, "Save", "nothing was written")
    assert key.read().text == "4"
    press(page, "Save", "Saved")
    download = page.get_by_role("link", name="Download").get_attribute("href")
    assert httpx.get(f"{cluster.urls[0]}/{download}").text == "5"
    press(page, "Delete…")
    press(page, "Delete the key", "Deleted")
    assert key.read().status_code == 404


def test_a_table_shows_its_definition_and_its_items(page: Page, cluster: Cluster) -> None:
    def call(operation: str, **request: object) -> None:
        headers = {"x-amz-target": f"DynamoDB_20120810.{operation}", "content-type": "application/x-amz-json-1.0"}
        httpx.post(cluster.urls[0], headers=headers, json={"TableName": "orders", **request}).raise_for_status()

    key, by_shop = ([{"AttributeName": name, "KeyType": "HASH"}] for name in ["id", "shop"])
    call(
        "CreateTable",
        KeySchema=key,
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ["id", "shop"]],
        GlobalSecondaryIndexes=[{"IndexName": "shops", "KeySchema": by_shop, "Projection": {"ProjectionType": "ALL"}}],
        BillingMode="PAY_PER_REQUEST",
    )
    call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})
    call("PutItem", Item={"id": {"S": "alice"}, "shop": {"S": "north"}})

    page.goto(f"{cluster.urls[0]}/#/data")
    page.get_by_label("Bucket", exact=True).select_option(label="orders (tables)")
    for text in ["id (S)", "expires", "shops", "shop (S)"]:
        expect(page.locator("#table-definition")).to_contain_text(text)
    page.locator("#keys").get_by_role("link", name="alice").click()
    expect(sibling(page, '"shop": "north"')).to_be_visible()


def test_a_range_of_an_ordered_bucket_is_browsed_page_by_page(page: Page, cluster: Cluster) -> None:
    # These characters put `-` and `_` into the cursor.
    group = '<img src=x onerror="window.ran=1">&+???>>>'
    keys = [f"{group}/{number:02}" for number in range(60)]
    writes = [{"key": key, "value": f"reading {key[-2:]}"} for key in [*keys, "other/05"]]
    httpx.post(f"{cluster.urls[0]}/v1/put-many?type=ordered&bucket=log", json={"writes": writes}).raise_for_status()
    page.goto(f"{cluster.urls[0]}/#/data?bucket=log")
    expect(page.locator("#keys")).to_contain_text("This bucket has no keys")
    expect(field(page, "Group")).to_be_hidden()
    page.get_by_label("Bucket", exact=True).select_option(label="log (ordered)")
    for name, text in [("Group", group), ("From", "03"), ("To", "55")]:
        field(page, name).fill(text)
    page.get_by_role("checkbox", name="Reverse").check()
    press(page, "Show range")
    shown = page.get_by_role("table", name="Keys").get_by_role("link")
    expect(shown).to_have_text(keys[54:4:-1])
    page.get_by_role("link", name="Next page").click()
    expect(shown).to_have_text([keys[4], keys[3]])
    shown.last.click()
    expect(page.locator("#object")).to_contain_text("reading 03")
    assert page.evaluate("window.ran") is None
    page.reload()
    expect(field(page, "Group")).to_have_value(group)
    field(page, "From").fill("56")
    press(page, "Show range")
    expect(page.locator("#keys")).to_contain_text("swap them")


def test_an_index_shows_its_state_and_is_queried_page_by_page(page: Page, cluster: Cluster) -> None:
    # JavaScript would round these ids.
    node, first = cluster.urls[0], 10**20
    writes = [{"key": f"k{n}", "value": json.dumps({"city": MARKUP, "id": first + n})} for n in range(54)]
    httpx.post(f"{node}/v1/put-many?bucket=people", json={"writes": writes}).raise_for_status()
    index = f"{node}/v1/indexes?bucket=people&name=by-city"
    eventually("it is built", lambda: httpx.put(index, json={"fields": ["city", "id"]}).json()["indexes"][0]["built"])
    page.goto(f"{node}/#/data?bucket=people")
    expect(page.get_by_role("table", name="Indexes").locator("td")).to_have_text(["by-city", "city, id", "Ready"])
    for name, text in [("city", MARKUP), ("id at least", str(first + 1)), ("id at most", str(first + 52))]:
        field(page, name).fill(text)
    press(page, "Run query")
    shown = page.locator("#matches").get_by_role("link")
    expect(shown).to_have_text([f"k{n}" for n in range(1, 51)])
    press(page, "Next matches")
    expect(shown).to_have_text(["k51", "k52"])
    shown.last.click()
    expect(page.locator("#object")).to_contain_text(str(first + 52))
    expect(page.locator("#matches")).to_contain_text(f"{json.dumps(MARKUP)}, {first + 51}")
    assert page.evaluate("window.ran") is None
    field(page, "id at most").fill("0")
    press(page, "Run query")
    expect(page.locator("#matches")).to_contain_text("swap them")
    page.goto(f"{node}/#/data?bucket=unindexed")
    expect(page.locator("#indexes")).to_be_hidden()


def test_a_lock_shows_its_holder_and_can_be_deleted_once_it_is_free(page: Page, cluster: Cluster) -> None:
    def call(verb: str, **arguments: str) -> httpx.Response:
        query = {"bucket": "jobs", "key": "report", **arguments}
        return httpx.post(f"{cluster.urls[0]}/v1/lock/{verb}", params=query).raise_for_status()

    token = str(call("acquire", holder=MARKUP, duration="1h").json()["token"])
    page.goto(f"{cluster.urls[0]}/#/data")
    page.get_by_label("Bucket", exact=True).select_option(label="jobs (locks)")
    expect(page.get_by_role("table", name="Keys")).to_contain_text(token)
    page.get_by_role("link", name="report").click()
    expect(page.locator("#object")).to_contain_text(MARKUP)
    expect(page.locator("#object")).to_contain_text(token)
    expect(page.locator("#actions").get_by_role("button")).to_have_count(0)
    call("release", token=token)
    expect(page.locator("#object")).to_contain_text("free")
    press(page, "Delete…")
    press(page, "Delete the key", "Deleted")


def test_an_increment_without_an_answer_is_not_repeated(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "hits", "lost", "counters")
    page.goto(key.page)
    field(page, "Amount").fill("1")
    page.route(re.compile("/v1/datatype"), lambda route: (route.fetch(), route.abort()))
    press(page, "Increment", "may count twice")
    assert key.read().json() == 1


def test_a_save_without_an_answer_is_repeated_under_an_id_with_the_date_of_the_node(
    page: Page, cluster: Cluster
) -> None:
    key = Key(cluster, "notes", "lost").add("old")
    page.clock.install(time=time.time() + 86_400)
    page.goto(key.page)
    press(page, "Edit")
    field(page, "Value").fill("new")
    sent: list[dict[str, str]] = []
    page.on("request", lambda request: sent.append(request.headers) if request.method == "PUT" else None)
    page.route(re.compile("/v1/object.*ttl="), lambda route: (route.fetch(), route.abort()), times=1)
    press(page, "Save", "not confirmed")
    press(page, "Save", "Saved")
    assert [headers["x-starling-first-attempt"] for headers in sent] == ["true", "false"]
    (request_id,) = {headers["idempotency-key"] for headers in sent}
    assert request_id.startswith("57a1d0c5") and abs(int(request_id[8:20], 16) / 1000 - time.time()) < 3600
    assert key.read().text == "new"


@pytest.mark.parametrize(
    ("kind", "outcome"), [("concurrent_write", "Your write is stored"), ("request_forgotten", "may have been applied")]
)
def test_a_write_that_must_not_be_repeated_shows_what_the_key_holds_now(
    page: Page, cluster: Cluster, kind: str, outcome: str
) -> None:
    key = Key(cluster, "notes", kind).add("old")
    page.goto(key.page)
    press(page, "Edit")
    field(page, "Value").fill("mine")
    key.add("rival")
    error = {"x-starling-error": kind}
    page.route(re.compile("/v1/object.*ttl="), lambda route: route.fulfill(status=409, headers=error))
    press(page, "Save", outcome)
    expect(sibling(page, "rival")).to_be_visible()


def test_the_sloppy_choice_reads_and_writes_a_key_with_too_few_primaries(page: Page) -> None:
    with Cluster(5) as five:
        key = Key(five, "carts", "alice").add("figs")
        preflist = httpx.get(f"{five.urls[0]}/buckets/carts/keys/alice/preflist").json()["preflist"]
        up, *down = [int(entry["node"].removeprefix("n")) for entry in preflist]
        page.goto(key.page.replace(five.urls[0], five.urls[up - 1]))
        press(page, "Edit")
        field(page, "Value").fill("milk")
        for node in down:
            five.kill(node)
        press(page, "Save", "“Sloppy quorum”")
        page.get_by_role("checkbox", name="Sloppy quorum").check()
        press(page, "Save", "Saved")
        expect(sibling(page, "milk")).to_be_visible()
        page.goto(f"{five.urls[up - 1]}/#/data?bucket=carts&type=strict")
        expect(page.get_by_role("checkbox", name="Sloppy quorum")).to_be_hidden()


def test_a_set_follows_its_feed_while_the_user_types(page: Page, cluster: Cluster) -> None:
    long = "z" * 70_000
    key = Key(cluster, "tags", "post", "sets").update({"add_all": ["old", long]})
    page.goto(key.page)
    expect(page.locator("#feed")).to_contain_text("starling bucket set tags --type sets --feed on")
    with page.expect_response(re.compile("/v1/feed")):
        httpx.put(f"{cluster.urls[0]}/types/sets/buckets/tags/props", json={"props": {"feed": True}}).raise_for_status()
    # Make each regular refresh fail at its first request, so that only the feed can update the set.
    page.route(re.compile("/v1/(whoami|buckets)"), lambda route: route.abort())
    expect(page.get_by_role("alert")).to_contain_text("stale")
    field(page, "Element").fill("typed")
    key.update({"add": MARKUP})
    expect(page.locator(".elements .key")).to_have_text([MARKUP, "old", long])
    expect(field(page, "Element")).to_be_focused()
    press(page, "Add", "Updated")
    press(page, "Remove old", "Updated")
    assert key.read().json() == [MARKUP, "typed", long]


def test_a_user_builds_a_map_and_removes_only_what_was_shown(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "baskets", "..", "maps")
    page.goto(f"{cluster.urls[0]}/#/data?bucket=baskets")
    open_new_key(page, "map", "baskets", "..")
    for name, kind, operand, action in [
        ("dried_figs", "counter", "2", "Increment"),
        ("coupon", "register", "XMAS", "Assign"),
        ("gift", "flag", None, "Enable"),
        ("tags", "set", "fresh", "Add"),
    ]:
        field(page, "Field name").fill(name)
        page.get_by_label("Field type").select_option(kind)
        if operand:
            page.locator("#operand").fill(operand)
        press(page, action, "Updated")
    expected = {"dried_figs_counter": 2, "coupon_register": "XMAS", "gift_flag": True, "tags_set": ["fresh"]}
    assert key.read().json() == expected
    expect(page.get_by_role("table", name="Replicas").get_by_text("the value")).to_have_count(3)

    press(page, "Edit register coupon")
    page.keyboard.type("25")
    for button in ["Assign", "Remove flag gift", "Remove fresh"]:
        press(page, button, "Updated")
    press(page, "Pause")
    key.update({"update": {"dried_figs_counter": 5}})
    press(page, "Remove counter dried_figs", "Updated")
    assert key.read().json() == {"dried_figs_counter": 5, "coupon_register": "XMAS25"}


def test_markup_from_users_stays_text(page: Page, cluster: Cluster) -> None:
    headers = {"content-type": "text/html", "x-riak-meta-note": MARKUP}
    key = Key(cluster, MARKUP, MARKUP).add(MARKUP, f"{MARKUP}!", headers=headers)
    page.goto(key.page)
    expect(page.locator(".sibling pre")).to_have_text([re.compile(re.escape(MARKUP))] * 2)
    expect(page.locator(".sibling dd").get_by_text(MARKUP)).to_have_count(2)
    expect(page.get_by_role("heading", name=f"{MARKUP}/")).to_contain_text(f"{MARKUP}/{MARKUP}")
    expect(page.get_by_role("table", name="Keys").get_by_role("link")).to_have_text(MARKUP)
    expect(page.get_by_label("Bucket", exact=True)).to_have_value(MARKUP)
    page.get_by_role("link", name="Cluster").click()
    busy = page.get_by_role("table", name="Busiest keys").get_by_role("link", name=MARKUP)
    eventually("the key is among the busiest", lambda: key.read() and busy.count())

    assert page.locator("main img, main script").count() == 0
    assert page.evaluate("window.ran") is None


def test_a_stored_page_runs_no_script(page: Page, cluster: Cluster) -> None:
    value = "<p>inert</p><script>document.querySelector('p').textContent = 'ran'</script>"
    page.goto(Key(cluster, "pages", "script").add(value, headers={"content-type": "text/html"}).url)
    assert page.locator("p").text_content() == "inert"


@pytest.fixture
def foreign_page() -> Iterator[str]:
    class EmptyPage(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("content-type", "text/html")
            self.end_headers()
            self.wfile.write(b"<form method=post enctype=text/plain><input name=a><button>Send</button></form>")

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/foreign"
        server.shutdown()
        thread.join()


def test_a_page_of_another_origin_cannot_write(page: Page, cluster: Cluster, foreign_page: str) -> None:
    key = Key(cluster, "carts", "erin").add("untouched")
    page.goto(foreign_page)
    send = "([url, options]) => fetch(url, options).then(() => 'sent', () => 'blocked')"
    page.evaluate(send, [key.url, {"method": "POST", "mode": "no-cors", "body": "forged"}])
    assert page.evaluate(send, [key.url, {"method": "PUT", "body": "forged"}]) == "blocked"
    assert page.evaluate(send, [key.url, {"method": "DELETE"}]) == "blocked"
    page.locator("form").evaluate("(form, url) => { form.action = url }", key.url)
    with page.expect_response(key.url) as submitted:
        page.get_by_role("button").click()

    assert submitted.value.status == 403
    assert key.read().text == "untouched"


def test_the_page_needs_no_other_origin_and_logs_no_errors(page: Page, cluster: Cluster) -> None:
    urls, errors = [], []
    page.on("request", lambda request: urls.append(request.url))
    page.on("console", lambda message: message.type in ("error", "warning") and errors.append(message.text))
    list(visit_every_view(page, cluster, Key(cluster, "carts", "frank").add("first", "second")))

    assert [url for url in urls if not url.startswith(f"{cluster.urls[0]}/")] == []
    assert errors == []


def test_nothing_overflows_a_phone(page: Page, cluster: Cluster) -> None:
    key = Key(cluster, "b" * 128, "k" * 500).add("v" * 5000, "w" * 5000, headers={f"x-riak-meta-{'m' * 60}": "m" * 200})
    page.set_viewport_size({"width": 360, "height": 740})
    for _ in visit_every_view(page, cluster, key):
        assert page.evaluate("document.documentElement.scrollWidth") <= 360


def test_the_header_is_one_row_on_a_phone(page: Page, cluster: Cluster) -> None:
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(cluster.urls[0])
    expect(page.locator("#connection")).to_contain_text("Live")
    press(page, "Pause")
    assert page.get_by_role("banner").bounding_box()["height"] < 60
    for part in (".masthead", "#identity"):
        assert page.locator(part).evaluate("part => part.scrollWidth <= part.clientWidth")


def test_every_control_has_an_accessible_name(page: Page, cluster: Cluster) -> None:
    devtools = page.context.new_cdp_session(page)
    for _ in visit_every_view(page, cluster, Key(cluster, "carts", "grace").add("first", "second")):
        nodes = [node for node in devtools.send("Accessibility.getFullAXTree")["nodes"] if not node["ignored"]]
        controls = [node for node in nodes if node["role"]["value"] in CONTROLS]
        assert len(controls) > 5
        assert [control for control in controls if not control["name"]["value"].strip()] == []


def test_the_page_notices_a_killed_node_and_keeps_focus_and_selection(page: Page, cluster: Cluster) -> None:
    page.goto(cluster.urls[0])
    headline, nodes = page.get_by_role("heading", level=1), page.get_by_role("table", name="Nodes")
    expect(headline).to_have_text("All 3 nodes are serving")
    page.locator("#verdict .muted").select_text()
    selection = page.evaluate("String(getSelection())")
    nodes.get_by_role("link", name="n3").focus()
    cluster.kill(3)
    try:
        expect(headline).to_contain_text("n3 is down")
        expect(nodes.get_by_role("row").nth(1)).to_contain_text(re.compile("n3.*down"))
        expect(page.get_by_role("img", name="Down: n3")).to_be_visible()
        expect(nodes.get_by_role("link", name="n3")).to_be_focused()
        assert page.evaluate("String(getSelection())") == selection != ""
    finally:
        cluster.start(3)
    expect(headline).to_have_text("All 3 nodes are serving")


def test_the_dashboard_shows_the_findings_of_the_doctor(page: Page, cluster: Cluster) -> None:
    page.goto(cluster.urls[0])
    doctor = page.get_by_role("region", name="Doctor")
    expect(doctor).to_contain_text("passed")
    cluster.kill(3)
    try:
        finding = doctor.get_by_role("listitem").filter(has_text="n3 does not answer")
        expect(finding).to_contain_text("failed")
        page.get_by_role("table", name="Nodes").get_by_role("link", name="n3").click()
        expect(page.locator("#node-details")).to_contain_text("nothing listens on its port")
        assert "os error" not in page.content()
        expect(finding.locator("code")).to_contain_text(["starling cluster remove n3"])
        expect(finding.locator("code").first).to_have_css("white-space", "pre-wrap")
    finally:
        cluster.start(3)
    expect(finding).to_have_count(0)


def test_the_dashboard_shows_the_round_trips_between_zones_and_what_their_loss_would_cost(page: Page) -> None:
    with Cluster(3, "--chaos", "--chaos-round-trip", "80ms") as stretched:
        eventually("distances are known", lambda: "round trips" in stretched.run("doctor", check=False).stdout)
        page.goto(stretched.urls[0])
        findings = page.get_by_role("listitem")
        expect(findings.filter(has_text="round trips")).to_contain_text(re.compile(r"z1 to z2 \d+ ms, z1 to z3"))
        expect(findings.filter(has_text=re.compile("any one zone can be lost", re.IGNORECASE))).to_have_count(1)
        stretched.kill(3)
        expect(findings.filter(has_text="loss of zone z1 would stop 100.0% of strict keys")).to_have_count(1)


def test_the_page_says_that_its_data_is_stale_while_its_node_is_gone(page: Page, cluster: Cluster) -> None:
    page.goto(cluster.urls[1])
    expect(page.locator("#connection")).to_contain_text("Live")
    cluster.kill(2)
    try:
        expect(page.get_by_role("alert")).to_contain_text("stale")
    finally:
        cluster.start(2)
    expect(page.locator("#connection")).to_contain_text("Live")
    expect(page.locator("#stale")).to_be_empty()


def test_regions_are_shown_only_if_there_are_links(page: Page, cluster: Cluster) -> None:
    """Takes the report from the manual, which another test compares with the program."""
    with page.expect_response("**/v1/regions") as answer, page.expect_response("**/v1/top"):
        page.goto(cluster.urls[0])
    assert answer.value.ok
    card = page.locator("#regions")
    expect(card).to_be_hidden()

    section = (ROOT / "docs" / "reference" / "json.md").read_text().split("\n## region status\n")[1]
    example = section.split("```json")[1].split("```")[0]
    page.route("**/v1/regions", lambda route: route.fulfill(body=example, content_type="application/json"))
    page.reload()
    for text in ["degraded", "1,234 writes unshipped", "75 s behind", "n2 cannot ship", "37%", "n3 did not answer"]:
        expect(card).to_contain_text(text)
