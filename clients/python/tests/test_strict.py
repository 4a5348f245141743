"""Strict buckets and locks, with a real node."""

import asyncio
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from cluster import WAIT_LIMIT, eventually
from starling import (
    AsyncClient,
    Client,
    ConditionNotMet,
    Delete,
    InvalidRequest,
    LockHeld,
    LockLost,
    OutcomeUnknown,
    OutOfBounds,
    Put,
    RequestForgotten,
    Unavailable,
    new_idempotency_key,
)
from starling._lease import Lease

# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}


@pytest.fixture
def client(node):
    with Client(node, **PATIENT) as client:
        yield client


@pytest.fixture
def proxied(proxy):
    with Client(proxy.url, **PATIENT) as client:
        yield client


@pytest.fixture
def attempts(proxy):
    """The headers of all requests. Every other answer is lost, beginning with the first."""
    seen = []

    def lose(answer):
        if len(seen) % 2:
            answer.line, answer.headers = 502, {}

    proxy.change_request, proxy.change_answer = lambda request: seen.append(request.headers), lose
    return seen


@pytest.fixture
def clock(monkeypatch):
    """The holder's clock. It advances by the pauses between renewals, so a stall does not use up a lease.

    The node needs no fake clock, because it ends a lease only when a rival asks for the lock.
    """
    clock, until_renewal = SimpleNamespace(now=0.0), Lease.until_renewal

    def pause(lease):
        seconds = until_renewal(lease)
        clock.now += seconds
        return seconds

    monkeypatch.setattr("starling._lease._now", lambda: clock.now)
    monkeypatch.setattr(Lease, "until_renewal", pause)
    return clock


def test_a_context_is_a_condition_and_a_write_without_one_overwrites(client, name):
    users = client.strict(name)
    first = users.put("k", "a", if_absent=True)
    users.put("k", "b", ttl=3600)
    with pytest.raises(ConditionNotMet):
        users.put("k", "c", context=first.context)
    with pytest.raises(ConditionNotMet):
        users.delete("k", context=first.context)
    assert users.update("k", lambda value: value + b"c").expires_at
    assert users.get("k", stale=True).text == "bc" and client.bucket(name).get("k").value is None
    assert list(users.keys()) == ["k"] and name in client.buckets("strict")
    assert users.delete("k", context=users.get("k").context) and not users.delete("k")
    with pytest.raises(InvalidRequest):
        users.ensure_overwriting()


def test_an_add_reports_a_ttl_that_was_not_applied(client, name):
    results = [client.strict(name).add_detailed("k", ttl=ttl) for ttl in (3600, 7200, None)]
    assert [(added.value, added.ttl_ignored) for added in results] == [(1, False), (2, True), (3, False)]


def test_an_add_whose_answer_is_lost_counts_once_and_only_its_first_attempt_says_so(proxied, attempts, name):
    assert proxied.strict(name).add("k", 2**62 + 1) == 2**62 + 1
    (key,) = {headers["idempotency-key"] for headers in attempts}
    assert re.fullmatch("57a1d0c5[0-9a-f]{24}", key)
    assert proxied.strict(name).add("k", 2**62 + 1, idempotency_key=key) == 2**62 + 1
    assert [headers["x-starling-first-attempt"] for headers in attempts] == ["true", "false", "false", "false"]


def test_a_verdict_after_a_lost_answer_is_definite_only_for_a_dated_id(proxied, attempts, name):
    stock = proxied.strict(name)
    assert not stock.delete("k")
    stock.put("k", "0", if_absent=True)
    with pytest.raises(ConditionNotMet):
        stock.put("k", "1", if_absent=True)
    with pytest.raises(OutOfBounds):
        stock.add("k", -1, min=0)
    with pytest.raises(OutcomeUnknown):
        stock.add("k", -1, min=0, idempotency_key="undated")
    with pytest.raises(RequestForgotten):
        stock.add("k", idempotency_key="57a1d0c5000000000001000000000001")


def test_bulk_writes_keep_their_verdicts_after_a_lost_answer(client, proxied, attempts, name):
    a, b, again = proxied.strict(name).put_many([Put(key, "v", if_absent=True) for key in "aba"])
    assert b.context and isinstance(again, ConditionNotMet)
    proxied.strict(name).put_many([Delete("a", a.context)])
    assert [read.text for read in client.strict(name).get_many(["a", "b"])] == [None, "v"]
    assert [entry.key for entry in client.strict(name).scan()] == ["b"]


def test_a_closed_partition_is_unavailable(proxied, proxy, name):
    def close(answer):
        answer.line, answer.headers = 503, {"x-starling-error": "partition_closed"}

    proxy.change_answer = close
    with pytest.raises(Unavailable):
        proxied.strict(name).add("k")
    assert proxy.methods == ["POST"]


def test_holders_take_turns_with_rising_tokens(client, name):
    tokens = []

    def work(_):
        with client.locks().lock(name, duration=600) as lock:
            tokens.append(lock.token)
            with pytest.raises(LockHeld), client.locks().lock(name, wait=0):
                pass
            tokens.append(lock.token)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
    assert tokens == sorted(tokens) and len(set(tokens)) == 4


def test_a_guard_renews_beyond_its_duration_and_an_error_releases_it(client, name, clock):
    locks = client.locks()
    assert locks.show(name) is None
    with pytest.raises(KeyError), locks.lock(name, holder="me", duration=4) as lock:
        eventually("the lock is renewed", lambda: lock.check() or locks.show(name).renewals > 3)
        eventually("the duration has passed", lambda: lock.check() or clock.now > 4)
        assert not lock.wait_lost(0.01) and locks.show(name).holder == "me"
        raise KeyError
    assert not lock.is_held and locks.show(name).holder is None


def test_a_holder_whose_renewal_hangs_gives_up_before_a_rival_takes_over(client, proxied, proxy, name):
    # This test compares the real clocks of the holder and the node. A stall cannot change which lease ends first.
    healed = threading.Event()
    with pytest.raises(LockLost), proxied.locks().lock(name, duration=2) as lock:
        proxy.change_request = lambda _: healed.wait(WAIT_LIMIT)
        with client.locks().lock(name, duration=600) as rival:
            was_held = lock.is_held
            healed.set()
    assert not was_held and lock.wait_lost() and rival.token > lock.token


@pytest.mark.usefixtures("clock")
def test_an_async_guard_renews_notices_a_loss_and_is_released_by_a_cancellation(node, name):
    async def hold(locks, held):
        async with locks.lock(name, duration=600) as lock:
            held.set()
            await lock.wait_lost()

    async def use():
        async with AsyncClient(node, **PATIENT) as client:
            assert sorted(await asyncio.gather(*(client.strict(name).add("k") for _ in range(3)))) == [1, 2, 3]
            locks, held = client.locks(), asyncio.Event()
            with pytest.raises(LockLost) as lost:
                async with locks.lock(name, duration=4) as lock:
                    while not (await locks.show(name)).renewals:
                        assert not await lock.wait_lost(0.1)
                    await locks.release(name, lock.token)
                    assert await lock.wait_lost(WAIT_LIMIT)
            assert isinstance(lost.value.__cause__, LockLost)

            holder = asyncio.create_task(hold(locks, held))
            await asyncio.wait_for(held.wait(), WAIT_LIMIT)
            holder.cancel()
            await asyncio.wait([holder])
            assert (await locks.show(name)).holder is None and len(asyncio.all_tasks()) == 1

    asyncio.run(use())


def test_a_duration_as_text_is_refused_before_the_lock_is_taken(client):
    with pytest.raises(InvalidRequest, match="number of seconds"), client.locks().lock("text", duration="5m"):
        pass
    assert client.locks().show("text") is None


def test_the_context_of_a_missing_key_lets_only_one_writer_create_the_key(client, name):
    users = client.strict(name)
    for key, read in [("single", users.get("single")), ("bulk", users.get_many(["bulk"])[0])]:
        users.put(key, "first", context=read.context)
        with pytest.raises(ConditionNotMet):
            users.put(key, "second", context=read.context)
        assert isinstance(users.put_many([Put(key, "second", context=read.context)])[0], ConditionNotMet)
    assert users.update("updated", lambda value: value or "first").context


def test_an_empty_context_is_refused_only_for_a_strict_key(proxied, proxy, name):
    users = proxied.strict(name)
    with pytest.raises(InvalidRequest, match="context is empty"):
        users.put("k", "v", context="")
    with pytest.raises(InvalidRequest, match="context is empty"):
        users.delete("k", context="")
    with pytest.raises(InvalidRequest, match="context is empty"):
        users.put_many([Put("k", "v", context="")])
    assert proxy.methods == []
    proxied.bucket(name).put("k", "v", context="")


def fail(proxy, *kinds):
    """Replaces the next answers with errors of these kinds. None lets an answer pass."""
    remaining = iter(kinds)

    def replace(answer):
        if kind := next(remaining, None):
            answer.line, answer.headers = 500, {"x-starling-error": kind}

    proxy.change_answer = replace


def test_a_misdated_write_is_invalid_and_is_not_repeated(proxied, proxy, name):
    fail(proxy, "request_misdated")
    with pytest.raises(InvalidRequest):
        proxied.strict(name).add("k")
    assert proxy.methods == ["POST"]


def test_a_lock_does_not_wait_for_its_own_lease_after_an_unknown_outcome(proxied, proxy, name):
    fail(proxy, "internal", "partition_closed")
    with proxied.locks().lock(name, duration=600) as lock:
        assert lock.is_held and len(proxy.methods) == 3


def test_a_lease_counts_from_the_first_attempt_and_a_late_grant_survives_a_failed_renewal(
    proxied, proxy, name, monkeypatch
):
    # The holder's clock jumps beyond the duration during the first request.
    monkeypatch.setattr("starling._lease._now", lambda: time.monotonic() + (700 if proxy.methods else 0))
    # A renewal that timed out would add a call.
    monkeypatch.setattr("starling._lease.MAX_RENEWAL_TIMEOUT", WAIT_LIMIT)
    fail(proxy, "internal", None, "internal")
    calls = []
    proxy.change_request = lambda request: calls.append(re.search(r"lock/(\w+)", request.line)[1])
    with proxied.locks().lock(name, duration=600, wait=760):
        assert calls == ["acquire", "acquire", "renew", "renew"]


@pytest.mark.parametrize("kind", [None, "request_forgotten"])
def test_an_acquire_uses_a_new_id_after_lock_held_or_request_forgotten(client, proxied, proxy, name, kind):
    token, ids = client.locks().try_acquire(name, "rival", 600), []

    def note(request):
        ids.append(request.headers["idempotency-key"])
        if len(ids) == 3:
            client.locks().release(name, token)

    proxy.change_request = note
    fail(proxy, "internal", kind)
    with proxied.locks().lock(name, duration=600):
        assert len(ids) == 3 and ids[0] == ids[1] != ids[2]


def test_a_renewal_that_hangs_at_the_only_address_is_repeated_within_the_lease(client, proxied, proxy, name, clock):
    first, healed = threading.Lock(), threading.Event()

    def hang(request):
        if "lock/renew" in request.line and first.acquire(blocking=False):
            # The hang costs the holder its whole timeout. The request names 90 % of that timeout, in milliseconds.
            clock.now += int(re.search(r"timeout=(\d+)", request.line)[1]) / 900
            healed.wait(WAIT_LIMIT)

    proxy.change_request = hang
    with ExitStack() as stack, proxied.locks().lock(name, duration=7) as lock:
        stack.callback(healed.set)
        eventually("the lock is renewed", lambda: lock.check() or client.locks().show(name).renewals > 1)


def test_a_write_with_an_id_made_in_advance_counts_once_and_has_a_definite_verdict(proxied, attempts, name):
    stock, saved = proxied.strict(name), new_idempotency_key()
    assert [stock.add("k", idempotency_key=saved) for _ in range(2)] == [1, 1]
    with pytest.raises(OutOfBounds):
        stock.add("k", max=1, idempotency_key=new_idempotency_key())
    assert {headers["x-starling-first-attempt"] for headers in attempts} == {"false"}


def test_out_of_bounds_names_the_key_and_the_bounds(client, name):
    with pytest.raises(OutOfBounds, match=f"min 0, max 9.*'figs' in the bucket '{name}'"):
        client.strict(name).add("figs", -1, min=0, max=9)


def test_lock_held_names_the_lock_and_the_holder_if_the_lock_can_be_read(proxied, proxy, name):
    locks = proxied.locks(name)
    locks.try_acquire("job\n", "alice", 600)
    with pytest.raises(LockHeld, match=r"'job\\n' in .* has the holder 'alice'"):
        locks.try_acquire("job\n", "bob", 600)
    with pytest.raises(LockHeld, match=r"'job\\n' in .* has the holder 'alice'"), locks.lock("job\n", wait=0):
        pass
    fail(proxy, None, "denied")
    with pytest.raises(LockHeld, match=f"in the bucket '{name}'$"), locks.lock("job\n", wait=0):
        pass


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="the test imitates a suspend of Linux")
def test_a_suspend_ends_a_lease_and_wakes_its_waiter(node, name, monkeypatch):
    async def use():
        async with AsyncClient(node, **PATIENT) as client, client.locks().lock(name, duration=3600) as lock:
            waiter, read = asyncio.create_task(lock.wait_lost()), time.clock_gettime
            await asyncio.sleep(0)
            monkeypatch.setattr(time, "clock_gettime", lambda id: read(id) + 3600 * (id == time.CLOCK_BOOTTIME))
            assert not lock.is_held
            assert await asyncio.wait_for(waiter, WAIT_LIMIT)

    with pytest.raises(LockLost):
        asyncio.run(use())
