"""The examples serve parallel requests while a node is killed."""

import itertools
import json
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import httpx
import pytest
from paho.mqtt import publish

from cluster import PROGRAMS, ROOT, WAIT_LIMIT, Cluster, eventually
from proxies import mosquitto
from starling import Client, Unavailable

WORKERS = 4
# The seconds between the requests of one worker.
PACE = 0.05
# How many requests end before the kill, and how many after it.
REQUESTS = 20


@pytest.fixture
def cluster():
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.urls, timeout=WAIT_LIMIT) as client:
        yield client


def environment(cluster, **variables):
    ours = {"STARLING_URLS": ",".join(cluster.urls), "PORT": "0", "PYTHONPATH": str(ROOT / "clients/python/src")}
    return cluster.env | ours | variables


@contextmanager
def serving(cluster, log, *command, **variables):
    """Runs a server, and yields an HTTP client for it."""
    with log.open("w") as output:
        server = subprocess.Popen(
            command, cwd=ROOT, env=environment(cluster, **variables), stdout=output, stderr=output
        )

    def address():
        assert server.poll() is None
        return re.search(r"Running on (http://127.0.0.1:\d+)\n", log.read_text())

    try:
        with httpx.Client(base_url=eventually("it listens", address)[1], timeout=WAIT_LIMIT) as http:
            yield http
    finally:
        server.kill()
        server.wait()
        print(log.read_text())


def first_primary(cluster, *key):
    """The number of the node that coordinates the updates of a key."""
    return int(cluster.json("locate", *key)["replicas"][0]["node"].removeprefix("n"))


def while_killing(cluster, node, request):
    """Calls `request(worker)` in parallel before, during and after a kill. Returns all results."""
    results, has_ended = [], threading.Event()

    def work(worker):
        while not has_ended.wait(PACE):
            results.append(request(worker))

    def wait_for_requests():
        goal = len(results) + REQUESTS
        eventually("requests are served", lambda: len(results) >= goal or any(worker.done() for worker in workers))

    with ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work, worker) for worker in range(WORKERS)]
        try:
            wait_for_requests()
            cluster.kill(node)
            wait_for_requests()
        finally:
            has_ended.set()
    for worker in workers:
        worker.result()
    return results


@pytest.mark.parametrize(
    "name", ["sessions.py", "rate-limiter.mjs", "cart.rs", "job.py", "telemetry.py", "checkout.py"]
)
def test_an_example_has_fewer_than_80_lines(name):
    assert len((ROOT / "examples" / name).read_text().splitlines()) < 80


def test_parallel_requests_share_one_session(cluster, client, tmp_path):
    command = [sys.executable, "examples/sessions.py"]
    with serving(cluster, tmp_path / "log", *command) as http:
        key = http.put("/theme/first", headers={"cookie": f"session={'0' * 32}"}).cookies["session"]
        assert key != "0" * 32
        cookie = {"cookie": f"session={key}"}
        answers = while_killing(cluster, 1, lambda worker: http.put(f"/theme/{worker}", headers=cookie))
        assert {(answer.status_code, answer.cookies.get("session")) for answer in answers} == {(200, key)}
        http.put("/theme/last").raise_for_status()
    (stored,) = client.bucket("sessions").get(key, pr="quorum").siblings
    assert stored.expires_at

    # The application also starts while the node is down.
    with serving(cluster, tmp_path / "log", *command) as http:
        assert http.get("/", headers=cookie).json() == {"theme": "last"}
        http.delete("/", headers=cookie).raise_for_status()
        assert http.get("/", headers=cookie).json() == {}


def test_the_rate_limiter_counts_no_request_twice_and_keeps_its_limit(cluster, client, tmp_path):
    log, requests, limit = tmp_path / "log", client.counters("requests"), 30
    # No window ends during the test.
    settings = {"LIMIT": str(limit), "WINDOW_SECONDS": str(10**9)}
    with serving(cluster, log, "node", "examples/rate-limiter.mjs", **settings) as http:
        assert http.get("/").text == f"request 1 of {limit}\n"
        (key,) = requests.keys()
        node = first_primary(cluster, "requests", key, "--type", "counters")
        statuses = [200, *while_killing(cluster, node, lambda _: http.get("/").status_code)]
        assert set(statuses) <= {200, 429} and statuses.count(200) >= limit - WORKERS
        unknown = log.read_text().count("may not have been counted")
        counter = requests.get(key, pr="quorum")
        assert len(statuses) - unknown <= counter.value <= len(statuses) and counter.expires_at
        refused = http.get("/")
        assert refused.status_code == 429 and int(refused.headers["retry-after"]) > 0


def test_the_cart_is_safe_to_repeat_and_a_removed_item_stays_away(cluster, client):
    def cart(*arguments):
        env = cluster.env | {"STARLING_NODES": ",".join(cluster.addresses)}
        command = [PROGRAMS / "examples" / "cart", "alice", *arguments]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=WAIT_LIMIT, check=False)
        assert done.returncode == 0, done.stderr
        return done

    def read_all_replicas():
        # The other nodes may not have noticed the restart yet.
        with suppress(Unavailable):
            return client.maps("carts").get("alice", r="all")

    cart("set", "milk", "1")
    node = first_primary(cluster, "carts", "alice", "--type", "maps")
    first_expiry = client.maps("carts").get("alice").expires_at
    while_killing(cluster, node, lambda _: cart("set", "figs", "3"))
    cart("remove", "milk")
    # The killed node still has the milk.
    cluster.start(node)
    read = eventually("all replicas answer", read_all_replicas)
    assert read.value.registers == {"figs": "3"} and read.expires_at > first_expiry
    assert cart("show").stdout == "3 figs\n"


def test_each_step_of_a_job_is_recorded_once_although_its_worker_is_paused(cluster, client, tmp_path):
    steps, logs = 30, [tmp_path / f"log{worker}" for worker in range(3)]
    env = environment(cluster, STEPS=str(steps), LOCK_SECONDS="3")

    def recorded(log):
        return [
            (int(step), int(token)) for step, token in re.findall(r"step (\d+) with token (\d+)\n", log.read_text())
        ]

    with ExitStack() as stack:
        workers = {}
        for log in logs:
            command, output = [sys.executable, "examples/job.py", "monday"], stack.enter_context(log.open("w"))
            workers[log] = stack.enter_context(subprocess.Popen(command, cwd=ROOT, env=env, stdout=output))
            stack.callback(workers[log].kill)
        first = eventually("a worker has begun", lambda: next(filter(recorded, logs), None))
        workers[first].send_signal(signal.SIGSTOP)
        cluster.kill(first_primary(cluster, "locks", "monday", "--type", "locks"))
        eventually("another worker continues", lambda: any(recorded(log) for log in logs if log != first))
        workers[first].send_signal(signal.SIGCONT)
        assert [worker.wait(WAIT_LIMIT) for worker in workers.values()] == [0, 0, 0]

    numbers, tokens = zip(*sorted(step for log in logs for step in recorded(log)), strict=True)
    # A worker does not print a step whose record has an unknown outcome.
    unknown = sum(log.read_text().count("interrupted: outcome unknown") for log in logs)
    assert steps - unknown <= len(set(numbers)) == len(numbers) and list(tokens) == sorted(tokens)
    assert json.loads(client.strict("jobs").get("monday").text)["steps"] == steps
    assert "interrupted" in first.read_text()


def test_telemetry_from_mosquitto_is_stored_once_and_charted(cluster, client, tmp_path):
    log, now, numbers = tmp_path / "log", int(time.time()), itertools.count(1)

    def send(number, value, **options):
        payload = json.dumps({"time": now + number / 1000, "value": value})
        publish.single("telemetry/device 7", payload, qos=1, hostname="127.0.0.1", port=port, **options)

    def example():
        return serving(
            cluster, log, sys.executable, "examples/telemetry.py", MQTT_HOST="127.0.0.1", MQTT_PORT=str(port)
        )

    def wait_for_chart(latest):
        eventually("the chart has the reading", lambda: f"latest {latest}<" in http.get("/device 7").text)

    with mosquitto(tmp_path) as port:
        # The broker delivers a retained message again for each subscription.
        send(0, 20, retain=True)
        with example() as http:
            wait_for_chart(latest=20)
            while_killing(cluster, 1, lambda _: send(next(numbers), 21))
        # The broker queues a duplicate, two malformed readings and a new reading while the example is down.
        last = next(numbers)
        for number, value in [(0, 20), (last + 1, "warm"), (last + 1, "nan"), (last, 22)]:
            send(number, value)
        with example() as http:
            wait_for_chart(latest=22)
            line = re.search(r'points="(.*?)"', http.get("/device 7").text)[1].split()
            assert (len(line), line[0], line[-1]) == (min(last + 1, 200), "10,290", "790,40")
            assert http.get("/device 8").status_code == 404

    stored = [sibling for entry in client.ordered("readings").scan() for sibling in entry.siblings]
    assert len(stored) == last + 1 and all(sibling.expires_at for sibling in stored)


def test_stock_and_orders_agree_although_the_shop_and_a_node_are_killed(cluster, client, tmp_path):
    kills, first_stock = 6, Counter(figs=10**6, tea=10**6, saffron=5)
    carts = [{"figs": 2, "tea": 1}, {"tea": 3, "saffron": 2, "figs": 1}]
    stock, orders = client.strict("stock"), client.ordered_strict("orders")
    numbers, sent, statuses = [0] * WORKERS, {}, {}
    # Only the saffron sells out, however long the test takes.
    for article in ["figs", "tea"]:
        stock.put(article, str(first_stock[article]))

    def shop():
        return serving(cluster, tmp_path / "log", sys.executable, "examples/checkout.py")

    def is_answered(http, key):
        status = http.put(f"/orders/{key}", json=sent[key]).status_code
        assert status in {200, 409, 503}
        return status != 503 and statuses.setdefault(key, status)

    def buy_until_killed(url, customer):
        """Begins with the order that the previous kill has interrupted."""
        with suppress(httpx.TransportError), httpx.Client(base_url=url, timeout=WAIT_LIMIT) as http:
            while True:
                key = f"{customer}/{numbers[customer]}"
                sent[key] = carts[numbers[customer] % len(carts)]
                numbers[customer] += bool(is_answered(http, key))
                # The pause is short, so that most kills interrupt an order.
                time.sleep(PACE / 5)

    def wait_for_orders():
        goal = len(statuses) + WORKERS
        eventually("orders are answered", lambda: len(statuses) >= goal or any(buyer.done() for buyer in buyers))

    for kill in range(kills):
        with ThreadPoolExecutor(WORKERS) as pool, shop() as http:
            buyers = [pool.submit(buy_until_killed, http.base_url, customer) for customer in range(WORKERS)]
            wait_for_orders()
            if kill == kills // 2:
                cluster.kill(first_primary(cluster, "stock", "figs", "--type", "strict"))
                wait_for_orders()
        for buyer in buyers:
            buyer.result()

    # The interrupted orders can still commit, so they are read at the same instant as the stock.
    interrupted = [key for key in sent if key not in statuses]
    placed = {key: sent[key] for key, status in statuses.items() if status == 200}
    values = client.snapshot([*((stock, article) for article in first_stock), *((orders, key) for key in interrupted)])
    left = Counter({article: int(values.pop(0).text) for article in first_stock})
    sold = [*placed.values(), *(json.loads(read.text) for read in values if read.exists)]
    assert sum(map(Counter, sold), left) == first_stock

    with shop() as http:
        for key in interrupted:
            eventually("the order is answered", partial(is_answered, http, key))
        assert http.put("/orders/0/0", json=carts[0]).status_code == 200
        assert http.put("/orders/0/0", json={"tea": 1}).status_code == 422
        assert http.put("/orders/0/last", json=carts[1]).json() == {"sold_out": "saffron"}
        left = Counter(http.get("/stock").json())
    stored = {entry.key: json.loads(entry.text) for entry in orders.scan()}
    assert stored == {key: sent[key] for key in sent if statuses[key] == 200}
    assert sum(map(Counter, stored.values()), left) == first_stock and left["saffron"] == 1
