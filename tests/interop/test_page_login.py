"""The dashboard on a secure cluster, in Chromium."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect

from cluster import WAIT_LIMIT, Cluster

PASSWORD = "correct horse battery"


@pytest.fixture(scope="module")
def password_file(tmp_path_factory) -> str:
    password = tmp_path_factory.mktemp("secrets") / "password"
    password.touch(mode=0o600)
    password.write_text(PASSWORD)
    return str(password)


@pytest.fixture(scope="module")
def cluster(password_file) -> Iterator[Cluster]:
    with Cluster(1, secure=True) as cluster:
        cluster.run("put", "carts", "bob", "three apples")
        cluster.run("put", "salaries", "bob", "a million")
        for bucket in ("carts", "salaries"):
            cluster.run("sets", "add", bucket, "wishes", "figs")
        cluster.run("role", "set", "cart-reader", "read:carts", "list:carts")
        cluster.run("role", "set", "lister", "list:carts")
        for user, role in [("alice", "cart-reader"), ("lena", "lister"), ("olga", "operator"), ("leaver", "operator")]:
            cluster.run("user", "add", user, "--role", role, "--new-password-file", password_file)
        yield cluster


@contextmanager
def page_of(user: str, cluster: Cluster, browser: Browser) -> Iterator[Page]:
    """The browser answers the node's prompt for a password. An exception in a script fails the test."""
    login = {"username": user, "password": PASSWORD}
    with browser.new_context(http_credentials=login, ignore_https_errors=True) as context:
        context.set_default_timeout(WAIT_LIMIT * 1000)
        page, errors = context.new_page(), []
        page.on("pageerror", lambda error: errors.append(error))
        page.goto(cluster.urls[0])
        expect(page.locator("#identity")).to_have_text(f"Logged in as {user}")
        yield page
        assert errors == []


def test_a_reader_sees_only_her_bucket_and_the_page_asks_for_nothing_else(cluster, browser):
    with page_of("alice", cluster, browser) as page:
        statuses = []
        page.on("response", lambda response: statuses.append(response.status))
        expect(page.get_by_role("table", name="Buckets").get_by_role("link", name="carts")).to_have_count(2)
        page.locator("#bucket").select_option(label="carts")
        page.get_by_role("link", name="bob").click()
        expect(page.locator(".sibling")).to_contain_text("three apples")
        expect(page.locator("#bucket option")).to_have_text(["All buckets", "carts", "carts (sets)"])
        expect(page.get_by_role("button")).to_have_text(["Pause"])
        page.locator("#bucket").select_option(label="carts (sets)")
        page.get_by_role("link", name="wishes").click()
        expect(page.locator(".elements")).to_have_text("figs")
        expect(page.get_by_role("button")).to_have_text(["Pause"])
        expect(page.get_by_text("Add a key")).to_be_hidden()
        page.get_by_role("link", name="Cluster").click()
        expect(page.get_by_role("heading", name="You may not see the cluster")).to_be_visible()
        assert 200 in statuses and 403 not in statuses


def test_a_user_who_may_only_list_sees_keys_without_values(cluster, browser):
    with page_of("lena", cluster, browser) as page:
        page.goto(f"{cluster.urls[0]}/#/data?bucket=carts")
        expect(page.get_by_role("table", name="Keys").locator("th, td")).to_have_text(["Key", "bob"])


def test_statements_and_edits_have_the_permissions_of_the_login(cluster, browser, password_file):
    for user, grants in [("tom", "read list write settings"), ("rita", "read"), ("liam", "list")]:
        cluster.run("role", "set", user, *[f"{grant}:orders" for grant in grants.split()])
        cluster.run("user", "add", user, "--role", user, "--new-password-file", password_file)
    table = {
        "TableName": "orders",
        "KeySchema": [{"AttributeName": "customer", "KeyType": "HASH"}, {"AttributeName": "id", "KeyType": "RANGE"}],
        "AttributeDefinitions": [
            {"AttributeName": "customer", "AttributeType": "S"},
            {"AttributeName": "id", "AttributeType": "N"},
        ],
        "BillingMode": "PAY_PER_REQUEST",
    }
    headers = {"x-amz-target": "DynamoDB_20120810.CreateTable"}
    trust = ssl.create_default_context(cafile=cluster.certs / "nodes-authority.crt")
    httpx.post(cluster.urls[0], headers=headers, json=table, auth=("tom", PASSWORD), verify=trust).raise_for_status()
    url = f"{cluster.urls[0]}/#/data?type=tables&bucket=orders"

    def run(page: Page, statement: str, outcome: str) -> None:
        page.get_by_role("textbox", name="PartiQL statement").fill(statement)
        page.get_by_role("button", name="Run").click()
        expect(page.locator("#statement-outcome")).to_contain_text(outcome)

    with page_of("tom", cluster, browser) as page:
        page.goto(url)
        run(page, "INSERT INTO orders VALUE {'customer': 'ann', 'id': 11}", "Inserted.")
        page.get_by_role("link", name="ann").click()
        page.get_by_role("button", name="Edit").click()
        page.get_by_role("textbox", name="Value").fill('{"customer": "ann", "id": 11, "state": "paid"}')
        page.get_by_role("button", name="Save").click()
        expect(page.locator("#outcome")).to_have_text("Saved.")
    with page_of("rita", cluster, browser) as page:
        page.goto(url)
        run(page, "DELETE FROM orders WHERE customer = 'ann' AND id = 11", "may not write orders")
        run(page, "SELECT * FROM orders WHERE customer = 'ann' AND id = 11", "1 row.")
        page.get_by_role("link", name="ann").click()
        expect(page.locator(".sibling")).to_contain_text('"state": "paid"')
        expect(page.locator("#actions")).to_be_hidden()
        cluster.run("user", "remove", "rita")
        expect(page.get_by_role("button", name="Log in")).to_be_visible()
        run(page, "SELECT * FROM orders", "password")
    with page_of("liam", cluster, browser) as page:
        page.goto(url)
        expect(page.get_by_role("table", name="Items").locator("th, td")).to_have_text(["customer", "id", "ann", "11"])
        expect(page.locator("#statement")).to_be_hidden()


def test_an_operator_sees_the_cluster_but_no_value(cluster, browser):
    with page_of("olga", cluster, browser) as page:
        expect(page.get_by_role("row").filter(has_text="n1")).to_contain_text("serving")
        page.goto(f"{cluster.urls[0]}/#/data?bucket=salaries&key=bob")
        expect(page.get_by_text("You may not read this bucket.")).to_be_visible()


def test_the_page_of_a_removed_user_stops_and_offers_to_log_in(cluster, browser):
    with page_of("leaver", cluster, browser) as page:
        cluster.run("user", "remove", "leaver")
        expect(page.get_by_role("button", name="Log in")).to_be_visible()
        expect(page.locator("#identity")).to_be_empty()
