"""Tables, whose items are written through DynamoDB's API."""

import json

import httpx

from starling import Client


def test_a_table_is_listed_and_scanned(node, name):
    def call(operation, **request):
        headers = {"x-amz-target": f"DynamoDB_20120810.{operation}", "content-type": "application/x-amz-json-1.0"}
        httpx.post(node, headers=headers, json={"TableName": name, **request}).raise_for_status()

    key, types = [{"AttributeName": "id", "KeyType": "HASH"}], [{"AttributeName": "id", "AttributeType": "N"}]
    call("CreateTable", KeySchema=key, AttributeDefinitions=types, BillingMode="PAY_PER_REQUEST")
    call("PutItem", Item={"id": {"N": "7"}})
    with Client(node) as client:
        assert name in client.buckets("tables")
        assert [json.loads(entry.value) for entry in client.table(name).scan(values=True)] == [{"id": {"N": "7"}}]
