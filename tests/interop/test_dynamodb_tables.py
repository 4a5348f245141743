"""Tables through DynamoDB's API: their life cycle, the cleanup of their items, and failures of nodes."""

import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from decimal import Decimal

import httpx
import pytest
from botocore.exceptions import BotoCoreError
from pynamodb.attributes import UnicodeAttribute, VersionAttribute
from pynamodb.exceptions import PutError
from pynamodb.models import Model

from cluster import Cluster, eventually
from dynamodb import (
    ANY_ACCESS_KEY,
    CONDITION_FAILED,
    NOT_FOUND,
    REGION,
    VALIDATION,
    add,
    all_items,
    connect,
    create_table,
    error_of,
    fill,
    get,
    index,
    open_table,
)
from proxies import free_port, running

KEY = {"p": "a"}
HAPROXY = """
defaults
    mode http
    timeout connect 1s
    timeout client 60s
    timeout server 15s
    retry-on conn-failure
    option redispatch 1
listen starling
    bind 127.0.0.1:{port}
    balance roundrobin
    option httpchk GET /readyz
    default-server check inter 200ms rise 1
    timeout check 10s
"""


@pytest.fixture(scope="module")
def cluster():
    # A purge begins after three timeouts, and a node waits two timeouts for a majority.
    with Cluster(3, "--request-timeout", "2s") as cluster:
        yield cluster


@pytest.fixture
def balancer(cluster, tmp_path):
    port = free_port()
    servers = [f"    server n{n} {url.removeprefix('http://')}\n" for n, url in enumerate(cluster.urls, 1)]
    (tmp_path / "haproxy.cfg").write_text(HAPROXY.format(port=port) + "".join(servers))
    with running(tmp_path, port, "haproxy", "-db", "-n", "100", "-f", "haproxy.cfg"):
        yield f"http://127.0.0.1:{port}"


@contextmanager
def killed(cluster, *nodes):
    for node in nodes:
        cluster.kill(node)
    try:
        yield
    finally:
        for node in nodes:
            cluster.start(node)


def test_a_change_of_a_table_shows_on_the_other_nodes_at_once(cluster):
    first, second, third = map(connect, cluster.urls)
    name, tags = {"TableName": "pets"}, [{"Key": "team", "Value": "a"}]
    assert error_of(second.scan, **name) == NOT_FOUND
    create_table(cluster.urls[0], name="pets", DeletionProtectionEnabled=True, Tags=tags)
    assert error_of(create_table, url=cluster.urls[2], name="pets") == "ResourceInUseException"
    described = second.describe_table(**name)["Table"]
    assert described["TableStatus"] == "ACTIVE"
    assert second.scan(TableName=described["TableArn"])["Items"] == []
    assert third.list_tags_of_resource(ResourceArn=described["TableArn"])["Tags"] == tags
    assert "pets" in third.list_tables()["TableNames"]
    assert error_of(third.delete_table, **name) == VALIDATION
    first.update_table(**name, DeletionProtectionEnabled=False)
    assert third.delete_table(**name)["TableDescription"]["TableStatus"] == "DELETING"
    for call in [second.scan, first.describe_table, first.delete_table]:
        assert error_of(call, **name) == NOT_FOUND
    assert "pets" not in first.list_tables()["TableNames"]


def test_the_purge_of_a_deleted_table_spares_the_next_table_of_that_name(cluster):
    def purged():
        metrics = "".join(httpx.get(f"{url}/metrics").text for url in cluster.urls)
        return sum(map(float, re.findall(r"^starling_table_items_purged_total\S* (\S+)", metrics, re.MULTILINE)))

    table, before = create_table(cluster.urls[0]), purged()
    fill(table, [KEY, *({"p": str(n)} for n in range(49))])
    table.delete()
    create_table(cluster.urls[1], name=table.name).put_item(Item=KEY)
    eventually("the items are purged", lambda: purged() >= before + 50)
    assert all_items(table.scan) == [KEY]


def test_ttl_deletes_only_due_items_also_if_they_are_older_than_the_setting(cluster):
    def names(**target):
        return {item["p"] for item in all_items(table.scan, **target)}

    table, now = create_table(cluster.urls[0], GlobalSecondaryIndexes=[index("global", "p")]), int(time.time())
    kept = {"future": now + 3600, "zero": 0, "ancient": now - 6 * 365 * 86400, "text": str(now - 9), "set": {now - 9}}
    due = {"past": now - 9, "fraction": now - Decimal("9.5")}
    fill(table, [KEY, *({"p": name, "t": at} for name, at in (kept | due).items())])
    assert names() == {"a", *kept, *due}
    client, setting = table.meta.client, {"AttributeName": "t", "Enabled": True}
    client.update_time_to_live(TableName=table.name, TimeToLiveSpecification=setting)
    described = client.describe_time_to_live(TableName=table.name)["TimeToLiveDescription"]
    assert described == {"AttributeName": "t", "TimeToLiveStatus": "ENABLED"}
    for name, at in [("renewed", now), ("renewed", now + 3600), ("last", now + 1)]:
        table.put_item(Item={"p": name, "t": at})
    eventually("the due items are deleted", lambda: names().isdisjoint({"last", *due}))
    assert names() == names(IndexName="global") == {"a", "renewed", *kept}


@pytest.mark.parametrize("down", [[], [3]], ids=["healthy", "one node down"])
def test_a_table_that_is_created_again_has_its_new_key_and_no_old_item_on_any_node(cluster, down):
    name, new = create_table(cluster.urls[0]).name, KEY | {"s": "new"}
    tables = [open_table(url, name) for url in cluster.urls]
    for table in tables:
        table.put_item(Item=KEY | {"s": "old"})
    with killed(cluster, *down):
        tables[0].delete()
        create_table(cluster.urls[1], "ps", name=name, GlobalSecondaryIndexes=[index("global", "s")])
        tables[0].put_item(Item=new)
        assert all_items(tables[0].scan, IndexName="global") == [new]
    for table in tables:
        assert all_items(table.scan) == all_items(table.scan, IndexName="global") == [new]
        assert error_of(table.get_item, Key=KEY) == VALIDATION


def test_boto3_and_pynamodb_work_behind_haproxy_while_each_node_is_killed(cluster, balancer):
    class Note(Model):
        class Meta:
            table_name, host, region, billing_mode = "notes", balancer, REGION, "PAY_PER_REQUEST"
            aws_access_key_id, aws_secret_access_key = ANY_ACCESS_KEY.values()

        title = UnicodeAttribute(hash_key=True)
        version = VersionAttribute()

    def repeat(results, call, **request):
        while not stop.is_set():
            try:
                results.append(error_of(call, **request))
            except BotoCoreError as error:
                results.append(error)

    def read_pair():
        found = client.transact_get_items(TransactItems=[{"Get": item} for item in pair])["Responses"]
        assert found[0]["Item"]["n"] == found[1]["Item"]["n"]
        return found[0]["Item"]["n"]

    def check_progress():
        goals = [(of, of.count(None) + more) for of, more in [(errors, 20), (transactions, 5), (snapshots, 5)]]
        eventually("more calls are acknowledged", lambda: all(of.count(None) >= goal for of, goal in goals))
        Note.get("a").save()

    table, stop = create_table(balancer, retries=True), threading.Event()
    client, errors, transactions, snapshots = table.meta.client, [], [], []
    pair = [{"TableName": table.name, "Key": {"p": name}} for name in ["left", "right"]]
    fill(table, [item["Key"] | {"n": 0} for item in pair])
    Note.create_table(wait=True)
    stale = Note("a")
    stale.save()
    update, both = {"TableName": table.name, "Key": KEY, **add(1)}, [{"Update": item | add(1)} for item in pair]
    with ThreadPoolExecutor(5) as pool:
        workers = [pool.submit(repeat, errors, client.update_item, **update) for _ in range(3)]
        workers.append(pool.submit(repeat, transactions, client.transact_write_items, TransactItems=both))
        workers.append(pool.submit(repeat, snapshots, read_pair))
        try:
            for node in [1, 2, 3]:
                check_progress()
                with killed(cluster, node):
                    check_progress()
        finally:
            stop.set()
            for worker in workers:
                worker.result()
    assert transactions.count(None) <= read_pair() <= len(transactions)
    assert errors.count(None) <= get(table, KEY)["n"] <= len(errors)
    assert [note.version for note in Note.query("a")] == [7]
    with pytest.raises(PutError, match=CONDITION_FAILED):
        stale.save()


def test_reads_are_refused_without_a_majority(cluster):
    table = create_table(cluster.urls[0])
    table.put_item(Item=KEY)
    query = {"KeyConditionExpression": "p = :p", "ExpressionAttributeValues": {":p": "a"}}
    reads = [(table.get_item, {"Key": KEY}), (table.query, query), (table.scan, {})]
    with killed(cluster, 2, 3), ThreadPoolExecutor(3) as pool:
        errors = [pool.submit(error_of, call, **request) for call, request in reads]
        assert [error.result() for error in errors] == ["ServiceUnavailable"] * 3
    assert get(table, KEY) == KEY
