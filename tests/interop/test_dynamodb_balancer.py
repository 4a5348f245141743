"""boto3 increments one busy item behind the HAProxy of docs/guide/dynamodb.md, while nodes fail or restart."""

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, eventually
from dynamodb import add, create_table, get, open_table
from proxies import PROGRAMS, dynamodb_balancer

KEY = {"p": "counter"}
WRITERS = 5
# Together the writers send 50 calls a second.
PAUSE = WRITERS / 50
# More writes than the item keeps receipts for.
EARLIER_WRITES = 600

pytestmark = pytest.mark.skipif(not PROGRAMS["haproxy"], reason="haproxy is not installed")


def kill(cluster, settle):
    cluster.kill(1)
    settle()


def pause(cluster, settle):
    cluster.run("local", "pause", "1")
    settle()
    cluster.run("local", "resume", "1")
    settle()


def restart_in_turn(cluster, settle):
    for node in (1, 2, 3):
        cluster.run("node", "drain", f"n{node}")
        settle()
        cluster.run("local", "stop", str(node))
        cluster.start(node)
        settle()


@pytest.mark.parametrize("fault", [kill, pause, restart_in_turn])
def test_no_increment_fails_and_the_count_is_exact(fault, tmp_path):
    with Cluster(3) as cluster, dynamodb_balancer(cluster, tmp_path) as url, ThreadPoolExecutor(WRITERS) as pool:
        table = create_table(cluster.urls[1], retries=True)
        for _ in range(EARLIER_WRITES):
            table.update_item(Key=KEY, **add(1))
        counts, stop = [0] * WRITERS, threading.Event()

        def write(number, through_balancer):
            while not stop.wait(PAUSE):
                through_balancer.update_item(Key=KEY, **add(1))
                counts[number] += 1

        def settle():
            goals = [count + 15 for count in counts]
            eventually("each writer makes progress", lambda: any(one.done() for one in writers) or has_reached(goals))

        def has_reached(goals):
            return all(count >= goal for count, goal in zip(counts, goals, strict=True))

        writers = [pool.submit(write, number, open_table(url, table.name, retries=True)) for number in range(WRITERS)]
        try:
            settle()
            fault(cluster, settle)
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        assert get(table, KEY)["n"] == EARLIER_WRITES + sum(counts)


def test_a_drained_node_ends_an_http2_connection_after_its_503():
    with Cluster(1) as cluster:
        cluster.run("node", "drain", "n1")
        call = ["-H", "X-Amz-Target: DynamoDB_20120810.ListTables", "-d", "{}", cluster.urls[0]]
        command = ["curl", "-sv", "--noproxy", "*", "--http2-prior-knowledge", "-w", "%{http_code}", *call]
        done = subprocess.run(command, capture_output=True, text=True, check=True)
        assert done.stdout.endswith("503") and "GOAWAY" in done.stderr, done.stderr
