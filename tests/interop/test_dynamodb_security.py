"""boto3 against a secure cluster: signatures, access keys, and permissions by table."""

import json
import ssl
import subprocess
import zlib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
import pytest
from botocore.exceptions import ClientError

from cluster import Cluster, eventually
from dynamodb import connect, error_of

KEY = {"id": {"S": "a"}}
DENIED, INVALID, UNKNOWN = "AccessDeniedException", "InvalidSignatureException", "UnrecognizedClientException"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, secure=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def owner(cluster):
    """The access key of an administrator, who has created the tables `carts` and `orders`."""
    key = add_user(cluster, "owner", "admin")
    for table in ["carts", "orders"]:
        client(cluster, key).create_table(
            TableName=table,
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
            BillingMode="PAY_PER_REQUEST",
        )
    return key


@pytest.fixture(scope="module")
def http(cluster):
    trust = ssl.create_default_context(cafile=cluster.certs / "nodes-authority.crt")
    with httpx.Client(base_url=cluster.urls[0], verify=trust, timeout=60) as http:
        yield http


@pytest.fixture(scope="module")
def bearer(cluster, owner, http):
    token = cluster.json("token", "create", "owner", "--lifetime", "1h")["token"]["token"]
    headers = {"Authorization": f"Bearer {token}"}
    eventually("n1 knows the token", lambda: http.get("/v1/whoami", headers=headers).is_success)
    return headers


def add_user(cluster, name, *grants):
    cluster.run("role", "set", name, *grants)
    cluster.run("user", "add", name, "--role", name)
    key = cluster.json("access-key", "create", name, "--lifetime", "1h")
    wait_for(cluster, key, None)
    return key


def client(cluster, key, node=0):
    return connect(cluster.urls[node], key, verify=str(cluster.certs / "nodes-authority.crt"))


def wait_for(cluster, key, error):
    clients = [client(cluster, key, node) for node in range(3)]
    eventually(f"each node's error is {error}", lambda: all(error_of(one.list_tables) == error for one in clients))


def test_a_call_over_http2_moves_the_clients_that_offer_both_versions_to_http1(cluster, bearer):
    def version(*flags):
        command = ["curl", "-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_version}", "--http2", *flags]
        trust = ["--cacert", cluster.certs / "nodes-authority.crt", cluster.urls[2]]
        return subprocess.run([*command, *trust], capture_output=True, text=True, check=True).stdout

    call = ["-H", "X-Amz-Target: DynamoDB_20120810.ListTables", "-H", f"Authorization: {bearer['Authorization']}"]
    assert [version(), version(*call, "-d", "{}"), version()] == ["2", "2", "1.1"]


def audit_log(cluster):
    return "".join(path.read_text() for path in Path(cluster.env["STARLING_LOCAL_DIR"]).rglob("audit.log"))


def wait_for_audit(cluster, *texts):
    def is_audited():
        return any(all(text in line for text in texts) for line in audit_log(cluster).splitlines())

    eventually(f"the audit log has {texts}", is_audited)


def test_a_wrong_secret_is_refused_and_audited(cluster, owner):
    assert error_of(client(cluster, owner | {"secret": "wrong"}).list_tables) == INVALID
    wait_for_audit(cluster, '"user":"owner"', '"outcome":"refused"', "does not match")


@pytest.mark.parametrize("key_id", ["X", "STARACCE55C100000000"])
def test_an_unknown_key_is_refused(cluster, owner, key_id):
    assert error_of(client(cluster, owner | {"id": key_id}).list_tables) == UNKNOWN


def test_an_old_date_is_refused(cluster, owner, monkeypatch):
    then = datetime.now(UTC) - timedelta(minutes=16)
    monkeypatch.setattr("botocore.auth.get_current_datetime", lambda: then)
    with pytest.raises(ClientError, match=f"{INVALID}.*Signature expired"):
        client(cluster, owner).list_tables()


def test_a_changed_body_is_refused(cluster, owner):
    def change(request, **_):
        request.body = request.body.replace(b'"a"', b'"b"')

    dynamodb = client(cluster, owner)
    dynamodb.meta.events.register("before-send.dynamodb.PutItem", change)
    assert error_of(dynamodb.put_item, TableName="carts", Item=KEY) == INVALID
    assert "Item" not in dynamodb.get_item(TableName="carts", Key={"id": {"S": "b"}})


def test_a_host_that_was_signed_without_its_port_is_named_as_the_cause(cluster, owner, monkeypatch):
    monkeypatch.setattr("botocore.auth._host_from_url", lambda url: httpx.URL(url).host)
    with pytest.raises(ClientError, match=f"{INVALID}.*signed Host without its port"):
        client(cluster, owner).list_tables()


def test_a_revoked_key_is_refused_and_its_secret_is_never_shown_again(cluster):
    key = add_user(cluster, "revoked", "read:carts")
    listed = json.dumps(cluster.json("access-key", "list"))
    assert key["id"] in listed
    assert all(token["user"] != "revoked" for token in cluster.json("token", "list")["tokens"])
    cluster.run("access-key", "revoke", key["id"])
    wait_for(cluster, key, UNKNOWN)
    for action in ["create the access key", "revoke access key"]:
        wait_for_audit(cluster, f"{action} {key['id']}")
    assert key["secret"] not in listed + audit_log(cluster)


def test_the_key_of_a_removed_user_is_refused_even_if_the_name_returns(cluster):
    key = add_user(cluster, "removed", "read:carts")
    cluster.run("user", "remove", "removed")
    wait_for(cluster, key, UNKNOWN)
    cluster.run("user", "add", "removed", "--role", "reader", "--reuse-name")
    assert error_of(client(cluster, key).list_tables) == UNKNOWN


def test_a_key_expires(cluster, owner):
    key = cluster.json("access-key", "create", "owner", "--lifetime", "1s")
    call = client(cluster, key).list_tables
    eventually("the key expires", lambda: error_of(call) == UNKNOWN and "key has expired" in audit_log(cluster))


def test_a_key_survives_the_rotation_of_the_clusters_keys(cluster, owner):
    cluster.run("cluster", "gossip-key", "rotate")
    cluster.run("cluster", "context-key", "rotate", "--retire-old")
    wait_for(cluster, owner, None)


def test_keys_are_managed_over_http_and_are_no_bearer_tokens(cluster, http, bearer):
    key = http.post("/v1/access-keys", headers=bearer, json={"user": "owner", "lifetime": "1h"}).json()
    wait_for(cluster, key, None)
    assert key["id"] in http.get("/v1/access-keys", headers=bearer).text
    for token in [key["id"], key["secret"], f"stl_{key['id'][4:].lower()}_{key['secret']}"]:
        assert http.get("/v1/whoami", headers={"Authorization": f"Bearer {token}"}).status_code == 401
    http.delete(f"/v1/access-keys/{key['id']}", headers=bearer).raise_for_status()
    wait_for(cluster, key, UNKNOWN)


def test_a_request_without_a_signature_needs_other_credentials(http, bearer):
    def ask(headers):
        return http.post("/", headers={"X-Amz-Target": "DynamoDB_20120810.ListTables"} | headers, content="{}")

    served, refused = ask(bearer), ask({})
    assert served.json()["TableNames"] == ["carts", "orders"]
    assert refused.json()["__type"].endswith("#MissingAuthenticationTokenException")
    for response in [served, refused]:
        assert int(response.headers["x-amz-crc32"]) == zlib.crc32(response.content)
        assert response.headers["x-amzn-requestid"]
    assert ask({"Sec-Fetch-Site": "same-origin"}).status_code == 401
    assert ask(bearer | {"Sec-Fetch-Site": "cross-site"}).json()["__type"].endswith(DENIED)


def test_batches_and_transactions_need_the_permission_for_each_table(cluster, owner):
    shop = client(cluster, add_user(cluster, "shop", "read:carts", "write:carts"))
    key = {"id": {"S": "batch"}}
    for tables, error in [(["carts", "orders"], DENIED), (["carts"], None)]:
        writes = {table: [{"PutRequest": {"Item": key}}] for table in tables}
        puts = [{"Put": {"TableName": table, "Item": key}} for table in tables]
        gets = [{"Get": {"TableName": table, "Key": key}} for table in tables]
        assert error_of(shop.batch_write_item, RequestItems=writes) == error
        assert error_of(shop.batch_get_item, RequestItems={table: {"Keys": [key]} for table in tables}) == error
        assert error_of(shop.transact_write_items, TransactItems=puts) == error
        assert error_of(shop.transact_get_items, TransactItems=gets) == error
        assert ("Item" in shop.get_item(TableName="carts", Key=key)) == (error is None)
    assert error_of(shop.scan, TableName="carts") == DENIED
    assert error_of(shop.delete_table, TableName="carts") == DENIED
    assert shop.list_tables()["TableNames"] == ["carts"]
    wait_for_audit(cluster, "shop may not write", "orders")


def test_a_user_who_may_only_write_learns_nothing_about_items(cluster, owner):
    sensor = client(cluster, add_user(cluster, "sensor", "write:carts"))
    put = {"TableName": "carts", "Item": KEY}
    for call, request in [(sensor.put_item, put), (sensor.transact_write_items, {"TransactItems": [{"Put": put}]})]:
        sensor.put_item(TableName="carts", Item=KEY | {"v": {"S": "x" * 5000}})
        over_large, over_small = (call(**request, ReturnConsumedCapacity="TOTAL") for _ in range(2))
        assert over_large["ConsumedCapacity"] == over_small["ConsumedCapacity"]
    for revealing in [{"ReturnValues": "ALL_OLD"}, {"ConditionExpression": "attribute_exists(id)"}]:
        assert error_of(sensor.put_item, TableName="carts", Item=KEY, **revealing) == DENIED
    assert error_of(sensor.update_item, TableName="carts", Key=KEY, UpdateExpression="REMOVE a") == DENIED
    for table in ["carts", "missing"]:
        assert error_of(sensor.get_item, TableName=table, Key=KEY) == DENIED


def test_a_statement_needs_the_permissions_of_its_request(cluster, owner):
    def errors(grants, *statements):
        dynamodb = client(cluster, add_user(cluster, "-".join(grants), *(f"{grant}:carts" for grant in grants)))
        return [error_of(dynamodb.execute_statement, Statement=text) for text in statements]

    select, scan = "SELECT * FROM carts WHERE id = 'sql'", "SELECT * FROM carts"
    insert, update = "INSERT INTO carts VALUE {'id': 'sql'}", "UPDATE carts SET n = 1 WHERE id = 'sql'"
    delete = "DELETE FROM carts WHERE id = 'sql'"
    elsewhere = ["SELECT * FROM orders WHERE id = 'sql'", "SELECT * FROM missing WHERE id = 'sql'"]
    assert errors(["read"], select, scan, insert, update, delete, *elsewhere) == [None, *[DENIED] * 6]
    assert errors(["read", "list"], scan) == [None]
    assert errors(["read", "write"], insert, update, scan) == [None, None, DENIED]
    # All but a plain delete would tell the writer something about the item.
    revealing = [select, insert, update, f"{delete} AND n = 1", f"{delete} RETURNING ALL OLD *"]
    assert errors(["write"], *revealing, delete) == [*[DENIED] * 5, None]


def test_a_denied_statement_fails_alone_in_a_batch_and_fails_its_transaction(cluster, owner):
    clerk = client(cluster, add_user(cluster, "clerk", "read:carts", "write:carts"))
    inserts = [{"Statement": f"INSERT INTO {table} VALUE {{'id': 'denied'}}"} for table in ["carts", "orders"]]
    assert error_of(clerk.execute_transaction, TransactStatements=inserts) == DENIED
    responses = clerk.batch_execute_statement(Statements=inserts)["Responses"]
    assert [response.get("Error", {}).get("Code") for response in responses] == [None, "AccessDenied"]
    assert "Item" not in client(cluster, owner).get_item(TableName="orders", Key={"id": {"S": "denied"}})
    wait_for_audit(cluster, "clerk may not write", "orders")
