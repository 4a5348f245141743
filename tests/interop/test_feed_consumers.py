"""Consumers of the change feed lose no event: `watch --exec`, the guide's consumer, and a standard SSE client."""

import re
import shlex
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import httpx
import pytest
from httpx_sse import ServerSentEvent, connect_sse

from cluster import ROOT, WAIT_LIMIT, Cluster, eventually


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, "--replica-timeout", "30s", "--request-timeout", "60s") as cluster:
        for bucket in ["orders", "carts", "cut", "killed"]:
            cluster.run("bucket", "set", bucket, "--feed", "on")
        yield cluster


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def put(cluster: Cluster, bucket: str, *keys: str) -> None:
    for key in keys:
        cluster.run("put", bucket, key, "figs")
    # Taking a cursor waits until the change log has all acknowledged writes.
    cluster.run("watch", bucket, "--until-caught-up")


def events(cluster: Cluster, query: str, last_id: str = "") -> Iterator[ServerSentEvent]:
    """The events of one connection, until the consumer has caught up."""
    url, headers = f"{cluster.urls[0]}/v1/feed?wait=1000&{query}", {"Last-Event-ID": last_id} if last_id else {}
    with httpx.Client(timeout=WAIT_LIMIT) as client, connect_sse(client, "GET", url, headers=headers) as source:
        for event in source.iter_sse():
            yield event
            if event.event == "cursor" and event.json()["caught_up"]:
                return


def test_exec_saves_the_cursor_only_after_its_command_has_read_everything_and_succeeded(cluster: Cluster) -> None:
    watch = ["watch", "orders", "--cursor-file", "cursor", "--until-caught-up", "--exec"]
    # An empty page runs no command.
    cluster.run(*watch, "false")
    saved = Path("cursor").read_text()
    put(cluster, "orders", "a", "b", "c")
    for command, reason in [("read line", "unread"), ("cat; exit 8", "status: 8"), ("cat; kill -9 $$", "SIGKILL")]:
        failed = cluster.run(*watch, command, check=False)
        assert (failed.returncode, Path("cursor").read_text()) == (1, saved)
        assert reason in failed.stderr
    done = cluster.run(*watch, "cat")
    assert set(done.stdout.splitlines()) == {f"changed\t{key}\tfigs" for key in "abc"}
    assert "pipe" not in done.stderr
    cluster.run(*watch, "false")
    assert cluster.run("watch", "orders", "--until-caught-up", "--exec", "cat", check=False).returncode == 2


def test_the_command_of_a_killed_watch_keeps_other_consumers_away_until_it_ends(cluster: Cluster) -> None:
    watch = ["watch", "killed", "--from", "start", "--cursor-file", "cursor", "--until-caught-up", "--exec"]
    Path("working").touch()
    try:
        cluster.run(*watch, "exec >&- 2>&-; kill -9 $PPID; while [ -e working ]; do sleep 0.05; done", check=False)
        assert "is in use" in cluster.run(*watch, "cat", check=False).stderr
    finally:
        Path("working").unlink()
    eventually("the next consumer starts", lambda: cluster.run(*watch, "cat", check=False).returncode == 0)


def test_the_consumer_of_the_guide_drops_deleted_and_expired_keys(cluster: Cluster) -> None:
    guide = (ROOT / "docs" / "guide" / "feed.md").read_text()
    [program] = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    [command] = re.findall(r"    starling (watch .*mirror\.py.*)", guide)
    Path("mirror.py").write_text(program)
    watch = [*shlex.split(command), "--until-caught-up"]

    def keys(table: str) -> set[str]:
        with closing(sqlite3.connect("carts.db")) as db:
            return {key for (key,) in db.execute(f"SELECT key FROM {table}")}

    put(cluster, "carts", "kept", "deleted")
    cluster.run("put", "carts", "long", "figs", "--ttl", "1h")
    cluster.run("put", "carts", "short", "figs", "--ttl", "2s")
    cluster.run(*watch)
    eventually("the view hides the expired key", lambda: keys("carts") == {"kept", "deleted", "long"})
    cluster.run("delete", "carts", "deleted")
    put(cluster, "carts", "new")
    cluster.run(*watch)
    assert keys("siblings") == {"kept", "long", "new"}


def test_an_sse_client_keeps_its_cursor_if_it_is_cut_off_within_the_first_page(cluster: Cluster) -> None:
    [start] = events(cluster, "bucket=cut")
    put(cluster, "cut", "a", "b", "c")
    first, *_lost = events(cluster, "bucket=cut", start.id)
    assert (first.event, first.id) == ("change", start.id)
    changes = [event.json() for event in events(cluster, "bucket=cut", first.id) if event.event == "change"]
    assert {change["key"]["utf8"] for change in changes} == {"a", "b", "c"}


def test_an_sse_client_keeps_its_cursor_if_a_drained_node_tells_it_to_retry(cluster: Cluster) -> None:
    [start] = events(cluster, "bucket=cut")
    cluster.run("node", "drain", "n1")
    try:
        for position, last_id, kept in [("start", start.id, start.id), (start.id, "", start.id), ("a%0A%0Ab", "", "")]:
            [refusal] = events(cluster, f"bucket=cut&from={position}", last_id)
            assert (refusal.retry, refusal.id) == (1000, kept)
    finally:
        cluster.run("node", "drain", "n1", "--undo")
