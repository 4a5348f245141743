"""PartiQL through boto3: single statements, batches and transactions. In a statement, `@` stands for the table."""

import uuid
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import httpx
import pytest
from boto3.dynamodb.types import Binary

from dynamodb import (
    CANCELLED,
    CONDITION_FAILED,
    NOT_FOUND,
    VALIDATION,
    create_table,
    error_of,
    fill,
    get,
    index,
    new_key,
    open_table,
    refusal,
    retrying,
)

DUPLICATE = "DuplicateItemException"
# The partitions a, b and c have the sort keys 0 to 3. Only the items with an even sort key are in the global index.
ORDERS = [
    {"p": p, "s": s, "n": 4 * at + s, "l": 9 - s} | ({} if s % 2 else {"g": "even"})
    for at, p in enumerate("abc")
    for s in range(4)
]
DOCUMENT = {
    "n": 5,
    "name": "Ann's café",
    "bytes": Binary(b"\x00\xff"),
    "flag": True,
    "nothing": None,
    "tags": {"x", "y"},
    "list": [1, "two", {"k": 3}],
    "map": {"city": "Oslo", "geo": {"lat": 59}},
}


@pytest.fixture(scope="module")
def orders(cluster):
    table = create_table(
        cluster.urls[0],
        "ps",
        {"p": "S", "s": "N", "g": "S", "n": "N", "l": "N"},
        GlobalSecondaryIndexes=[index("global", "g", "n", "KEYS_ONLY")],
        LocalSecondaryIndexes=[index("local", "p", "l", "KEYS_ONLY")],
    )
    fill(table, ORDERS)
    return table


@pytest.fixture
def key(table):
    """The key of a new copy of `DOCUMENT`."""
    key = new_key()
    table.put_item(Item=key | DOCUMENT)
    return key


def statement(table, text, *parameters, **options):
    given = {"Parameters": list(parameters)} if parameters else {}
    return {"Statement": text.replace("@", f'"{table.name}"'), **given, **options}


def execute(table, text, *parameters, **options):
    return table.meta.client.execute_statement(**statement(table, text, *parameters, **options))


def rows(table, text, *parameters, **options):
    response = execute(table, text, *parameters, **options)
    assert "NextToken" not in response
    return response["Items"]


def pages(table, text, *parameters, **options):
    for _ in range(100):
        yield (page := execute(table, text, *parameters, **options))["Items"]
        if "NextToken" not in page:
            return
        options["NextToken"] = page["NextToken"]
    pytest.fail("the pages do not end")


def refused(table, text, *parameters, **options):
    return refusal(lambda: execute(table, text, *parameters, **options))


def failure(table, text, *parameters, **options):
    return error_of(lambda: execute(table, text, *parameters, **options))


def batch(table, *statements):
    return table.meta.client.batch_execute_statement(Statements=list(statements))["Responses"]


def transact(table, *statements, **options):
    return table.meta.client.execute_transaction(TransactStatements=list(statements), **options)["Responses"]


def codes(responses):
    return [response.get("Error", {}).get("Code") for response in responses]


def keys(items):
    return " ".join(f"{item['p']}{item['s']}" for item in items)


def test_an_insert_takes_every_type_as_a_literal_or_as_a_parameter(table):
    literal, parameter = new_key(), new_key()
    text = """insert into @ value {
        'p': ?, 'n': 0.5e1, 'name': 'Ann''s café', 'bytes': ?, 'flag': true, 'nothing': NULL, -- a comment
        'tags': <<'y', 'x'>>, 'list': [1, 'two', {'k': ?}], 'map': {'city': 'Oslo', 'geo': {'lat': 59}}
    }"""
    assert rows(table, text, literal["p"], DOCUMENT["bytes"], 3) == []
    item = parameter | DOCUMENT
    entries = ", ".join(f"'{name}': ?" for name in item)
    execute(table, f"INSERT INTO @ VALUE {{{entries}}}", *item.values())
    for key in [literal, parameter]:
        assert [get(table, key)] == rows(table, "SELECT * FROM @ WHERE p = ?", key["p"]) == [key | DOCUMENT]


def test_an_insert_never_replaces_an_item(table, key):
    assert failure(table, "INSERT INTO @ VALUE {'p': ?}", key["p"]) == DUPLICATE
    assert get(table, key) == key | DOCUMENT


def test_a_parameter_is_never_read_as_part_of_the_statement(table, key):
    text = f"{key['p']}' OR p <> '?"
    assert rows(table, "SELECT * FROM @ WHERE p = ?", text) == []
    execute(table, "INSERT INTO @ VALUE {'p': ?, 'mark': '?'}", text)
    assert get(table, {"p": text}) == {"p": text, "mark": "?"}


@pytest.mark.parametrize(
    ("condition", "matches"),
    [
        ("n = 5.0 AND n <> 6 AND n != '5' AND 4 < n AND n <= 5", True),
        ("n > 5 OR n = '5' OR N = 5", False),
        ("n BETWEEN 5 AND 6 AND n IN [4, 5] AND n IN (5) AND n NOT IN [6]", True),
        ("n = 5 OR n = 1 AND n = 2", True),
        ("NOT n = 5 AND n = 1", False),
        ("begins_with(\"name\", 'Ann''') AND contains(\"name\", 'é')", True),
        ("CONTAINS(tags, 'x') AND contains(list, 'two') AND NOT contains(tags, 'z')", True),
        ("size(tags) = 2 AND SIZE(list) > 2 AND attribute_type(flag, 'BOOL')", True),
        ("map.geo.lat = 59 AND list[2].k = 3 AND \"map\"['city'] = 'Oslo'", True),
        ("tags = <<'y', 'x'>> AND map.geo = {'lat': 59} AND flag = TRUE", True),
        ("absent IS MISSING AND list[9] IS MISSING AND nothing IS NOT MISSING AND nothing IS NULL", True),
        ("nothing IS MISSING OR absent IS NOT MISSING OR absent = 1 OR n IS NULL", False),
    ],
)
def test_a_condition_means_the_same_in_reads_and_writes(table, key, condition, matches):
    where = f"WHERE p = '{key['p']}' AND ({condition})"
    assert rows(table, f"SELECT p FROM @ {where}") == ([key] if matches else [])
    for write in ["UPDATE @ SET seen = true", "DELETE FROM @"]:
        assert failure(table, f"{write} {where}") == (None if matches else CONDITION_FAILED)
    assert get(table, key) == (None if matches else key | DOCUMENT)


def test_a_column_has_the_last_name_of_its_path_and_may_be_missing(table, key):
    found = rows(table, 'SELECT "name", map.geo.lat, list[1], absent FROM @ WHERE p = ?', key["p"], ConsistentRead=True)
    assert found == [{"name": DOCUMENT["name"], "lat": 59, "list[1]": "two"}]
    assert rows(table, "SELECT absent FROM @ WHERE p = ?", key["p"]) == [{}]


@pytest.mark.parametrize(
    ("rest", "operation", "expected"),
    [
        ("WHERE p = 'a' AND s = 1", "GetItem", "a1"),
        ("WHERE s = 1 AND n = 0 AND 'a' = p", "GetItem", ""),
        ("WHERE p IN ['b', 'a', 'b', 'z'] AND s IN [3, 1]", "GetItem", "a1 a3 b1 b3"),
        ("WHERE (p = 'a' AND s = 0) OR (p = 'c' AND s = 2)", "GetItem", "a0 c2"),
        ("WHERE p = 'b'", "Query", "b0 b1 b2 b3"),
        ("WHERE p = 'b' ORDER BY s DESC", "Query", "b3 b2 b1 b0"),
        ("WHERE p = 'b' AND s > 0 AND s < 3", "Query", "b1 b2"),
        ("WHERE p = 'b' AND s <> 1 AND g IS NOT MISSING", "Query", "b0 b2"),
        ("WHERE p = 'b' AND (s = 0 OR n = 7)", "Query", "b0 b3"),
        ("WHERE (p = 'a' OR p = 'c') AND s BETWEEN 2 AND 9", "Query", "a2 a3 c2 c3"),
        ("WHERE p IN ['a', 'c'] AND s >= 2 ORDER BY p DESC", "Query", "c2 c3 a2 a3"),
        ("WHERE p IN ['a', 'c'] AND s >= 2 ORDER BY p ASC, s DESC", "Query", "a3 a2 c3 c2"),
        (".\"global\" WHERE g = 'even' AND n > 2 ORDER BY n DESC", "Query", "c2 c0 b2 b0"),
        (".\"global\" WHERE g = 'even' AND n = 4", "Query", "b0"),
        (".\"local\" WHERE p = 'a' AND l < 9", "Query", "a3 a2 a1"),
    ],
)
def test_a_statement_that_names_a_key_never_scans_and_its_pages_keep_the_order(orders, rest, operation, expected):
    text = f"SELECT p, s FROM @{rest if rest.startswith('.') else f' {rest}'}"
    assert planned_operation(orders, text) == operation
    assert keys(rows(orders, text)) == expected
    for limit in [1, 3]:
        found = list(pages(orders, text, Limit=limit))
        assert keys(sum(found, [])) == expected
        assert max(map(len, found)) <= limit


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("@", keys(ORDERS)),
        ("@ WHERE s = 1", "a1 b1 c1"),
        ("@ WHERE p > 'b' AND s < 2", "c0 c1"),
        ("@ WHERE p = 'a' OR n = 11", "a0 a1 a2 a3 c3"),
        ('@."global"', "a0 a2 b0 b2 c0 c2"),
    ],
)
def test_a_statement_without_a_partition_key_scans(orders, source, expected):
    text = f"SELECT * FROM {source}"
    assert planned_operation(orders, text) == "Scan"
    assert sorted(keys(sum(pages(orders, text, Limit=5), [])).split()) == expected.split()


def planned_operation(table, text):
    """boto3 does not know the parameter `ReturnPlan`."""
    headers = {"X-Amz-Target": "DynamoDB_20120810.ExecuteStatement"}
    request = statement(table, text, ReturnPlan=True)
    return httpx.post(table.meta.client.meta.endpoint_url, headers=headers, json=request).json()["Plan"]["Operation"]


def test_an_index_returns_its_projection_and_only_a_local_index_reads_the_table(orders):
    assert rows(orders, "SELECT * FROM @.\"global\" WHERE g = 'even' AND n = 4") == [
        {"p": "b", "s": 0, "g": "even", "n": 4}
    ]
    assert rows(orders, "SELECT * FROM @.\"local\" WHERE p = 'b' AND l = 9") == [{"p": "b", "s": 0, "l": 9}]
    assert rows(orders, "SELECT n FROM @.\"local\" WHERE p = 'b' AND l = 9", ConsistentRead=True) == [{"n": 4}]
    assert failure(orders, "SELECT l FROM @.\"global\" WHERE g = 'even'") == VALIDATION
    assert failure(orders, "SELECT * FROM @.\"global\" WHERE g = 'even'", ConsistentRead=True) == VALIDATION


def test_a_scan_of_a_global_index_finds_an_attribute_missing_that_the_index_does_not_project(orders):
    assert rows(orders, 'SELECT p FROM @."global" WHERE l = 9') == []
    assert len(rows(orders, 'SELECT p FROM @."global" WHERE NOT l = 9')) == 6
    assert failure(orders, "SELECT p FROM @.\"global\" WHERE g = 'even' AND l = 9") == VALIDATION


def test_the_limit_counts_items_before_the_filter_and_a_token_belongs_to_its_statement(cluster, orders):
    text = "SELECT n FROM @ WHERE p = ? AND n = 3"
    first = execute(orders, text, "a", Limit=3)
    assert first["Items"] == []
    token = {"NextToken": first["NextToken"]}
    assert rows(open_table(cluster.urls[1], orders.name), text, "a", **token) == [{"n": 3}]
    assert failure(orders, text, "b", **token) == VALIDATION
    assert failure(orders, text, "a", NextToken="garbage") == VALIDATION


def test_a_page_ends_after_a_megabyte(table):
    large = [new_key() for _ in range(5)]
    fill(table, [key | {"v": "x" * 390_000} for key in large])
    found = list(pages(table, "SELECT p FROM @ WHERE p IN [?, ?, ?, ?, ?]", *(key["p"] for key in large)))
    assert [len(page) for page in found] == [3, 2]
    assert sum(found, []) == sorted(large, key=str)


def test_the_consumed_capacity_is_that_of_the_requests(table, key):
    def units(text, *parameters, **options):
        consumed = execute(table, text, *parameters, ReturnConsumedCapacity="TOTAL", **options)["ConsumedCapacity"]
        assert consumed["TableName"] == table.name
        return consumed["CapacityUnits"]

    assert units("SELECT * FROM @ WHERE p = ?", key["p"]) == 0.5
    assert units("SELECT * FROM @ WHERE p IN [?, 'absent']", key["p"], ConsistentRead=True) == 2
    assert units("UPDATE @ SET v = ? WHERE p = ?", "x" * 2500, key["p"]) == 3


@pytest.mark.parametrize(
    ("changes", "changed", "removed"),
    [
        ("SET n = n + 0.5 SET old = n", {"n": Decimal("5.5"), "old": 5}, []),
        ("SET n = n - 7, added = {'a': [<<1>>]}", {"n": -2, "added": {"a": [{1}]}}, []),
        ("SET tags = set_add(tags, <<'y', 'z'>>)", {"tags": {"x", "y", "z"}}, []),
        ("SET added = set_add(added, <<1>>)", {"added": {1}}, []),
        ("SET tags = set_delete(tags, <<'x', 'z'>>)", {"tags": {"y"}}, []),
        ("SET tags = SET_DELETE(tags, <<'x', 'y'>>)", {}, ["tags"]),
        ("SET list = list_append(list, [4])", {"list": [1, "two", {"k": 3}, 4]}, []),
        ("SET list = list_append([0], list)", {"list": [0, 1, "two", {"k": 3}]}, []),
        ("SET n = if_not_exists(n, 0), added = if_not_exists(added, 0)", {"added": 0}, []),
        ("SET list[2].k = 4 SET list[9] = 5", {"list": [1, "two", {"k": 4}, 5]}, []),
        ("SET map.geo.lon = 10 REMOVE map.city", {"map": {"geo": {"lat": 59, "lon": 10}}}, []),
        ("REMOVE list[0] REMOVE flag, absent SET n = NULL", {"list": ["two", {"k": 3}], "n": None}, ["flag"]),
    ],
)
def test_an_update_changes_the_item(table, key, changes, changed, removed):
    assert rows(table, f"UPDATE @ {changes} WHERE p = ?", key["p"]) == []
    assert get(table, key) == {name: value for name, value in (key | DOCUMENT | changed).items() if name not in removed}


def test_a_write_returns_the_values_that_it_asks_for(table, key):
    def increment(wanted):
        return rows(table, f"UPDATE @ SET n = n + ? WHERE p = ? RETURNING {wanted} *", 1, key["p"])

    assert increment("ALL OLD") == [key | DOCUMENT]
    assert increment("ALL NEW") == [key | DOCUMENT | {"n": 7}]
    assert increment("MODIFIED OLD") == [{"n": 7}]
    assert increment("MODIFIED NEW") == [{"n": 9}]
    nested = "UPDATE @ SET map.city = 'Oslo' WHERE p = ? RETURNING MODIFIED NEW *"
    assert rows(table, nested, key["p"]) == [{"map": {"city": "Oslo"}}]
    assert rows(table, "UPDATE @ REMOVE absent WHERE p = ? RETURNING MODIFIED NEW *", key["p"]) == []
    delete = "DELETE FROM @ WHERE p = ? RETURNING ALL OLD *"
    assert [rows(table, delete, key["p"]) for _ in range(2)] == [[key | DOCUMENT | {"n": 9}], []]


def test_an_update_of_a_missing_item_fails_but_a_delete_succeeds(table):
    key = new_key()
    assert failure(table, "UPDATE @ SET n = 1 WHERE p = ?", key["p"]) == CONDITION_FAILED
    assert failure(table, "DELETE FROM @ WHERE p = ? AND n = 1", key["p"]) is None
    assert get(table, key) is None


def test_a_failed_condition_returns_the_item_on_request(table, key):
    text = "UPDATE @ SET n = 1 WHERE p = ? AND n = 0"
    assert "Item" not in refused(table, text, key["p"])
    assert refused(table, text, key["p"], ReturnValuesOnConditionCheckFailure="ALL_OLD")["Item"]["n"] == {"N": "5"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("SELEKT * FROM @", "Statement wasn't well formed, can't be processed"),
        ("SELECT *\nFROM @\nWHERE p = = 1", "line 3, column 11"),
        ("SELECT * FROM @ WHERE p = ?", "Number of parameters in request and statement don't match"),
        ("SELECT * FROM @ LIMIT 1", "`Limit`"),
        ("SELECT COUNT(*) FROM @", "COUNT"),
        ("SELECT * FROM @ ORDER BY s", "Must have WHERE clause"),
        ("SELECT * FROM @ WHERE p = 'a' ORDER BY n", "ORDER BY"),
        ("SELECT * FROM @ WHERE p = 1", "Type mismatch"),
        ("SELECT * FROM @ WHERE n < true", "operand type"),
        ('SELECT * FROM @."absent"', "The table does not have the specified index"),
        ("INSERT INTO @ VALUE {'p': 'z'}", "key"),
        ("INSERT INTO @ VALUE {'p': 'z', 's': 0, 'g': 1}", "Type mismatch"),
        ("UPDATE @ SET n = 0 WHERE p = 'a'", "Where clause does not contain a mandatory equality"),
        ("UPDATE @ SET s = 9 WHERE p = 'a' AND s = 0", "part of the key"),
        ("UPDATE @ SET n = absent + 1 WHERE p = 'a' AND s = 0", "does not exist"),
        ("DELETE FROM @", "WHERE"),
        ("DELETE FROM @ WHERE p = 'a' AND s IN [0, 1]", "Where clause does not contain a mandatory equality"),
        ("DELETE FROM @ WHERE p = 'a' AND s = 0 RETURNING ALL NEW *", "Invalid returning clause"),
        ("EXISTS(SELECT * FROM @ WHERE p = 'a' AND s = 0 AND n = 0)", "ExecuteTransaction"),
        pytest.param("SELECT * FROM @ WHERE " + "(" * 4000, "nested too deeply", id="deep"),
        pytest.param("SELECT * FROM @" + " " * 8192, "8192", id="long"),
    ],
)
def test_an_invalid_statement_is_refused_with_its_reason(orders, text, message):
    error = refused(orders, text)["Error"]
    assert error["Code"] == VALIDATION
    assert message in error["Message"]
    assert rows(orders, "SELECT * FROM @ WHERE p IN ['a', 'z']") == ORDERS[:4]


def test_statements_follow_a_table_that_another_node_creates_again_with_another_key(cluster):
    second = open_table(cluster.urls[1], uuid.uuid4().hex)
    assert failure(second, "SELECT * FROM @") == NOT_FOUND
    for name in "pq":
        first = create_table(cluster.urls[0], name, name=second.name)
        execute(second, f"INSERT INTO @ VALUE {{'{name}': 'a'}}")
        assert rows(second, f"SELECT * FROM @ WHERE {name} = 'a'") == [{name: "a"}]
        first.delete()


def test_each_write_of_a_batch_succeeds_or_fails_alone(table):
    new, updated, deleted, taken, unmet = (new_key() for _ in range(5))
    fill(table, [updated, deleted, taken, unmet])
    responses = batch(
        table,
        statement(table, "INSERT INTO @ VALUE {'p': ?}", new["p"]),
        statement(table, "UPDATE @ SET n = 1 WHERE p = ? RETURNING ALL NEW *", updated["p"]),
        statement(table, "DELETE FROM @ WHERE p = ?", deleted["p"]),
        statement(table, "INSERT INTO @ VALUE {'p': ?, 'n': 1}", taken["p"]),
        statement(table, "DELETE FROM @ WHERE p = ? AND n = 1", unmet["p"]),
        statement(table, "DELETE FROM absent WHERE p = 'a'"),
        statement(table, "DELETE"),
    )
    assert responses[0] == {"TableName": table.name}
    assert responses[1]["Item"] == updated | {"n": 1}
    assert codes(responses[:3]) == [None] * 3
    assert codes(responses[3:]) == ["DuplicateItem", "ConditionalCheckFailed", "ResourceNotFound", "ValidationError"]
    stored = [get(table, key) for key in [new, updated, deleted, taken, unmet]]
    assert stored == [new, updated | {"n": 1}, None, taken, unmet]


def test_each_read_of_a_batch_names_one_item_of_any_table(table, orders, key):
    responses = batch(
        table,
        statement(orders, "SELECT n FROM @ WHERE p = 'c' AND s = 1", ConsistentRead=True),
        statement(table, "SELECT * FROM @ WHERE p = ?", key["p"]),
        statement(table, "SELECT * FROM @ WHERE p = 'absent'"),
        statement(orders, "SELECT * FROM @ WHERE p = 'c'"),
        statement(orders, "SELECT * FROM @.\"local\" WHERE p = 'c' AND s = 2 AND l = 7"),
    )
    assert responses[:3] == [
        {"TableName": orders.name, "Item": {"n": 9}},
        {"TableName": table.name, "Item": key | DOCUMENT},
        {"TableName": table.name},
    ]
    assert codes(responses[3:]) == ["ValidationError"] * 2


@pytest.mark.parametrize(("run", "limit"), [(batch, 25), (transact, 100)])
def test_a_batch_or_a_transaction_has_only_reads_or_only_writes_of_distinct_items(table, run, limit):
    def insert(key):
        return statement(table, "INSERT INTO @ VALUE {'p': ?}", key["p"])

    def select(key):
        return statement(table, "SELECT * FROM @ WHERE p = ?", key["p"])

    many = [new_key() for _ in range(limit + 1)]
    first, second = many[:2]
    assert error_of(lambda: run(table, *map(insert, many))) == VALIDATION
    assert error_of(lambda: run(table, insert(first), select(second))) == VALIDATION
    assert error_of(lambda: run(table, insert(first), insert(first))) == VALIDATION
    assert get(table, first) is None
    run(table, *map(insert, many[:limit]))
    assert [response.get("Item") for response in run(table, *map(select, many[1:]))] == [*many[1:limit], None]


def test_a_transaction_commits_or_gives_a_reason_for_each_statement(cluster, table):
    other = create_table(cluster.urls[0])
    new, checked, updated, deleted, taken = (new_key() for _ in range(5))

    def run():
        with_item = {"ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
        return transact(
            table,
            statement(other, "INSERT INTO @ VALUE {'p': ?}", new["p"]),
            statement(table, "EXISTS(SELECT * FROM @ WHERE p = ? AND n = 1)", checked["p"], **with_item),
            statement(table, "UPDATE @ SET n = n + 1 WHERE p = ?", updated["p"]),
            statement(table, "DELETE FROM @ WHERE p = ? AND n = 1", deleted["p"]),
            statement(table, "INSERT INTO @ VALUE {'p': ?, 'n': 3}", taken["p"]),
        )

    fill(table, [checked, deleted, taken])
    cancelled = refusal(run)
    reasons = cancelled["CancellationReasons"]
    assert cancelled["Error"]["Code"] == CANCELLED
    assert [reason["Code"] for reason in reasons] == ["None", *["ConditionalCheckFailed"] * 3, "DuplicateItem"]
    assert "[None, ConditionalCheckFailed, " in cancelled["Error"]["Message"]
    assert cancelled["Error"]["Message"].endswith("DuplicateItem]")
    assert [reason.get("Item") for reason in reasons] == [None, {"p": {"S": checked["p"]}}, None, None, None]
    assert get(other, new) is None

    fill(table, [key | {"n": 1} for key in [checked, updated, deleted]])
    table.delete_item(Key=dict(taken))
    run()
    assert get(other, new) == new
    stored = [get(table, key) for key in [checked, updated, deleted, taken]]
    assert stored == [checked | {"n": 1}, updated | {"n": 2}, None, taken | {"n": 3}]


@pytest.mark.parametrize(
    "text", ["UPDATE", "DELETE FROM @ WHERE n = 1", "DELETE FROM @ WHERE p = 'a' RETURNING ALL OLD *"]
)
def test_an_invalid_statement_of_a_transaction_is_named(table, key, text):
    valid = statement(table, "DELETE FROM @ WHERE p = ?", key["p"])
    error = refusal(lambda: transact(table, valid, statement(table, text)))["Error"]
    assert error["Code"] == VALIDATION
    assert "TransactStatements[1]" in error["Message"]
    assert get(table, key)


def test_a_token_applies_a_transaction_once_on_any_node(cluster, table, key):
    token = uuid.uuid4().hex

    def add(url, amount):
        update = statement(table, "UPDATE @ SET n = n + ? WHERE p = ?", amount, key["p"])
        return error_of(lambda: transact(open_table(url, table.name), update, ClientRequestToken=token))

    assert [add(url, 1) for url in cluster.urls] == [None] * 3
    assert add(cluster.urls[0], 2) == "IdempotentParameterMismatchException"
    assert get(table, key)["n"] == 6


def test_a_retried_statement_is_applied_once(cluster, table):
    key, other, lossy = new_key(), new_key(), retrying(cluster, table)
    insert, increment = "INSERT INTO @ VALUE {'p': ?, 'n': 0}", "UPDATE @ SET n = n + 1 WHERE p = ?"
    assert execute(lossy, insert, key["p"])["ResponseMetadata"]["RetryAttempts"] == 1
    assert failure(lossy, insert, key["p"]) == DUPLICATE
    assert rows(lossy, f"{increment} RETURNING MODIFIED NEW *", key["p"]) == [{"n": 1}]
    responses = batch(lossy, statement(table, increment, key["p"]), statement(table, insert, other["p"]))
    assert codes(responses) == [None, None]
    transact(lossy, statement(table, increment, key["p"]))
    assert rows(lossy, "DELETE FROM @ WHERE p = ? AND n = 3 RETURNING ALL OLD *", key["p"]) == [key | {"n": 3}]


def test_one_of_many_inserts_wins_and_no_increment_is_lost(cluster, table):
    key = new_key()
    tables = [open_table(url, table.name) for url in cluster.urls] * 8

    def insert_and_increment(table):
        error = failure(table, "INSERT INTO @ VALUE {'p': ?, 'n': 0}", key["p"])
        execute(table, "UPDATE @ SET n = n + 1 WHERE p = ?", key["p"])
        return error

    with ThreadPoolExecutor(6) as pool:
        errors = list(pool.map(insert_and_increment, tables))
    assert (errors.count(None), errors.count(DUPLICATE)) == (1, len(tables) - 1)
    assert get(table, key)["n"] == len(tables)
