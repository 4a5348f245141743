"""Sends gets and puts at a fixed rate, for the scenario `clients` of starling-baseline, which reads the output.

Usage: fixed_rate.py threads|asyncio RATE SECONDS VALUE_BYTES ADDRESS...
"""

import asyncio
import os
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from starling import AsyncClient, Client, StarlingError

BUCKET = "compare"
# Each key has one worker, with one request in flight.
KEYS = [f"user{number}" for number in range(64)]
# A request fails if it has not started this long after the end of the run.
DRAIN_SECONDS = 10


class Schedule:
    """The requests of a run, which begins now. A free worker takes the next request."""

    def __init__(self, rate: int, seconds: int) -> None:
        self.requests = iter([("put" if number % 2 else "get", number / rate) for number in range(rate * seconds)])
        self.lines: list[str] = []
        self.seconds = seconds
        self.start = time.monotonic()
        print("started", flush=True)

    def time_until(self, due: float) -> float:
        return max(0.0, self.start + due - time.monotonic())

    def take(self) -> Iterator[tuple[str, float]]:
        for operation, due in self.requests:
            if self.time_until(self.seconds + DRAIN_SECONDS) > 0:
                yield operation, due
            else:
                self.record(operation, due, "failed")

    @contextmanager
    def measure(self, operation: str, due: float) -> Iterator[None]:
        try:
            yield
        except StarlingError:
            self.record(operation, due, "failed")
        else:
            self.record(operation, due, "ok")

    def record(self, operation: str, due: float, outcome: str) -> None:
        self.lines.append(f"{operation} {due} {(time.monotonic() - self.start - due) * 1000} {outcome}")


def in_threads(nodes: list[str], rate: int, seconds: int, value: bytes) -> list[str]:
    def work(key: str) -> None:
        for operation, due in schedule.take():
            time.sleep(schedule.time_until(due))
            with schedule.measure(operation, due):
                if operation == "get":
                    bucket.get(key)
                else:
                    context = contexts.pop(key, None) or bucket.get(key).context
                    contexts[key] = bucket.put(key, value, context=context).context

    with Client(nodes) as client, ThreadPoolExecutor(len(KEYS)) as workers:
        bucket = client.bucket(BUCKET)
        contexts = {key: bucket.put(key, value).context for key in KEYS}
        schedule = Schedule(rate, seconds)
        list(workers.map(work, KEYS))
    return schedule.lines


async def in_tasks(nodes: list[str], rate: int, seconds: int, value: bytes) -> list[str]:
    async def work(key: str) -> None:
        for operation, due in schedule.take():
            await asyncio.sleep(schedule.time_until(due))
            with schedule.measure(operation, due):
                if operation == "get":
                    await bucket.get(key)
                else:
                    context = contexts.pop(key, None) or (await bucket.get(key)).context
                    contexts[key] = (await bucket.put(key, value, context=context)).context

    async with AsyncClient(nodes) as client:
        bucket = client.bucket(BUCKET)
        contexts = {key: (await bucket.put(key, value)).context for key in KEYS}
        schedule = Schedule(rate, seconds)
        await asyncio.gather(*map(work, KEYS))
    return schedule.lines


def main(mode: str, rate: str, seconds: str, value_bytes: str, *nodes: str) -> None:
    load = (list(nodes), int(rate), int(seconds), os.urandom(int(value_bytes)))
    print("\n".join(asyncio.run(in_tasks(*load)) if mode == "asyncio" else in_threads(*load)))


if __name__ == "__main__":
    if len(sys.argv) < 6:
        sys.exit(__doc__)
    main(*sys.argv[1:])
