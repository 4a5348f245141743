"""A client is shared by processes, threads, event loops and tasks, which may be interrupted at any moment."""

import asyncio
import gc
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

import starling
from cluster import WAIT_LIMIT
from starling import AsyncClient, Client, InvalidRequest, Unavailable

PATIENT = {"timeout": 60, "patience": 60}
USERS = ["ann", "bob", "cem", "dan"]
ENV = os.environ | {"PYTHONPATH": str(Path(starling.__file__).parents[1])}


@pytest.fixture(scope="module", autouse=True)
def sessions(node):
    with Client(node, **PATIENT) as client:
        for user in USERS:
            client.bucket("sessions").put(user, user)


@pytest.fixture(autouse=True)
def no_socket_stays_open():
    """Checks that a test leaks no socket.

    The garbage collector is off, because it would hide a leak. The proxy's threads close their sockets a moment later.
    """
    gc.collect()
    gc.disable()
    before, deadline = open_sockets(), time.monotonic() + WAIT_LIMIT
    yield
    while (leaked := open_sockets() - before) and time.monotonic() < deadline:
        time.sleep(0.01)
    gc.enable()
    assert not leaked


def open_sockets():
    targets = set()
    for descriptor in Path("/dev/fd").iterdir():
        with suppress(OSError):
            targets.add(os.readlink(descriptor))
    return {target for target in targets if target.startswith("socket:")}


def read_own_session(client, user):
    assert {client.bucket("sessions").get(user).text for _ in range(30)} == {user}


async def read_all_sessions(client, times=1):
    reads = await asyncio.gather(*(client.bucket("sessions").get(user) for user in USERS * times))
    assert [read.text for read in reads] == USERS * times


def in_children(work):
    """Calls `work(user)` in a forked child for each user, and for the first user in this process too."""
    children = [multiprocessing.get_context("fork").Process(target=work, args=[user], daemon=True) for user in USERS]
    for child in children:
        child.start()
    work(USERS[0])
    for child in children:
        child.join(WAIT_LIMIT)
    assert [child.exitcode for child in children] == [0] * len(USERS)


def test_forked_children_read_their_own_keys_on_connections_of_their_own(proxy):
    # The proxy has one thread for each connection.
    connections = set()
    proxy.change_request = lambda _: connections.add(threading.current_thread())
    with Client(proxy.url, **PATIENT) as client:
        read_own_session(client, "ann")
        in_children(lambda user: read_own_session(client, user))
    assert len(connections) >= 1 + len(USERS)


def test_forked_children_share_an_async_client(node):
    client = AsyncClient(node, **PATIENT)
    asyncio.run(read_all_sessions(client))
    in_children(lambda _: asyncio.run(read_all_sessions(client, times=5)))
    asyncio.run(client.aclose())


def test_a_fork_while_other_threads_read_and_resolve_blocks_no_child(node, name):
    resolving, forked = threading.Event(), threading.Event()

    def resolve(_):
        resolving.set()
        forked.wait()
        return "merged"

    def keep_reading():
        while not forked.is_set():
            read_own_session(client, "bob")

    with Client(node, **PATIENT) as client, ThreadPoolExecutor(3) as pool:
        siblings = client.bucket(name, resolve=resolve)
        for value in "ab":
            siblings.put("k", value)
        threads = [pool.submit(work) for work in [lambda: siblings.get("k").value, keep_reading, keep_reading]]
        try:
            assert resolving.wait(WAIT_LIMIT)
            in_children(lambda user: read_own_session(client, user))
        finally:
            forked.set()
        assert [thread.result() for thread in threads] == [b"merged", None, None]


def test_an_httpx_client_works_after_a_fork_only_if_it_was_unused(node):
    parent = os.getpid()

    def is_refused_in_a_child(user):
        if os.getpid() != parent:
            with pytest.raises(InvalidRequest, match="make it after the fork"):
                Client(node, http=http).buckets()
            with pytest.raises(InvalidRequest, match="make it after the fork"):
                read_own_session(client, user)

    with Client(node, http=(http := httpx.Client()), **PATIENT) as client:
        in_children(lambda user: read_own_session(client, user))
        in_children(is_refused_in_a_child)


APPLICATION = """
import os, starling
sessions = starling.Client(os.environ["NODE"], timeout=60).bucket("sessions")
sessions.get("ann")

def application(request, respond):
    respond("200 OK", [])
    return [sessions.get(request["PATH_INFO"][1:]).value]
"""


def test_the_workers_of_gunicorn_with_preload_read_their_own_keys(node, tmp_path):
    (tmp_path / "shop.py").write_text(APPLICATION)
    with socket.create_server(("127.0.0.1", 0)) as port, httpx.Client(timeout=WAIT_LIMIT, trust_env=False) as web:
        url, options = f"http://127.0.0.1:{port.getsockname()[1]}", f"--preload --workers 4 --bind fd://{port.fileno()}"
        command = [sys.executable, "-m", "gunicorn", *options.split(), "--no-control-socket", "shop"]
        with subprocess.Popen(command, cwd=tmp_path, env=ENV | {"NODE": node}, pass_fds=[port.fileno()]) as gunicorn:
            try:
                with ThreadPoolExecutor(8) as pool:
                    assert list(pool.map(lambda user: web.get(f"{url}/{user}").text, USERS * 75)) == USERS * 75
            finally:
                gunicorn.terminate()


GREENLETS = """
from gevent import monkey; monkey.patch_all()
import gevent, starling, sys

def read(user):
    for number in range(40):
        with gevent.Timeout(number / 20_000, False):
            assert sessions.get("ann").text == "ann"
        assert sessions.get(user).text == user

with starling.Client(sys.argv[1], timeout=60) as client:
    sessions = client.bucket("sessions")
    gevent.joinall([gevent.spawn(read, user) for user in ["bob", "cem", "dan"]], raise_error=True)
    client.bucket("greenlets").put("k", bytes(4 << 20))
"""


def test_timeouts_of_gevent_leave_no_answer_for_the_next_request(node):
    command = [sys.executable, "-W", "always::ResourceWarning", "-c", GREENLETS, node]
    done = subprocess.run(command, env=ENV, capture_output=True, text=True, timeout=WAIT_LIMIT, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_keyboard_interrupt_leaves_no_answer_for_the_next_request(proxy):
    interrupted = threading.Event()

    def interrupt(_):
        proxy.change_answer = lambda _: None
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        interrupted.wait(WAIT_LIMIT)

    # Use SIGUSR1, because a shell makes background commands ignore SIGINT.
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    with Client(proxy.url, **PATIENT) as client:
        proxy.change_answer = interrupt
        with pytest.raises(KeyboardInterrupt):
            client.bucket("sessions").get("ann")
        interrupted.set()
        read_own_session(client, "bob")
    signal.signal(signal.SIGUSR1, previous)


def test_tasks_that_are_cancelled_at_any_step_leave_no_answer_and_hold_no_slot(node):
    async def use():
        async with AsyncClient(node.replace("127.0.0.1", "localhost"), **PATIENT) as client:
            for steps in range(12):
                tasks = [asyncio.create_task(client.bucket("sessions").get("ann")) for _ in range(100)]
                for _ in range(steps):
                    await asyncio.sleep(0)
                cancelled = [task for task in tasks if task.cancel()]
                await asyncio.wait(tasks)
                assert all(task.cancelled() for task in cancelled)
                await read_all_sessions(client, times=5)

    asyncio.run(use())


class LoopOfWindows(asyncio.SelectorEventLoop):
    def add_reader(self, *_):
        raise NotImplementedError

    add_writer = add_reader


def test_event_loops_share_a_client_in_turn_and_at_once(node):
    def run_in(make_loop):
        loop = make_loop()
        loop.run_until_complete(read_all_sessions(client, times=20))
        loop.close()

    client = AsyncClient(node, **PATIENT)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(run_in, [asyncio.new_event_loop, asyncio.new_event_loop, LoopOfWindows] * 2))
    asyncio.run(client.aclose())


def test_an_httpx_client_replaces_the_connections_of_an_earlier_event_loop(node):
    with_http = AsyncClient(node, http=httpx.AsyncClient(), **PATIENT)
    for _ in range(2):
        asyncio.run(read_all_sessions(with_http))
    del with_http
    gc.collect()


@pytest.mark.parametrize(("http", "tasks", "connections"), [(lambda: None, 1000, 64), (httpx.AsyncClient, 200, 16)])
def test_many_tasks_succeed_on_few_connections(node, http, tasks, connections):
    async def use():
        async with AsyncClient(node, http=http(), **PATIENT) as client:
            before = open_sockets()
            await read_all_sessions(client, times=tasks // len(USERS))
            assert len(open_sockets() - before) <= connections

    asyncio.run(use())


def test_a_request_that_gets_no_turn_blames_the_client_and_has_written_nothing():
    async def use(url):
        async with AsyncClient(url, **PATIENT) as client:
            stuck = [asyncio.create_task(client.bucket("b").get("k")) for _ in range(64)]
            await asyncio.sleep(0)
            with pytest.raises(Unavailable, match="(?s)Nothing was done.*this client has too many requests"):
                await client.bucket("b").put("k", "v", timeout=0.3)
            assert not any(task.done() for task in stuck)

    with socket.create_server(("127.0.0.1", 0)) as paused:
        asyncio.run(use(f"127.0.0.1:{paused.getsockname()[1]}"))


def test_tasks_that_wait_for_a_silent_node_leave_it_together(node):
    async def use(url):
        async with AsyncClient([node, url], timeout=60) as client:
            await read_all_sessions(client, times=100)

    with socket.create_server(("127.0.0.1", 0), backlog=400) as paused:
        asyncio.run(use(f"127.0.0.1:{paused.getsockname()[1]}"))
        paused.settimeout(0)
        connections = 0
        with suppress(BlockingIOError):
            while not paused.accept()[0].close():
                connections += 1
    # About 200 requests chose the paused node, but not all of them may have connected to it.
    assert 64 <= connections < 200


def test_a_blocked_event_loop_does_not_blame_the_node(proxy):
    async def use():
        loop, answered = asyncio.get_running_loop(), threading.Event()
        proxy.change_request = lambda _: loop.call_soon_threadsafe(lambda: answered.wait(WAIT_LIMIT) and time.sleep(1))
        proxy.write = lambda file, body: (file.write(body), answered.set())
        async with AsyncClient([proxy.url, proxy.url], timeout=60, patience=0.8) as client:
            assert (await client.bucket("sessions").get("ann")).text == "ann"

    asyncio.run(use())
    assert proxy.methods == ["GET"]


def test_a_client_that_is_dropped_or_closed_in_mid_request_closes_its_sockets(node, proxy):
    Client(node, **PATIENT).buckets()
    client = Client(proxy.url, **PATIENT)
    proxy.change_answer = lambda _: client.close()
    assert client.bucket("sessions").get("ann").text == "ann"
    with pytest.raises(RuntimeError, match="closed"):
        client.buckets()
