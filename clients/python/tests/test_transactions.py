"""Transactions and snapshots, with a real node."""

import asyncio
import pickle

import pytest

from starling import (
    AsyncClient,
    Client,
    ConditionNotMet,
    InvalidRequest,
    KeyBusy,
    NameInUse,
    OutcomeUnknown,
    OutOfBounds,
)

# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}


@pytest.fixture
def client(proxy):
    with Client(proxy.url, **PATIENT) as client:
        yield client


@pytest.fixture
def stock(client, name):
    stock = client.strict(name)
    write(client, stock, figs="5", tea="1")
    return stock


def write(client, bucket, **values):
    with client.transaction() as t:
        for key, value in values.items():
            t.put(bucket, key, value)


def texts(client, bucket, *keys):
    return [read.text for read in client.snapshot((bucket, key) for key in keys)]


def take_figs(client, stock, count, **options):
    with client.transaction(**options) as t:
        t.add(stock, "figs", -count, min=0)
    return t.repeated


def replace_answers(proxy, *kinds):
    """Turns the next answers into errors of these kinds. None stands for a lost answer."""
    kinds = list(kinds)

    def replace(answer):
        if kinds:
            answer.line, answer.headers = 503, {"x-starling-error": kinds.pop(0)}

    proxy.change_answer = replace


def test_all_actions_apply_or_none(client, stock, name):
    orders = client.ordered_strict(name)

    def place(key):
        with client.transaction() as t:
            t.add(stock, "figs", -2, min=0)
            t.add(stock, "tea", -1, min=0)
            t.put(orders, key, "order", if_absent=True)

    place("alice/0019")
    with pytest.raises(OutOfBounds, match=r"^action 2 ") as failed:
        place("alice/0020")
    assert pickle.loads(pickle.dumps(failed.value)).action == 1
    assert texts(client, stock, "tea", "figs") == ["0", "3"]
    assert texts(client, orders, "alice/0019", "alice/0020") == ["order", None]


def test_actions_have_conditions_and_options(client, stock):
    figs, missing = client.snapshot([(stock, "figs"), (stock, b"\xff")])
    with client.transaction() as t:
        t.put(stock, b"\xff", b"\xfe", context=missing.context, ttl=3600, metadata={"shop": "north"})
        t.delete(stock, "figs", context=figs.context)
        t.check(stock, "tea", if_exists=True)
    (stored,) = client.snapshot([(stock, b"\xff")])[0].siblings
    assert (stored.value, stored.metadata) == (b"\xfe", {"shop": "north"}) and stored.expires_at
    for key, condition in [
        ("figs", {"context": figs.context}),
        ("figs", {"if_exists": True}),
        ("tea", {"if_absent": True}),
    ]:
        with pytest.raises(ConditionNotMet), client.transaction() as t:
            t.check(stock, key, **condition)


def test_a_failed_empty_or_misused_block_sends_nothing(client, stock, proxy):
    with client.transaction() as done:
        done.add(stock, "figs")
    proxy.methods.clear()
    with pytest.raises(KeyError), client.transaction() as t:
        t.add(stock, "figs")
        raise KeyError
    with pytest.raises(InvalidRequest, match="earlier action"), client.transaction() as t:
        t.add(stock, "figs")
        t.delete(stock, b"figs")
    with pytest.raises(TypeError, match="if_exist"), client.transaction() as t:
        t.delete(stock, "figs", if_exist=True)
    with client.transaction():
        pass
    with pytest.raises(TypeError, match="only one block"), done:
        pass
    with pytest.raises(InvalidRequest, match="has ended"):
        done.add(stock, "tea")
    with pytest.raises(TypeError, match="needs a block"):
        client.transaction().add(stock, "tea")
    with Client(proxy.url) as other:
        for bucket in ["stock", client.bucket("stock"), other.strict("stock")]:
            with pytest.raises(TypeError, match="same client"):
                client.snapshot([(bucket, "figs")])
    assert proxy.methods == []


def test_keys_that_are_not_pairs_get_a_clear_error(client, stock):
    for keys in [(stock, "l"), ["figs"], [(stock, "figs", "tea")]]:
        with pytest.raises(TypeError, match="pairs: for one key"):
            client.snapshot(keys)
        with pytest.raises(TypeError, match="pairs: for one key"):
            client.transact_with(keys, lambda *_: None)


def test_a_name_keeps_its_first_outcome(client, stock, name):
    assert [take_figs(client, stock, 2, name=name) for _ in range(2)] == [False, True]
    with pytest.raises(NameInUse) as failed:
        take_figs(client, stock, 1, name=name)
    assert failed.value.committed and texts(client, stock, "figs") == ["3"]


def test_a_retry_keeps_the_id_and_gets_a_final_outcome(client, stock, proxy):
    sent = []
    proxy.change_request = lambda request: sent.append(request.headers)
    replace_answers(proxy, None)
    assert take_figs(client, stock, 5)
    assert [headers["x-starling-first-attempt"] for headers in sent] == ["true", "false"]
    assert sent[0]["idempotency-key"] == sent[1]["idempotency-key"]
    replace_answers(proxy, None)
    with pytest.raises(OutOfBounds) as failed:
        take_figs(client, stock, 1)
    assert failed.value.action == 0


def test_a_busy_key_does_not_hide_an_unknown_outcome(client, stock, proxy):
    replace_answers(proxy, "key_busy")
    with pytest.raises(KeyBusy):
        take_figs(client, stock, 0)
    replace_answers(proxy, None, "key_busy")
    with pytest.raises(OutcomeUnknown) as failed:
        take_figs(client, stock, 1)
    assert take_figs(client, stock, 1, idempotency_key=failed.value.idempotency_key)
    assert texts(client, stock, "figs") == ["4"]


def test_transact_with_begins_again_if_any_read_key_has_changed(client, stock):
    rivals = [{"figs": "10"}, {"tea": "20"}, {"rye": "30"}, {}]

    def total(values, t):
        write(client, stock, **rivals.pop(0))
        result = sum(int(read.text or 0) for read in values)
        t.put(stock, "figs", str(result), if_exists=True)
        return result

    assert client.transact_with(((stock, key) for key in ["figs", "tea", "rye"]), total) == 60
    assert texts(client, stock, "figs") == ["60"]


def test_transact_with_begins_again_if_an_action_has_failed_because_of_an_outdated_value(client, stock):
    rivals = [{"tea": "8", "order-7": "taken"}, {}]
    write(client, stock, tea="7")

    def order(values, t):
        write(client, stock, **rivals.pop(0))
        t.put(stock, f"order-{values[0].text}", "mine", if_absent=True)
        return values[0].text

    assert client.transact_with([(stock, "tea")], order) == "8"


def test_transact_with_does_not_retry_the_callers_own_failure(client, stock, proxy):
    for error, requests, function in [
        (ConditionNotMet, 3, lambda _, t: t.put(stock, "figs", "0", if_absent=True)),
        (ConditionNotMet, 3, lambda _, t: t.check(stock, "rye", if_exists=True)),
        (OutOfBounds, 3, lambda _, t: t.add(stock, "figs", max=5)),
        (InvalidRequest, 1, lambda _, t: t.delete(stock, "figs", context="AA==")),
        (TypeError, 1, lambda _, t: asyncio.sleep(0)),
    ]:
        proxy.methods.clear()
        with pytest.raises(error):
            client.transact_with([(stock, "figs")], function)
        assert len(proxy.methods) == requests


def test_concurrent_async_transfers_lose_no_update(node, name):
    async def main():
        async with AsyncClient(node, **PATIENT) as client:
            accounts = client.strict(name)
            keys = [(accounts, "alice"), (accounts, "bob")]

            async def transfer(values, t):
                t.put(accounts, "alice", str(int(values[0].text) - 1))
                t.add(accounts, "bob")

            async with client.transaction() as t:
                t.put(accounts, "alice", "10")
            await asyncio.gather(*(client.transact_with(keys, transfer) for _ in range(3)))
            assert await client.transact_with(keys, lambda values, _: values[1].text) == "3"
            assert [read.text for read in await client.snapshot(keys)] == ["7", "3"]

    asyncio.run(main())
