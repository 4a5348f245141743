"""The AWS SDK for Go increments an item through a TCP load balancer, while its node is drained or frozen.

Unlike boto3, this SDK offers HTTP/2, so the test needs TLS.
"""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster import ROOT, Cluster, eventually
from dynamodb import connect, create_table, error_of, get
from proxies import dynamodb_balancer

SOURCE = Path(__file__).with_name("increment.go")
GOPATH = Path("/usr/share/gocode")
# The calls of each phase. Each node may end one HTTP/2 connection, so the SDK needs four calls to settle on a node.
CALLS = 10


@pytest.fixture(scope="module")
def binary(tmp_path_factory):
    if not (shutil.which("go") and (GOPATH / "src/github.com/aws/aws-sdk-go-v2").is_dir()):
        reason = "the AWS SDK for Go: `scripts/setup --go` installs it"
        subprocess.run([ROOT / "scripts" / "skipped", reason], check=True)
        pytest.skip(reason)
    binary = tmp_path_factory.mktemp("go") / "increment"
    env = os.environ | {"GO111MODULE": "off", "GOPATH": str(GOPATH), "CGO_ENABLED": "0"}
    assert subprocess.check_output(["gofmt", "-d", SOURCE], text=True) == ""
    subprocess.run(["go", "vet", SOURCE], env=env, check=True)
    subprocess.run(["go", "build", "-o", binary, SOURCE], env=env, check=True)
    return binary


def create_access_key(cluster, ca_file):
    cluster.run("role", "set", "owner", "admin")
    cluster.run("user", "add", "owner", "--role", "owner")
    key = cluster.json("access-key", "create", "owner", "--lifetime", "1h")
    clients = [connect(url, key, verify=ca_file) for url in cluster.urls]
    eventually("each node knows the access key", lambda: not any(error_of(one.list_tables) for one in clients))
    return key


def increment(sdk):
    """Makes the calls of one phase, and returns the name of the node that has answered the last call."""
    for _ in range(CALLS):
        print(file=sdk.stdin, flush=True)
        node = sdk.stdout.readline().strip()
        assert node, f"a call has failed: {sdk.stderr.read()}"
    return node


def drain(cluster, sdk, node):
    cluster.run("node", "drain", node)
    assert increment(sdk) != node


def freeze(cluster, sdk, node):
    cluster.run("local", "pause", node.removeprefix("n"))
    try:
        assert increment(sdk) != node
    finally:
        # The node now reads the first attempt of a call that another node has applied.
        cluster.run("local", "resume", node.removeprefix("n"))


# The guide's HAProxy closes the connections to a failed node. A Kubernetes Service keeps them, so the SDK itself has to
# leave the node. Only a timeout tells the SDK that a node is frozen, and by default it has none.
@pytest.mark.parametrize(
    ("fault", "keeps_connections", "timeout"),
    [
        pytest.param(drain, True, "0", id="drained"),
        pytest.param(freeze, True, "5s", id="frozen"),
        pytest.param(freeze, False, "0", id="frozen-and-disconnected"),
    ],
)
def test_no_increment_fails_and_the_count_is_exact(fault, keeps_connections, timeout, binary, tmp_path):
    with (
        Cluster(3, secure=True) as cluster,
        dynamodb_balancer(cluster, tmp_path, keeps_connections=keeps_connections) as url,
    ):
        ca_file = str(cluster.certs / "nodes-authority.crt")
        key = create_access_key(cluster, ca_file)
        table = create_table(url, retries=True, client={"access_key": key, "verify": ca_file})
        flags = {"endpoint": url, "ca": ca_file, "key-id": key["id"], "secret": key["secret"], "table": table.name}
        command = [binary, f"-timeout={timeout}", *(f"-{name}={value}" for name, value in flags.items())]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as sdk:
            fault(cluster, sdk, increment(sdk))
            increment(sdk)
        assert get(table, {"p": "counter"})["n"] == 3 * CALLS
