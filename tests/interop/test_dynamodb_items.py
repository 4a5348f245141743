"""Items through DynamoDB's API: their types and parameters, the protocol, and the limits on the smallest nodes."""

import json
import re
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from decimal import Decimal
from http.client import HTTPConnection
from pathlib import Path

import httpx
import pytest
from boto3.dynamodb.conditions import Attr, Key

from cluster import WAIT_LIMIT, Cluster
from dynamodb import (
    CONDITION_FAILED,
    VALIDATION,
    add,
    all_items,
    connect,
    create_table,
    error_of,
    fill,
    get,
    index,
    new_key,
    open_table,
    refusal,
)

MEMORY_MIB = 256
MAX_ITEM = 400 << 10


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, "--memory-limit", f"{MEMORY_MIB}MiB") as cluster:
        yield cluster


@pytest.fixture
def single_node():
    with Cluster(1, "--memory-limit", f"{MEMORY_MIB}MiB", "--request-timeout", "20s") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def table(cluster):
    return create_table(cluster.urls[0], name="items")


def post(cluster, operation, body, service="DynamoDB", length=None):
    """Sends text that boto3 would not send, and verifies the checksum. Returns the error's type and message."""
    headers = {
        "X-Amz-Target": f"{service}_20120810.{operation}",
        "Content-Type": "application/x-amz-json-1.0",
        "Content-Length": length or len(body),
    }
    with closing(HTTPConnection(cluster.urls[0].removeprefix("http://"), timeout=WAIT_LIMIT)) as connection:
        connection.request("POST", "/", body, headers)
        response = connection.getresponse()
        content = response.read()
    assert int(response.headers["x-amz-crc32"]) == zlib.crc32(content)
    answer = json.loads(content)
    assert response.status == (400 if "__type" in answer else 200), answer
    return answer.get("__type", "").partition("#")[2], answer.get("message")


def test_all_types_are_read_back_through_another_node(cluster, table):
    scalars = {"S": 'ü"\\\0😀', "N": Decimal("-1.5"), "B": bytes(range(256)), "BOOL": False, "NULL": None}
    values = scalars | {"SS": {"", "a"}, "NS": {10, 9}, "BS": {b"\xff", b"\0"}, "empty": ["", b"", [], {}]}
    key = new_key()
    item = key | values | {"M": values, "L": list(values.values())}
    table.put_item(Item=item)
    assert get(open_table(cluster.urls[1], table.name), key) == item


def test_arithmetic_is_exact_and_never_rounds(table):
    for start, amount, total in [(Decimal("0.1"), Decimal("0.2"), Decimal("0.3")), (10**38 - 2, 1, 10**38 - 1)]:
        key = new_key()
        table.put_item(Item=key | {"n": start})
        table.update_item(Key=key, **add(amount))
        assert error_of(table.update_item, Key=key, **add(Decimal("1e-40"))) == VALIDATION
        assert get(table, key)["n"] == total


def test_numbers_in_keys_are_compared_by_value(cluster):
    name, client = create_table(cluster.urls[0], "ps", {"p": "N", "s": "N"}).name, connect(cluster.urls[0])
    positive = ["1e-130", "0.5", "1", "1.0", "10e-1", "1.5", "9", "10", "9" * 37 + "8", "9" * 38, "9.9e125"]
    numbers = [sign + number for number in [*positive, "0"] for sign in ["", "-"]]
    for number in numbers:
        client.put_item(TableName=name, Item={"p": {"N": "7.00"}, "s": {"N": number}})
    query = {"KeyConditionExpression": "p = :p", "ExpressionAttributeValues": {":p": {"N": "0.7e1"}}}
    found = all_items(client.query, TableName=name, **query)
    assert [Decimal(item["s"]["N"]) for item in found] == sorted(set(map(Decimal, numbers)))
    assert {item["p"]["N"] for item in found} == {"7"}


@pytest.mark.parametrize(("kind", "byte", "other"), [("S", "/", "%"), ("B", b"\0", b"\xff")], ids=["S", "B"])
def test_the_longest_keys_work_and_differ_in_their_last_byte(cluster, kind, byte, other):
    indexes = [index("same", "p", "s")]
    table = create_table(cluster.urls[0], "ps", {"p": kind, "s": kind}, GlobalSecondaryIndexes=indexes)
    ends = sorted([byte, other])
    keys = [{"p": byte * 2047 + p, "s": byte * 1023 + s} for p in ends for s in ends]
    fill(table, keys)
    assert [get(table, key) for key in keys] == keys
    for target in [{}, {"IndexName": "same"}]:
        assert all_items(table.query, KeyConditionExpression=Key("p").eq(keys[0]["p"]), Limit=1, **target) == keys[:2]
        assert len(all_items(table.scan, Limit=1, **target)) == 4
    for p, s in [(2049, 1), (1, 1025), (0, 1), (1, 0)]:
        assert error_of(table.put_item, Item={"p": byte * p, "s": byte * s}) == VALIDATION


# In JSON, a control character takes six bytes.
@pytest.mark.parametrize("byte", ["x", "\x01", b"\xff"], ids=["text", "escaped", "binary"])
def test_an_item_holds_exactly_400_kb(table, byte):
    key = new_key()
    item = key | {"v": byte * (MAX_ITEM - len("pv" + key["p"]))}
    table.put_item(Item=item)
    assert error_of(table.put_item, Item=item | {"v": item["v"] + byte}) == VALIDATION
    assert error_of(table.update_item, Key=key, **add(1)) == VALIDATION
    assert table.delete_item(Key=key, ReturnValues="ALL_OLD")["Attributes"] == item


def test_legacy_parameters_work_but_do_not_mix_with_expressions(table):
    def comparison(operator, value):
        return {"ComparisonOperator": operator, "AttributeValueList": [value]}

    key = new_key()
    creation = {"Item": key | {"n": 1, "tags": {"a", "b"}, "old": 1}, "Expected": {"p": {"Exists": False}}}
    assert [error_of(table.put_item, **creation) for _ in range(2)] == [None, CONDITION_FAILED]
    updates = {
        "n": {"Action": "ADD", "Value": 2},
        "tags": {"Action": "DELETE", "Value": {"a"}},
        "old": {"Action": "DELETE"},
        "a.b": {"Value": "no path"},
    }
    update = {"Key": key, "AttributeUpdates": updates, "Expected": {"n": {"Value": 1}, "old": comparison("GT", 1)}}
    assert error_of(table.update_item, **update) == CONDITION_FAILED
    assert error_of(table.update_item, **update, ConditionExpression="attribute_exists(p)") == VALIDATION
    table.update_item(**update, ConditionalOperator="OR")
    assert get(table, key) == key | {"n": 3, "tags": {"b"}, "a.b": "no path"}
    assert table.get_item(Key=key, AttributesToGet=["a.b"])["Item"] == {"a.b": "no path"}
    by_key = {"p": comparison("EQ", key["p"])}
    assert all_items(table.scan, ScanFilter=by_key, AttributesToGet=["n"]) == [{"n": 3}]
    assert all_items(table.query, KeyConditions=by_key, QueryFilter={"n": comparison("LT", 3)}) == []
    # Vault depends on this exception.
    assert all_items(table.query, KeyConditions=by_key, ProjectionExpression="n") == [{"n": 3}]


def test_an_update_returns_the_values_that_it_asks_for(table):
    key = new_key()
    old = key | {"a": 1, "b": 2, "gone": 3, "kept": 4}
    for wanted, expected in {
        "NONE": None,
        "ALL_OLD": old,
        "UPDATED_OLD": {"a": 1, "gone": 3},
        "ALL_NEW": key | {"a": 2, "b": 2, "c": 1, "kept": 4},
        "UPDATED_NEW": {"a": 2, "c": 1},
    }.items():
        table.put_item(Item=old)
        response = table.update_item(Key=key, UpdateExpression="SET a = b, c = a REMOVE gone", ReturnValues=wanted)
        assert response.get("Attributes") == expected, wanted


def test_puts_deletes_and_failed_conditions_return_the_old_item(table):
    key, old = new_key(), {"ReturnValues": "ALL_OLD"}
    failing = {"Key": key, "ConditionExpression": Attr("n").eq(0)}
    assert "Attributes" not in table.put_item(Item=key | {"n": 1}, **old)
    assert table.put_item(Item=key, **old)["Attributes"] == key | {"n": 1}
    assert error_of(table.put_item, Item=key, ReturnValues="ALL_NEW") == VALIDATION
    assert "Item" not in refusal(table.delete_item, **failing)
    failed = refusal(table.delete_item, **failing, ReturnValuesOnConditionCheckFailure="ALL_OLD")
    assert (failed["Error"]["Code"], failed["Item"]) == (CONDITION_FAILED, {"p": {"S": key["p"]}})
    assert [table.delete_item(Key=key, **old).get("Attributes") for _ in range(2)] == [key, None]


def test_capacity_counts_whole_items_in_dynamodbs_units(table):
    def units(call, **request):
        consumed = call(**request, ReturnConsumedCapacity="TOTAL")["ConsumedCapacity"]
        [consumed] = consumed if isinstance(consumed, list) else [consumed]
        assert consumed["TableName"] == table.name
        return consumed["CapacityUnits"]

    key, client = new_key(), table.meta.client
    put = {"TableName": table.name, "Item": key | {"v": "x" * 5000}}
    assert units(table.get_item, Key=key) == 0.5
    assert units(client.put_item, **put) == 5
    assert units(client.transact_write_items, TransactItems=[{"Put": put}]) == 10
    assert units(table.update_item, Key=key, **add(1)) == 5
    assert units(table.get_item, Key=key, ConsistentRead=True, ProjectionExpression="p") == 2
    assert units(table.query, KeyConditionExpression=Key("p").eq(key["p"])) == 1
    assert units(client.batch_get_item, RequestItems={table.name: {"Keys": [key]}}) == 1
    assert units(client.transact_get_items, TransactItems=[{"Get": {"TableName": table.name, "Key": key}}]) == 4
    assert units(table.delete_item, Key=key) == 5
    assert "ConsumedCapacity" not in table.get_item(Key=key)


@pytest.mark.parametrize("in_transaction", [False, True])
def test_the_capacity_of_a_write_counts_the_stored_item_and_each_changed_index_entry(cluster, in_transaction):
    def index_units(kind, **request):
        """Returns the units of both indexes. The item itself always costs 3 units, or 6 in a transaction."""
        client, request = table.meta.client, request | {"TableName": table.name}
        if in_transaction:
            response = client.transact_write_items(TransactItems=[{kind: request}], ReturnConsumedCapacity="INDEXES")
            [consumed] = response["ConsumedCapacity"]
        else:
            response = getattr(client, f"{kind.lower()}_item")(**request, ReturnConsumedCapacity="INDEXES")
            consumed = response["ConsumedCapacity"]
        indexes = [("GlobalSecondaryIndexes", "whole"), ("LocalSecondaryIndexes", "keys")]
        units = [consumed[kind][name]["CapacityUnits"] if kind in consumed else 0 for kind, name in indexes]
        of_table = 6 if in_transaction else 3
        assert (consumed["Table"]["CapacityUnits"], consumed["CapacityUnits"]) == (of_table, of_table + sum(units))
        return units

    table = create_table(
        cluster.urls[0],
        "ps",
        dict.fromkeys("psk", "S"),
        GlobalSecondaryIndexes=[index("whole", "k")],
        LocalSecondaryIndexes=[index("keys", "p", "k", "KEYS_ONLY")],
    )
    key = {"p": "a", "s": "b"}
    item = key | {"v": "x" * 3000}
    assert index_units("Put", Item=item) == [0, 0]
    assert index_units("Put", Item=item | {"k": "c"}) == [3, 1]
    assert index_units("Put", Item=item | {"k": "c"}) == [0, 0]
    assert index_units("Update", Key=key, **add(1)) == [3, 0]
    assert index_units("Update", Key=key, UpdateExpression="SET k = p") == [6, 2]
    assert index_units("Delete", Key=key) == [3, 1]


def test_a_batch_takes_25_writes_or_100_reads_of_distinct_keys(table):
    def write(keys):
        requests = [{"PutRequest": {"Item": key}} for key in keys]
        return table.meta.client.batch_write_item(RequestItems={table.name: requests})

    def read(keys):
        return table.meta.client.batch_get_item(RequestItems={table.name: {"Keys": keys}})

    keys = [{"p": f"batch {number:03}"} for number in range(101)]
    for call, refused in [(write, keys[:26]), (read, keys), (write, keys[:1] * 2), (read, keys[:1] * 2)]:
        assert error_of(call, keys=[dict(key) for key in refused]) == VALIDATION
    assert write(keys[:25])["UnprocessedItems"] == {}
    found = read(keys[:100])
    assert found["UnprocessedKeys"] == {}
    assert sorted(found["Responses"][table.name], key=str) == keys[:25]


@pytest.mark.parametrize(
    ("service", "operation", "advice"),
    [
        ("DynamoDBStreams", "DescribeStream", "starling watch"),
        ("DynamoDB", "CreateGlobalTable", "zones"),
        ("DynamoDB", "CreateBackup", "starling backup"),
        ("DynamoDB", "Fly", "unknown"),
    ],
)
def test_an_unsupported_operation_is_refused_by_name(cluster, service, operation, advice):
    error, message = post(cluster, operation, "{}", service)
    assert error == "UnknownOperationException"
    assert operation in message and advice in message


def test_the_lists_of_what_starling_lacks_are_empty(cluster, table):
    client = connect(cluster.urls[0])
    assert client.list_backups(TableName=table.name, BackupType="ALL", Limit=10)["BackupSummaries"] == []
    assert client.list_contributor_insights(TableName=table.name)["ContributorInsightsSummaries"] == []
    assert client.list_exports(TableArn=table.table_arn)["ExportSummaries"] == []
    assert client.list_imports(PageSize=10)["ImportSummaryList"] == []
    assert client.list_global_tables(Limit=10)["GlobalTables"] == []
    assert post(cluster, "ListStreams", json.dumps({"TableName": table.name}), "DynamoDBStreams") == ("", None)


def test_the_messages_that_programs_compare_are_those_of_dynamodb(cluster, table):
    """Programs choose their fallback by the whole text, so these messages cannot have advice."""

    def message(call, **request):
        return refusal(call, **request)["Error"]["Message"]

    def update(expression):
        values = {"ExpressionAttributeValues": {":v": 1}}
        return message(table.update_item, Key=new_key(), UpdateExpression=expression, **values)

    client = connect(cluster.urls[0])
    too_large = new_key() | {"v": "x" * MAX_ITEM}
    assert update("SET a.b = :v") == "The document path provided in the update expression is invalid for update"
    assert update("SET n = n + :v") == "The provided expression refers to an attribute that does not exist in the item"
    assert message(table.put_item, Item=too_large) == "Item size has exceeded the maximum allowed size"
    assert message(table.get_item, Key={"other": "a"}) == "The provided key element does not match the schema"
    assert message(client.scan, TableName="absent") == "Requested resource not found"
    for call in [client.describe_table, client.delete_table]:
        assert message(call, TableName="absent") == "Requested resource not found: Table: absent not found"


def test_the_calls_for_recovery_have_their_own_error_for_a_missing_table(cluster):
    client = connect(cluster.urls[0])
    off = {"PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": False}}
    assert error_of(client.describe_continuous_backups, TableName="absent") == "TableNotFoundException"
    assert error_of(client.update_continuous_backups, TableName="absent", **off) == "TableNotFoundException"


def test_a_compressed_request_is_refused_with_advice(cluster):
    def compress(request, **_):
        request.data, request.headers["Content-Encoding"] = zlib.compress(request.data), "deflate"

    client = connect(cluster.urls[0])
    client.meta.events.register("before-sign", compress)
    assert "uncompressed" in refusal(client.list_tables)["Error"]["Message"]


def test_no_parameter_is_ignored_unless_it_is_null(cluster, table):
    request = {"TableName": table.name, "Key": {"p": {"S": "absent"}}}
    for operation in ["GetItem", "DeleteItem"]:
        assert post(cluster, operation, json.dumps(request | {"ExpressionAttributeNames": None})) == ("", None)
        error, message = post(cluster, operation, json.dumps(request | {"DryRun": True}))
        assert error == VALIDATION and "DryRun" in message
    stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    assert "starling watch" in refusal(table.update, StreamSpecification=stream)["Error"]["Message"]
    assert post(cluster, "GetItem", "{")[0] == "SerializationException"


def test_input_past_a_limit_is_refused_within_the_memory_limit(cluster, table):
    def put(value):
        batch = {"RequestItems": {table.name: [{"PutRequest": {"Item": {"p": {"S": "limits"}, "v": "VALUE"}}}]}}
        return post(cluster, "BatchWriteItem", json.dumps(batch).replace('"VALUE"', value))[0]

    def nested(levels):
        return '{"L":[' * levels + "]}" * levels

    assert [put(nested(levels)) for levels in [32, 34, 2_000_000]] == ["", VALIDATION, VALIDATION]
    assert put('{"L":[' + '{"M":{}},' * 1_800_000 + '{"M":{}}]}') == VALIDATION
    assert put('{"SS":[' + '"",' * 5_000_000 + '""]}') == VALIDATION
    for number in ["1e126", "1e-131", "1e999999999", "1e-" + "9" * 30, "1" * 39, "1" * 16_000_000]:
        assert put(json.dumps({"N": number})) == VALIDATION, number[:40]
    for condition in ["(" * 4096, "(" * 2045 + "a = b" + ")" * 2045, "a = b".ljust(4097)]:
        assert error_of(table.delete_item, Key=new_key(), ConditionExpression=condition) == VALIDATION
    # The node refuses an oversized body before it arrives.
    assert post(cluster, "BatchWriteItem", "", length=(16 << 20) + 1)[0] == VALIDATION

    assert get(table, {"p": "limits"})
    assert_within_the_memory_limit(cluster)


@pytest.mark.parametrize("items", [1, 128])
def test_small_updates_of_large_items_stay_within_the_memory_limit(cluster, table, items):
    keys = [new_key() for _ in range(items)]
    for key in keys:
        table.put_item(Item={**key, "n": 0, "v": "v" * 400_000})
    clients = [open_table(url, table.name).meta.client for url in cluster.urls]

    def increment(call):
        request = {"TableName": table.name, "Key": keys[call % items], **add(1), "ReturnValues": "ALL_NEW"}
        return error_of(clients[call % 3].update_item, **request)

    with ThreadPoolExecutor(128) as pool:
        errors = list(pool.map(increment, range(256)))
    assert_within_the_memory_limit(cluster)
    # The nodes may shed this load, but only a 500 may hide a write.
    applied = sum(get(table, key)["n"] for key in keys)
    assert 0 < errors.count(None) <= applied <= errors.count(None) + errors.count("InternalServerError")


def test_a_burst_of_updates_that_return_large_items_stays_within_the_memory_limit(single_node):
    table = create_table(single_node.urls[0])
    fill(table, [{"p": str(n), "n": 0, "one": 1, "v": "v" * 400_000} for n in range(4)])
    update = {"TableName": table.name, "UpdateExpression": "SET n = n + one", "ReturnValues": "ALL_NEW"}
    headers = {"X-Amz-Target": "DynamoDB_20120810.UpdateItem", "Content-Type": "application/x-amz-json-1.0"}
    address = single_node.urls[0].removeprefix("http://")
    with ExitStack() as stack:
        connections = [stack.enter_context(closing(HTTPConnection(address, timeout=WAIT_LIMIT))) for _ in range(480)]
        for connection in connections:
            connection.connect()
        for n, connection in enumerate(connections):
            connection.request("POST", "/", json.dumps(update | {"Key": {"p": {"S": str(n % 4)}}}), headers)
        statuses = [connection.getresponse().status for connection in connections]
    assert_within_the_memory_limit(single_node)
    applied = sum(get(table, {"p": str(n)})["n"] for n in range(4))
    assert 0 < statuses.count(200) <= applied <= statuses.count(200) + statuses.count(500)


def test_a_transaction_on_100_large_items_does_not_overload_a_small_node(single_node):
    table, keys = create_table(single_node.urls[0]), [new_key() for _ in range(100)]
    for key in keys:
        table.put_item(Item=key | {"v": "v" * 400_000})
    updates = [{"Update": {"TableName": table.name, "Key": key, **add(1)}} for key in keys]
    table.meta.client.transact_write_items(TransactItems=updates)
    metrics = httpx.get(f"{single_node.urls[0]}/metrics", timeout=WAIT_LIMIT).text
    assert "starling_transaction_restarts_total 0" in metrics
    assert_within_the_memory_limit(single_node)


def assert_within_the_memory_limit(cluster):
    for node in cluster.json("local", "status")["nodes"]:
        peak = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{node['pid']}/status").read_text())
        assert int(peak[1]) < MEMORY_MIB << 10
