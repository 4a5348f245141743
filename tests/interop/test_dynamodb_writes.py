"""Writes through DynamoDB's API that compete or are repeated: transactions, retries and a hot item."""

import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from dynamodb import (
    CANCELLED,
    CONDITION_FAILED,
    VALIDATION,
    add,
    create_table,
    error_of,
    fill,
    get,
    new_key,
    open_table,
    refusal,
    retrying,
)

EXISTS, IS_ABSENT = {"ConditionExpression": "attribute_exists(p)"}, {"ConditionExpression": "attribute_not_exists(p)"}
# An item keeps no return values of this size for retries.
LARGE = {"v": "x" * 10_000}


@pytest.fixture(scope="module")
def clients(cluster, table):
    """One for each node."""
    return [open_table(url, table.name).meta.client for url in cluster.urls]


def action(kind, table, **parameters):
    return {kind: {"TableName": table.name, **parameters}}


def test_a_transaction_across_tables_commits_or_gives_a_reason_for_each_action(cluster, table, clients):
    other, (a, b, c, d) = create_table(cluster.urls[0]), [new_key() for _ in range(4)]
    with_item = {"ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
    fill(table, [a, b, d | {"n": "text"}])
    actions = [
        action("Put", other, Item=a | {"n": 1}),
        action("ConditionCheck", table, Key=a, **IS_ABSENT, **with_item),
        action("Put", table, Item=b, **IS_ABSENT),
        action("Delete", table, Key=c, **EXISTS, **with_item),
        action("Update", table, Key=d, **add(1)),
    ]
    reasons = refusal(clients[0].transact_write_items, TransactItems=actions)["CancellationReasons"]
    assert [reason["Code"] for reason in reasons] == ["None", *["ConditionalCheckFailed"] * 3, "ValidationError"]
    assert [reason.get("Item") for reason in reasons] == [None, {"p": {"S": a["p"]}}, None, None, None]
    assert reasons[0] == {"Code": "None"}
    assert get(other, a) is None

    for key in [a, b, d]:
        table.delete_item(Key=key)
    table.put_item(Item=c)
    clients[1].transact_write_items(TransactItems=actions)
    assert [get(table, key) for key in [a, b, c, d]] == [None, b, None, d | {"n": 1}]
    assert get(other, a) == a | {"n": 1}


def test_a_transaction_takes_100_distinct_items_of_4_mb_in_all(table, clients):
    def put(items):
        puts = [action("Put", table, Item=item) for item in items]
        return error_of(clients[0].transact_write_items, TransactItems=puts)

    assert put({"p": "twice"} for _ in range(2)) == VALIDATION
    for count, size in [(100, 1), (10, 399 << 10)]:
        items = [new_key() | {"v": bytes(size)} for _ in range(count + 1)]
        assert (put(items), put(items[1:])) == (VALIDATION, None)


def test_competing_transfers_keep_the_sum_in_each_snapshot(table, clients):
    def transfer(worker):
        for turn in range(10):
            source, target = accounts[(worker + turn) % 3], accounts[(worker + turn + 1) % 3]
            debit = {
                "UpdateExpression": "SET n = n - :amount",
                "ConditionExpression": "n >= :amount",
                "ExpressionAttributeValues": {":amount": worker},
            }
            actions = [action("Update", table, Key=source, **debit), action("Update", table, Key=target, **add(worker))]
            error = error_of(clients[worker % 3].transact_write_items, TransactItems=actions)
            assert error in [None, CANCELLED]
            if error is None:
                committed.extend([(source, -worker), (target, worker)])

    def snapshot():
        found = clients[0].transact_get_items(TransactItems=[action("Get", table, Key=key) for key in accounts])
        return [response["Item"]["n"] for response in found["Responses"]]

    accounts, committed = [new_key() for _ in range(3)], []
    fill(table, [key | {"n": 10} for key in accounts])
    with ThreadPoolExecutor(6) as pool:
        workers = [pool.submit(transfer, worker) for worker in range(1, 7)]
        while not all(worker.done() for worker in workers):
            balances = snapshot()
            assert sum(balances) == 30 and min(balances) >= 0
    for worker in workers:
        worker.result()
    assert committed
    assert snapshot() == [10 + sum(amount for of, amount in committed if of == key) for key in accounts]


def test_a_token_applies_its_request_once_in_any_order_of_json_and_refuses_another(table, clients):
    def reordered(json):
        return {name: reordered(json[name]) for name in reversed(json)} if isinstance(json, dict) else json

    key, token = new_key(), {"ClientRequestToken": str(uuid.uuid4())}
    update = {
        "UpdateExpression": "SET #m = :m ADD #n :n",
        "ExpressionAttributeNames": {"#m": "m", "#n": "n"},
        "ExpressionAttributeValues": {":m": {"a": 1, "b": 2}, ":n": 1},
    }
    actions = [action("Update", table, Key=key, **update), action("Put", table, Item=new_key() | LARGE, **IS_ABSENT)]
    for client, sent in zip(clients, [actions, actions, list(map(reordered, actions))], strict=True):
        client.transact_write_items(TransactItems=sent, **token)
    update["ExpressionAttributeValues"][":n"] = 2
    error = error_of(clients[0].transact_write_items, TransactItems=actions, **token)
    assert error == "IdempotentParameterMismatchException"
    assert get(table, key)["n"] == 1


def test_a_token_is_free_again_after_a_cancellation(table, clients):
    key = new_key()
    actions = [action("Update", table, Key=key, **add(1), **EXISTS)]
    request = {"TransactItems": actions, "ClientRequestToken": str(uuid.uuid4())}
    assert error_of(clients[0].transact_write_items, **request) == CANCELLED
    table.put_item(Item=key)
    for client in clients:
        client.transact_write_items(**request)
    assert get(table, key)["n"] == 1


def test_a_retry_is_applied_once_and_returns_the_values_of_its_first_attempt(cluster, table):
    key = new_key()
    lossy = retrying(cluster, table, meanwhile=lambda: table.update_item(Key=key, **add(10)))
    response = lossy.update_item(Key=key, **add(1), ReturnValues="UPDATED_NEW")
    assert (response["ResponseMetadata"]["RetryAttempts"], response["Attributes"]) == (1, {"n": 1})
    lossy.meta.client.transact_write_items(TransactItems=[action("Update", table, Key=key, **add(1))])
    assert get(table, key)["n"] == 22


def test_a_retry_returns_a_large_new_item_that_has_not_changed(cluster, table):
    key = new_key()
    table.put_item(Item=key | LARGE)
    response = retrying(cluster, table).update_item(Key=key, **add(1), ReturnValues="ALL_NEW")
    assert response["Attributes"] == key | LARGE | {"n": 1}


@pytest.mark.parametrize("wanted", ["ALL_OLD", "ALL_NEW"])
def test_a_retry_never_invents_large_return_values_that_are_gone(cluster, table, wanted):
    key = new_key()
    table.put_item(Item=key | LARGE)
    lossy = retrying(cluster, table, meanwhile=lambda: table.update_item(Key=key, **add(10)))
    failed = refusal(lossy.update_item, Key=key, **add(1), ReturnValues=wanted)
    assert failed["ResponseMetadata"]["HTTPStatusCode"] == 500
    assert get(table, key)["n"] == 11


def test_a_conditional_write_does_not_fail_against_its_own_first_attempt(cluster, table):
    key, lossy = new_key(), retrying(cluster, table)
    assert [error_of(lossy.put_item, Item=key, **IS_ABSENT) for _ in range(2)] == [None, CONDITION_FAILED]
    assert lossy.delete_item(Key=key, **EXISTS, ReturnValues="ALL_OLD")["Attributes"] == key


def test_64_clients_update_one_item_without_a_failure_or_a_retry(table, clients):
    def increment(call):
        response = clients[call % 3].update_item(TableName=table.name, Key=key, **add(1), ReturnValues="UPDATED_NEW")
        return response["Attributes"]["n"]

    key = new_key()
    with ThreadPoolExecutor(64) as pool:
        assert sorted(pool.map(increment, range(640))) == list(range(1, 641))


def test_updates_with_return_values_share_a_large_item_with_transactions(table, clients):
    def write(call):
        client = clients[call % 3]
        if call % 8:
            return error_of(client.update_item, TableName=table.name, Key=key, **add(1), ReturnValues="UPDATED_NEW")
        actions = [action("Update", table, Key=of, **add(1)) for of in [key, other]]
        return error_of(client.transact_write_items, TransactItems=actions, ReturnConsumedCapacity="TOTAL")

    key, other = new_key(), new_key()
    table.put_item(Item=key | {"v": "x" * 400_000})
    with ThreadPoolExecutor(24) as pool:
        assert set(pool.map(write, range(48))) == {None}
    assert [get(table, of)["n"] for of in [key, other]] == [48, 6]
