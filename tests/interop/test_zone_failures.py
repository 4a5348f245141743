"""The clients for Python and JavaScript, with their default settings, while zones of a five-node cluster fail."""

import itertools
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import httpx
import pytest

from cluster import ROOT, WAIT_LIMIT, Cluster, eventually
from starling import Client, QuorumNotMet, StarlingError, TooFewPrimaries

# A failure lasts long enough for gossip to report it, and for the clients to try the failed nodes again.
FAILURE_SECONDS = 12
ROUNDS = 6


@pytest.fixture(scope="module")
def cluster():
    with Cluster(5, "--chaos") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def zones(cluster):
    """The numbers of the nodes in each zone, beginning with the largest zone."""
    members = {}
    for number, node in enumerate(cluster.json("local", "status")["nodes"], 1):
        members.setdefault(node["zone"], []).append(number)
    zones = sorted(members.values(), key=len, reverse=True)
    assert list(map(len, zones)) == [2, 2, 1]
    return zones


@contextmanager
def failure(cluster, kind, nodes):
    names = list(map(str, nodes))
    begin, end = {
        "killed": (["kill", *names], ["start", *names]),
        "frozen": (["pause", *names], ["resume", *names]),
        "cut off": (["partition", ",".join(names)], ["heal"]),
    }[kind]
    cluster.run("local", *begin)
    try:
        yield
    finally:
        cluster.run("local", *end)
        for url in cluster.urls:
            eventually(f"{url} reaches all primaries", lambda url=url: reaches_all_primaries(url))


def reaches_all_primaries(url):
    with httpx.Client(timeout=WAIT_LIMIT) as http:
        return all(http.get(f"{url}/v1/object?bucket=b&key={key}&r=all").status_code == 404 for key in range(20))


def run_python(urls, name, rounds, stop):
    """Does what `clients/javascript/test/workload.js` does."""

    def run_round(bucket, number):
        bucket.put(f"key-{number}", str(number))
        assert bucket.get(f"key-{number}").siblings[0].text == str(number)
        keys = bucket.keys()
        assert (len(list(keys)), keys.may_be_incomplete) == (number + 1, False)

    with Client(urls) as shared:
        for number in itertools.count():
            # A new client does not know yet which nodes to avoid.
            with Client(urls) as new:
                run_round((shared if number % 2 else new).bucket(name), number)
            rounds.append(number)
            if stop.wait(0.1):
                return


def run_javascript(urls, name, rounds, stop):
    command = ["node", ROOT / "clients" / "javascript" / "test" / "workload.js", name, *urls]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as process:
        for line in process.stdout:
            rounds.append(line)
            if stop.is_set():
                process.stdin.close()
        errors = process.stderr.read()
    assert process.returncode == 0, errors


class Workload:
    def __init__(self, pool, run, urls, name, stop):
        self._rounds = []
        self.done = pool.submit(run, urls, f"{name}-{run.__name__}", self._rounds, stop)

    def wait_for_more_rounds(self):
        wanted = len(self._rounds) + ROUNDS
        eventually("the client has made progress", lambda: len(self._rounds) >= wanted or self.done.done())


@pytest.mark.parametrize("kind", ["killed", "frozen", "cut off"])
def test_no_put_get_or_listing_fails_while_a_zone_is(cluster, zones, kind):
    failed_first = [cluster.urls[number - 1] for zone in zones for number in zone]
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        name = kind.replace(" ", "-")
        workloads = [Workload(pool, run, failed_first, name, stop) for run in [run_python, run_javascript]]

        def wait_for_more_rounds():
            for workload in workloads:
                workload.wait_for_more_rounds()

        try:
            wait_for_more_rounds()
            with failure(cluster, kind, zones[0]):
                time.sleep(FAILURE_SECONDS)
                wait_for_more_rounds()
            wait_for_more_rounds()
        finally:
            stop.set()
    for workload in workloads:
        workload.done.result()


def test_without_two_zones_only_a_sloppy_request_succeeds(cluster, zones):
    def refusal():
        try:
            carts.put("trial", "figs")
        except StarlingError as error:
            return error if isinstance(error, TooFewPrimaries) else None

    with Client(cluster.urls, timeout=30) as client:
        carts = client.bucket("carts")
        with failure(cluster, "killed", zones[1] + zones[2]):
            assert "sloppy=True" in str(eventually("the nodes know of the failure", refusal))
            with pytest.raises(TooFewPrimaries):
                carts.put("ann", "refused")
            with pytest.raises(QuorumNotMet):
                carts.get("ann")
            with pytest.raises(QuorumNotMet):
                list(carts.keys())
            carts.put("ann", "fig", sloppy=True)
            carts.update("ann", lambda value: value + b"s", sloppy=True)
            assert carts.get("ann", sloppy=True).text == "figs"
            assert client.counters("views").add("home", sloppy=True).value == 1
        eventually("the write is handed off", lambda: carts.get("ann").text == "figs")
