"""The patience applies only to a node that makes no progress. A slow transfer ends only at the deadline."""

import asyncio
import socket
import threading
import time

import httpx
import pytest

from starling import AsyncClient, Client, InvalidRequest, Unavailable

PIECES = 60
VALUE = bytes(range(256)) * 4 * 100 * PIECES
# A transfer takes longer than the patience, and each of its pauses is far shorter.
PATIENCE, PAUSE = 3.0, 0.06


def read_slowly(file, length):
    return b"".join(time.sleep(PAUSE) or file.read(length // PIECES) for _ in range(PIECES if length else 0))


def write_slowly(file, body):
    for start in range(0, len(body), len(VALUE) // PIECES):
        time.sleep(PAUSE)
        file.write(body[start : start + len(VALUE) // PIECES])


def test_a_slow_upload_and_download_are_not_repeated(proxy, name):
    proxy.read, proxy.write = read_slowly, write_slowly
    urls, options = [proxy.url, proxy.url.replace("127.0.0.1", "localhost")], {"timeout": 60, "patience": PATIENCE}

    def blocking(key, http):
        with Client(urls, http=http, **options) as client:
            client.bucket(name).put(key, VALUE)
            return client.bucket(name).get(key).value

    async def with_asyncio(key, http):
        async with AsyncClient(urls, http=http, **options) as client:
            await client.bucket(name).put(key, VALUE)
            return (await client.bucket(name).get(key)).value

    async def all_at_once():
        in_threads = asyncio.to_thread(blocking, "a", None), asyncio.to_thread(blocking, "b", httpx.Client())
        return await asyncio.gather(*in_threads, with_asyncio("c", None), with_asyncio("d", httpx.AsyncClient()))

    assert all(value == VALUE for value in asyncio.run(all_at_once()))
    assert sorted(proxy.methods) == ["GET"] * 4 + ["PUT"] * 4


def test_a_transfer_that_outlasts_the_deadline_does_not_blame_the_node(proxy, name):
    with Client(proxy.url, timeout=60) as client:
        client.bucket(name).put("k", bytes(1000))
        proxy.write = lambda file, body: [time.sleep(PAUSE) or file.write(b"x") for _ in body]
        with pytest.raises(Unavailable, match="during the transfer: raise the timeout"):
            client.bucket(name).get("k", timeout=2)


def test_a_download_that_stalls_is_left_for_another_node(proxy, name):
    ended = threading.Event()

    def stall_once(file, body):
        file.write(body[:10])
        if proxy.methods.count("GET") == 1:
            ended.wait()
        file.write(body[10:])

    with Client([proxy.url, proxy.url.replace("127.0.0.1", "localhost")], timeout=60, patience=0.3) as client:
        client.bucket(name).put("k", "figs" * 10)
        proxy.write = stall_once
        try:
            assert client.bucket(name).get("k").text == "figs" * 10
        finally:
            ended.set()


def test_an_upload_that_stalls_is_left_for_another_node(node, name):
    with socket.create_server(("127.0.0.1", 0)) as paused:
        with Client([node, f"127.0.0.1:{paused.getsockname()[1]}"], timeout=60, patience=0.3) as client:
            for key in "ab":
                client.bucket(name).put(key, VALUE)
        paused.settimeout(0)
        paused.accept()[0].close()


def test_a_refusal_in_the_middle_of_an_upload_is_read(name):
    def refuse():
        with server.accept()[0] as connection:
            connection.recv(1024)
            connection.sendall(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=refuse).start()
        with Client(f"127.0.0.1:{server.getsockname()[1]}") as client, pytest.raises(InvalidRequest, match="413"):
            client.bucket(name).put("k", VALUE)
