"""Watches over real connections. `test_retries.py` has the rules for reconnects."""

import asyncio
import json

import pytest

from cluster import WAIT_LIMIT
from starling import AsyncClient, Client, InvalidRequest, ScanBoundary
from starling._client import MAX_REQUESTS

# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}


def read_until(pages, is_last):
    """The events up to the page with the last one, and the cursor of that page."""
    events = []
    for page in pages:
        events += page.events
        if any(map(is_last, page.events)):
            return events, page.cursor


def test_a_watch_scans_follows_changes_and_resumes_from_a_cursor(cluster_of_node, node):
    with Client(node, **PATIENT) as client:
        bucket = client.bucket("watched")
        with pytest.raises(InvalidRequest, match="--feed on"):
            next(bucket.watch())
        bucket.put("a-old", "figs", metadata={"shop": "north"})
        cluster_of_node.run("--node", cluster_of_node.addresses[0], "bucket", "set", "watched", "--feed", "on")

        pages = bucket.watch("a", start="start")
        (reset, old, scanned), _ = read_until(pages, lambda event: event.type == "scanned")
        assert (reset, scanned) == (ScanBoundary("reset"), ScanBoundary("scanned"))
        assert (old.key, old.siblings, old.deleted) == ("a-old", bucket.get("a-old").siblings, False)

        bucket.put("other", "rye")
        bucket.put(b"a\xff", b"\xfe")
        events, cursor = read_until(pages, lambda event: event.key == "a\udcff")
        assert events[-1].value == b"\xfe" and events[-1].clock and "other" not in [event.key for event in events]
        assert bucket.delete("a-old", context=old.context)

    async def resume():
        async with AsyncClient(node, **PATIENT) as client:
            async for page in client.bucket("watched").watch("a", start=cursor):
                if deletes := [event for event in page.events if event.deleted]:
                    return deletes

    (deleted,) = asyncio.run(asyncio.wait_for(resume(), WAIT_LIMIT))
    assert (deleted.key, deleted.value) == ("a-old", None)


def test_waiting_watches_leave_room_for_other_requests_and_end_when_cancelled():
    body = json.dumps({"events": [], "cursor": "1", "caught_up": True, "buckets": ["b"]}).encode()
    waiting, closed = asyncio.Semaphore(0), asyncio.Semaphore(0)

    async def serve(reader, writer):
        """Answers a request that does not wait, and holds any other until the client closes its connection."""
        if b"wait=60000" in await reader.readuntil(b"\r\n\r\n"):
            waiting.release()
            await reader.read()
            closed.release()
        else:
            writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))
        writer.close()

    async def follow(bucket):
        async for _ in bucket.watch(wait=60):
            pass

    async def main():
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        async with server, AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", **PATIENT) as client:
            watches = [asyncio.create_task(follow(client.bucket("b"))) for _ in range(MAX_REQUESTS + 1)]
            for _ in watches:
                await waiting.acquire()
            assert await client.buckets() == ["b"]
            for watch in watches:
                watch.cancel()
                await closed.acquire()

    asyncio.run(asyncio.wait_for(main(), WAIT_LIMIT))
