"""Measures the client's gets beside a bare keep-alive loop of `http.client`, in turns, against one node.

    PYTHONPATH=clients/python/src python3 clients/python/benchmark.py 127.0.0.1:7480

Exits with 1 if a way of reading has less than half the rate of the bare loop. Any failed get ends it too.
"""

import asyncio
import http.client
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import closing

from starling import AsyncClient, Client

BUCKET, KEY, VALUE = "python-benchmark", "k", bytes(1024)
ROUNDS = 5
GETS = 3000


def bare(node: str) -> None:
    with closing(http.client.HTTPConnection(node)) as connection:
        for _ in range(GETS):
            connection.request("GET", f"/v1/object?bucket={BUCKET}&key={KEY}")
            assert connection.getresponse().read() == VALUE


def blocking(node: str) -> None:
    with Client(node) as client:
        bucket = client.bucket(BUCKET)
        for _ in range(GETS):
            assert bucket.get(KEY).value == VALUE


def in_tasks(tasks: int) -> Callable[[str], None]:
    async def read(client: AsyncClient) -> None:
        for _ in range(GETS // tasks):
            assert (await client.bucket(BUCKET).get(KEY)).value == VALUE

    async def read_all(node: str) -> None:
        async with AsyncClient(node) as client:
            await asyncio.gather(*(read(client) for _ in range(tasks)))

    return lambda node: asyncio.run(read_all(node))


def rate_of(read: Callable[[str], None], node: str) -> float:
    start = time.perf_counter()
    read(node)
    return GETS / (time.perf_counter() - start)


def main(node: str) -> int:
    with Client(node) as client:
        client.bucket(BUCKET).update(KEY, lambda _: VALUE)
    readers = {"http.client": bare, "Client": blocking}
    readers |= {f"AsyncClient, {tasks} at once": in_tasks(tasks) for tasks in (1, 100, 1000)}
    rounds = [{name: rate_of(read, node) for name, read in readers.items()} for _ in range(ROUNDS)]
    shares = {name: statistics.median(rates[name] / rates["http.client"] for rates in rounds) for name in readers}
    for name, share in shares.items():
        print(f"{name:26} {statistics.median(rates[name] for rates in rounds):6.0f} gets/s  {share:.2f}")
    return int(min(shares.values()) < 0.5)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
