"""Real programs run under `starling chaos run`, and find its cluster through their environment."""

import os
import re
import subprocess
import sys

from cluster import PROGRAMS, ROOT

EXAMPLE = ROOT / "examples/retried_increment.py"
# This script counts until each node has been killed once, so that its connection has to move. It moves to another item
# after 200 increments, because a busy item refuses retries once two of its primaries have crashed.
COUNT_WITH_BOTO3 = """
import os, socket, time, urllib.parse
import boto3, botocore.config

endpoint = os.environ["AWS_ENDPOINT_URL_DYNAMODB"]
assert endpoint.startswith("http://127.0.0.1:")
config = botocore.config.Config(retries={"mode": "standard", "max_attempts": 10}, proxies={})
dynamodb = boto3.client("dynamodb", endpoint_url=endpoint, config=config)
key = [{"AttributeName": "id", "KeyType": "HASH"}]
types = [{"AttributeName": "id", "AttributeType": "S"}]
dynamodb.create_table(TableName="visits", KeySchema=key, AttributeDefinitions=types, BillingMode="PAY_PER_REQUEST")
nodes = [urllib.parse.urlsplit(url) for url in os.environ["STARLING_URLS"].split(",")]
have_been_down, count = set(), 0
while len(have_been_down) < len(nodes):
    for node in nodes:
        with socket.socket() as probe:
            if probe.connect_ex((node.hostname, node.port)):
                have_been_down.add(node)
    page, before = divmod(count, 200)
    count += 1
    answer = dynamodb.update_item(
        TableName="visits", Key={"id": {"S": str(page)}}, UpdateExpression="ADD n :one",
        ExpressionAttributeValues={":one": {"N": "1"}}, ReturnValues="ALL_NEW",
    )
    assert answer["Attributes"]["n"]["N"] == str(before + 1)
    time.sleep(0.05)
"""


def under_chaos(faults, *arguments):
    options = ["--faults", faults, "--nodes", "3", "--seed", "3", "--rate", "20", "--duration", "4m"]
    command = [PROGRAMS / "starling", "chaos", "run", *options, "--", sys.executable, *arguments]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=400, check=False)


def test_the_guide_shows_the_code_of_the_example():
    (block,) = re.findall(r"^```python\n(.*?)^```$", (ROOT / "docs/guide/chaos.md").read_text(), re.M | re.S)
    assert block in EXAMPLE.read_text()


def test_a_retried_increment_is_caught_and_its_cure_passes():
    # A paused node applies about half of the increments that have waited for it, so a run can miss the bug.
    for _ in range(5):
        caught = under_chaos("pause", EXAMPLE)
        if caught.returncode != 0:
            break
    assert caught.returncode == 10, caught.stdout + caught.stderr
    assert int(re.search(r"the count is (\d+)", caught.stdout)[1]) > 400
    cured = under_chaos("pause", EXAMPLE, "fixed")
    assert cured.returncode == 0, cured.stdout + cured.stderr


def test_boto3_counts_exactly_while_each_node_is_killed_in_turn():
    done = under_chaos("kill", "-c", COUNT_WITH_BOTO3)
    assert done.returncode == 0, done.stdout + done.stderr
