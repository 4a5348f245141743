"""Runs the failure scripts that all three clients share, with scripted nodes and a fake clock."""

import itertools
import json
import pickle
import re
import ssl
import threading
import time

import httpx
import pytest

from cluster import ROOT
from starling import Client, StarlingError
from starling._connections import Pool
from starling._own_http import BlockingHttp

CONTRACT = json.loads((ROOT / "tests" / "fixtures" / "failover.json").read_bytes())
ANSWERS = CONTRACT["answers"]
TIMEOUT_MS = 5000


def script_of_final(kind):
    step = {"send": "strict_put", "nodes": {"a": kind, "b": "ok"}, "received": "a", "error": kind}
    return {"claim": f"{kind} is final", "steps": [step]}


SCRIPTS = [script for script in CONTRACT["scripts"] if script.get("clients") != "rust"]
SCRIPTS += [script_of_final(name) for name, answer in ANSWERS.items() if answer.get("final")]


class Nodes:
    """Takes the place of the network and of the clock."""

    def __init__(self, monkeypatch):
        self.now, self.names, self.answers, self.attempts = 0.0, {"x": "x"}, {}, []
        # Probes of nodes wait for the request that has started them, so that no race decides a script.
        self.turn = threading.RLock()
        http = BlockingHttp(httpx.Client(transport=httpx.MockTransport(self.handle)))

        def exchange(_, step):
            yield from ()
            with self.turn:
                return http.send(step)

        monkeypatch.setattr(Pool, "exchange", exchange)
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(time, "sleep", self.sleep)

    def sleep(self, seconds):
        self.now += seconds

    def handle(self, request):
        name = self.names.setdefault(request.url.host, "abcde?"[len(self.names) - 1])
        answers = self.answers[name]
        is_probe = request.url.path == "/ping" or request.url.params.get("key") == "starling-probe"
        answer = answers[-1] if is_probe or len(answers) == 1 else answers.pop(0)
        if answer == "unreachable":
            raise httpx.ConnectError("refused")
        if answer == "untrusted":
            raise httpx.ReadError("alert") from ssl.SSLError(1, "[SSL: TLSV1_ALERT_UNKNOWN_CA]")
        if not is_probe:
            self.attempts.append((name, request))
        if answer == "reset":
            raise httpx.ReadError("reset")
        if answer == "silent":
            self.sleep(request.extensions["timeout"]["read"])
            raise httpx.ReadTimeout("silent")
        return response_of(answer, request)

    def run(self, request, answers):
        """Returns the error of the request, or None, and the milliseconds that the request took."""
        self.answers, self.attempts = {name: text.split() for name, text in answers.items()}, []
        began = self.now
        with self.turn:
            try:
                result = request()
            except StarlingError as error:
                result = error
        took = round((self.now - began) * 1000)
        for thread in threading.enumerate():
            if thread.name == "starling-probe":
                thread.join()
        return result if isinstance(result, StarlingError) else None, took


def response_of(name, request):
    answer = ANSWERS[name]
    status, kind = answer["status"], answer.get("kind", name)
    # No error may quote the page of a proxy.
    body = kind or "secret" * (status != 204)
    if name == "ok" and request.url.path == "/v1/put-many":
        status, body = 200, json.dumps({"results": [{"context": None, "sibling_count": 1, "expires_at": None}]})
    headers = {"x-starling-error": kind, "retry-after": str(answer.get("retry_after", ""))}
    headers = {header: value for header, value in headers.items() if value}
    return httpx.Response(status, headers=headers, stream=httpx.ByteStream(body.encode()))


def client_of(script):
    names, tokens = script["steps"][0]["nodes"], itertools.count()
    token = "fixed" if script.get("fixed_token") else lambda: f"token{next(tokens)}"
    regions = {"failover": [Client("x", token=token)], "failover_buckets": "*"} if "x" in names else {}
    return Client([f"node-{name}" for name in names if name != "x"], token=token, patience=1, **regions)


def request_of(client, step):
    timeout = step.get("timeout", TIMEOUT_MS) / 1000
    return {
        "get": lambda: client.bucket("b").get("k", r="all", timeout=timeout),
        "put": lambda: client.bucket("b").put("k", "secret", w="all", timeout=timeout),
        "bulk_put": lambda: client.bucket("b").put_many([("k", "secret")], timeout=timeout, return_errors=True)[0],
        "strict_put": lambda: client.strict("b").put("k", "secret", timeout=timeout),
        "increment": lambda: client.counters("b").add("k", timeout=timeout),
    }[step["send"]]


def is_marked(send, request):
    if send == "get":
        assert not {"idempotency-key", "x-starling-first-attempt", "x-starling-retry"} & set(request.headers)
        return False
    assert re.fullmatch("57a1d0c5[0-9a-f]{24}", request.headers["idempotency-key"])
    is_later = request.headers["x-starling-first-attempt"] == "false"
    assert send == "strict_put" or is_later == ("x-starling-retry" in request.headers)
    assert send != "increment" or is_later == ("confirm" in request.url.params)
    return is_later


def check(step, attempts, error, took):
    expected = CONTRACT["errors"][step["error"]]["http"] if "error" in step else None
    assert (error and type(error).__name__) == expected, step
    assert "secret" not in str(error) and str(pickle.loads(pickle.dumps(error))) == str(error)
    received = " ".join(name + "*" * is_marked(step["send"], request) for name, request in attempts)
    assert received == step.get("received", received), step
    assert len({request.headers.get("idempotency-key") for _, request in attempts}) <= 1
    shortest, longest = step.get("takes", [0, step.get("timeout", TIMEOUT_MS)])
    assert shortest <= took <= longest, step


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script["claim"])
def test_the_client_follows_the_script(script, monkeypatch):
    nodes = Nodes(monkeypatch)
    with client_of(script) as client:
        for step in script["steps"]:
            nodes.sleep(step.get("wait", 0) / 1000)
            used = set()
            for _ in range(step.get("times", 1)):
                error, took = nodes.run(request_of(client, step), step["nodes"])
                check(step, nodes.attempts, error, took)
                used.update(name for name, _ in nodes.attempts)
            assert "uses" not in step or step["uses"] in used, step


def test_the_scripts_cover_every_kind_of_error_that_a_node_sends():
    openapi = json.loads((ROOT / "node" / "src" / "http" / "openapi.json").read_bytes())
    steps = [step for script in SCRIPTS for step in script["steps"]]
    names = {name for step in steps for answers in step["nodes"].values() for name in answers.split()}
    # A node does not send `keys_failed` to a client, because each request of a client has a checksum.
    assert set(openapi["components"]["schemas"]["ErrorKind"]["enum"]) - {"keys_failed"} <= names


def test_each_difference_has_its_reason_in_the_scripts_and_in_the_manual():
    named = {script["difference"] for script in CONTRACT["scripts"] if "clients" in script}
    assert named == set(CONTRACT["differences"])
    manual = (ROOT / "docs" / "reference" / "failover.md").read_text()
    assert [name for name, reason in CONTRACT["differences"].items() if reason not in manual] == []
