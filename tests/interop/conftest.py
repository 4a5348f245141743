"""Shared fixtures (a cluster, a table and a browser), the order of the files, and a check that every test runs."""

import shutil
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from cluster import WAIT_LIMIT, Cluster
from dynamodb import create_table

expect.set_options(timeout=WAIT_LIMIT * 1000)

# Each of these files takes a minute or more. They start first, so that the other workers are not idle at the end.
SLOW_FILES = {
    "test_failover.py",
    "test_javascript.py",
    "test_openapi.py",
    "test_opentofu.py",
    "test_page.py",
    "test_zone_failures.py",
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Each file gets its own cluster. A file that needs other settings overrides this fixture."""
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def table(cluster):
    return create_table(cluster.urls[0])


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    program = shutil.which("chromium")
    assert program, "these tests need Chromium: `apt-get install chromium`"
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program)


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A browser page. An exception in one of its scripts fails the test."""
    with browser.new_context() as context:
        context.set_default_timeout(WAIT_LIMIT * 1000)
        page, errors = context.new_page(), []
        page.on("pageerror", lambda error: errors.append(error))
        yield page
        assert errors == []


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=lambda item: item.path.name not in SLOW_FILES)
    # xdist silently runs only one of several tests with the same id.
    assert len({item.nodeid for item in items}) == len(items), "several tests have the same id"
