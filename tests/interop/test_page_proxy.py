"""The dashboard behind nginx, under a path prefix."""

from contextlib import contextmanager

import httpx
import pytest
from playwright.sync_api import expect

from cluster import WAIT_LIMIT, Cluster
from proxies import free_port, nginx

GZIP = "gzip on; gzip_types *; gzip_min_length 1;"


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        for key, value in [("one", "figs" * 250), ("two", "apples"), ("two", "pears"), ("kept", "a"), ("kept", "b")]:
            httpx.put(f"{cluster.urls[0]}/buckets/carts/keys/{key}", content=value).raise_for_status()
        yield cluster.urls[0]


@contextmanager
def dashboard(browser, node, directory, key, for_objects=""):
    port = free_port()
    configuration = f"""server {{
        listen 127.0.0.1:{port}; {GZIP}
        location /db/ {{ proxy_pass {node}/; }}
        location /db/v1/object {{ {for_objects} proxy_pass {node}/v1/object; }}
    }}"""
    with nginx(directory, port, configuration), browser.new_context() as context:
        context.set_default_timeout(WAIT_LIMIT * 1000)
        page, errors = context.new_page(), []
        page.on("pageerror", lambda error: errors.append(error))
        page.goto(f"http://127.0.0.1:{port}/db/#/data?bucket=carts&key={key}")
        yield page
        assert errors == []


def test_the_dashboard_works_under_a_prefix_and_with_compression(browser, node, tmp_path):
    with dashboard(browser, node, tmp_path, "one") as page:
        value = page.locator(".sibling")
        expect(value).to_contain_text("figs" * 250)
        assert "1000 B" in value.inner_text().replace(",", "") and "gzip" not in value.inner_text()
        link = page.get_by_role("link", name="Download").evaluate("link => link.href")
        assert httpx.get(link).text == "figs" * 250

        page.get_by_role("link", name="two").click()
        value.filter(has_text="pears").get_by_role("radio").check()
        page.get_by_role("button", name="Resolve").click()
        expect(page.locator("#outcome")).to_contain_text("Resolved")
        assert httpx.get(f"{node}/buckets/carts/keys/two").text == "pears"

        page.get_by_role("link", name="Cluster").click()
        expect(page.locator("#nodes")).to_contain_text("n1")


@pytest.mark.parametrize(
    "mistake",
    ["return 404;", 'return 200 "Welcome";', 'proxy_set_header Accept "";', "proxy_hide_header X-Riak-Vclock;"],
)
def test_an_altered_answer_is_not_shown_as_no_value(browser, node, tmp_path, mistake):
    with dashboard(browser, node, tmp_path, "kept", mistake) as page:
        expect(page.locator("#object .notice, #object .sibling").or_(page.get_by_text("no value"))).to_be_visible()
        assert "any proxy" in page.locator("#object").inner_text()


def test_a_page_of_the_proxy_does_not_confirm_a_write(browser, node, tmp_path):
    with dashboard(browser, node, tmp_path, "kept", 'if ($request_method = PUT) { return 200 "Log in"; }') as page:
        page.get_by_role("radio").first.check()
        page.get_by_role("button", name="Resolve").click()
        expect(page.locator("#outcome")).to_contain_text("not confirmed")
