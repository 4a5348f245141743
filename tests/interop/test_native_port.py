"""A client that is pointed at the native port names the HTTP port."""

import json
import subprocess

import pytest

from cluster import ROOT, WAIT_LIMIT, Cluster, eventually
from starling import Client, Unavailable

ADVICE = "native port, use its HTTP port instead (`http_listen`, by default 7480)"


def python_error(address, authority):
    with Client(address, authority_file=authority, timeout=0.5) as client, pytest.raises(Unavailable) as raised:
        client.buckets()
    return str(raised.value)


def javascript_error(address, authority):
    options = {"timeout": 500} | ({"authorityFile": authority} if authority else {})
    program = (
        f'import {{ Client }} from "./src/index.js"; await new Client("{address}", {json.dumps(options)}).buckets()'
    )
    command, package = ["node", "--input-type=module", "--eval", program], ROOT / "clients" / "javascript"
    return subprocess.run(command, cwd=package, capture_output=True, text=True, timeout=WAIT_LIMIT, check=False).stderr


@pytest.mark.parametrize("secure", [False, True])
def test_both_clients_name_the_http_port(secure):
    with Cluster(1, secure=secure) as cluster:
        address, authority = cluster.addresses[0], str(cluster.certs / "nodes-authority.crt") if secure else None
        # On a busy machine, the short timeout can pass before the node has closed a connection.
        eventually("Python names the port", lambda: ADVICE in python_error(address, authority))
        eventually(
            "JavaScript names the port",
            lambda: f"{address} is a node's {ADVICE}" in javascript_error(address, authority),
        )
