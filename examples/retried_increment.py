"""A program with a bug that only faults reveal: it repeats an increment that may have counted already.

    starling chaos run --faults pause --nodes 3 --seed 3 -- python examples/retried_increment.py

With the argument `fixed`, it uses a strict key, whose adds the client can repeat safely.
"""

import os
import sys
import time

from starling import Client, IncrementUnknown

VISITS = 400

client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480").split(","))
page = f"home-{time.time_ns()}"


def count_visit() -> None:
    for _ in range(10):
        try:
            client.counters("visits").add(page)
            return
        except IncrementUnknown:
            print("no answer: adding again")  # The bug: that increment may count too.


def count_visit_once() -> None:
    client.strict("visits").add(page)


is_fixed = sys.argv[1:] == ["fixed"]
for _ in range(VISITS):
    if is_fixed:
        count_visit_once()
    else:
        count_visit()
    time.sleep(0.02)
total = client.strict("visits").add(page, 0) if is_fixed else client.counters("visits").get(page, r="all").value
print(f"{VISITS} visits, and the count is {total}")
sys.exit(total != VISITS)
