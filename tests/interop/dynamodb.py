"""boto3 for the tests of DynamoDB's API. A table's partition key is `p`, and its sort key is `s`."""

import uuid

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

ANY_ACCESS_KEY = {"id": "test", "secret": "test"}
REGION = "eu-west-1"
VALIDATION = "ValidationException"
CONDITION_FAILED = "ConditionalCheckFailedException"
CANCELLED = "TransactionCanceledException"
NOT_FOUND = "ResourceNotFoundException"


def connect(url, access_key=ANY_ACCESS_KEY, *, make=boto3.client, retries=False, **options):
    """A client that takes DynamoDB's JSON. Retries are off by default, because they would hide failures."""
    return make(
        "dynamodb",
        endpoint_url=url,
        region_name=REGION,
        aws_access_key_id=access_key["id"],
        aws_secret_access_key=access_key["secret"],
        config=Config(
            retries=None if retries else {"total_max_attempts": 1},
            defaults_mode="legacy",
            max_pool_connections=64,
            proxies={},
        ),
        **options,
    )


def open_table(url, name, **options):
    """The table and its `meta.client` take Python's values."""
    return connect(url, make=boto3.resource, **options).Table(name)


def retrying(cluster, table, meanwhile=lambda: None):
    """The table through a client that discards the first response to each call, and retries on another node."""

    def discard_first(attempts, request_dict, **_):
        if attempts > 1:
            return None
        meanwhile()
        request_dict["url"] = f"{cluster.urls[1]}/"
        return 0.001  # The pause in seconds.

    lossy = open_table(cluster.urls[0], table.name)
    lossy.meta.client.meta.events.register_first("needs-retry.dynamodb", discard_first)
    return lossy


def create_table(url, key="p", types=None, *, name=None, retries=False, client=None, **settings):
    """`types` has the types of all key attributes, unless they are just the strings in `key`.

    `client` has further options for `connect`.
    """
    table = open_table(url, name or uuid.uuid4().hex, retries=retries, **(client or {}))
    table.meta.client.create_table(
        TableName=table.name,
        KeySchema=key_schema(key[0], key[1:]),
        AttributeDefinitions=definitions(types or dict.fromkeys(key, "S")),
        BillingMode="PAY_PER_REQUEST",
        **settings,
    )
    return table


def key_schema(partition, sort):
    """Each letter is the name of an attribute."""
    return [{"AttributeName": name, "KeyType": "HASH" if name in partition else "RANGE"} for name in partition + sort]


def definitions(types):
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


def index(name, partition, sort="", projection="ALL", **included):
    projected = {"ProjectionType": projection, **included}
    return {"IndexName": name, "KeySchema": key_schema(partition, sort), "Projection": projected}


def fill(table, items):
    with table.batch_writer() as batch:
        for item in items:
            batch.put_item(Item=item)


def get(table, key):
    return table.get_item(Key=key).get("Item")


def new_key():
    return {"p": uuid.uuid4().hex}


def add(amount):
    """The parameters of an update that adds to the attribute `n`."""
    return {"UpdateExpression": "ADD n :amount", "ExpressionAttributeValues": {":amount": amount}}


def pages(call, **request):
    for _ in range(1000):
        yield (page := call(**request))
        if "LastEvaluatedKey" not in page:
            return
        request["ExclusiveStartKey"] = page["LastEvaluatedKey"]
    pytest.fail("the pages do not end")


def all_items(call, **request):
    return [item for page in pages(call, **request) for item in page["Items"]]


def error_of(call, **request):
    try:
        call(**request)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def refusal(call, **request):
    """The whole response to a call that must fail."""
    with pytest.raises(ClientError) as raised:
        call(**request)
    return raised.value.response
