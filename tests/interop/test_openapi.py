"""Tests the OpenAPI document against real nodes.

For a longer search, set OPENAPI_SEED and OPENAPI_EXAMPLES.
"""

import json
import os
import re
import tempfile
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import httpx
import pytest
import schemathesis
from hypothesis.configuration import set_hypothesis_home_dir

from cluster import ROOT, Cluster, eventually

# Unit tests of the node show that this is its document, and that the document has exactly its routes.
DOCUMENT = json.loads((ROOT / "docs" / "reference" / "openapi.json").read_text())

# Requests that fit the document and are still wrong, because a schema cannot state the rule.
BEYOND_SCHEMAS = [
    # The number of regions depends on the links.
    r"the bucket is not linked to another region",
    # Quorums depend on the bucket, and on each other.
    r"cannot be met",
    # Contexts and cursors are opaque.
    r"is not base64|context|the parameter cursor is|not a cursor of a feed",
    # The number of partitions depends on the cluster, and a schema cannot order two parameters.
    r"cannot (scan|watch) the partitions|comes after the last partition|is above the upper bound",
    # The group, the bounds and the cursor of a range are parts of a key.
    r"a group ends before|the cursor belongs to another group|must not begin with the group",
    # The fields of an index have a grammar, and depend on its name and its bucket.
    r"a field is a path|different fields|`\$group`|has the name `riak`|maximum of \d+ indexes",
    # The conditions of a query are JSON within a string, and depend on each other and on the index.
    r"JSON (scalar|array of scalars|type)|has conditions on|no other condition|another query|the values of a query",
    # In Riak's queries, the name of the field decides the type of the value.
    r"ends in _(bin|int)|term_regex is malformed|the parameter continuation is",
    # A bulk request may contain invalid base64, or name a key twice.
    r"the body is wrong at .*\"(keys|writes|actions)\"|the same key",
    # The fields of an action depend on its kind, and on each other.
    r"is invalid: (an? (put|add|check) needs|only an? (put|add)|`if_absent` contradicts|a ttl is|.*metadata)",
    # Headers with a grammar of their own, or that exclude each other.
    r"If-Unmodified-Since is a date|cannot be combined|is not UTF-8|Content-Type is one media type",
    r"the parameter ttl is",
    # Only some buckets have a default TTL.
    r"there is no TTL to extend by",
    # A schema counts characters, and these limits are in bytes.
    r"has 1 to \d+ bytes|is longer than a key",
    # The stricter limit on bucket names applies only to writes.
    r"over the limit of 128",
    # These depend on earlier writes.
    r"was used before|siblings",
    # Only a plain key that remembers the write can store its receipt.
    r"no receipt was stored|receipt_only needs",
    # What a write may contain depends on the type of its bucket, and a confirmation needs a header.
    r"the update is (wrong|empty)|counters, sets and maps (are changed|have no)|64 bits|confirm=true needs",
    # Strict keys and locks refuse some writes.
    r"cannot be exact|If-None-Match needs|a lock cannot be put|leave sloppy=true out",
    # Properties depend on the cluster, and on each other.
    r'^\{"errors":',
]

# Schemathesis varies one parameter at a time, and gives the others their simplest value. With these particular values,
# most writes would fail for the same reason, whatever was varied.
FILLERS = {("If-Match", ""), ("If-None-Match", ""), ("X-Riak-If-Not-Modified", ""), ("Idempotency-Key", "0")}

# Keep the caches of Hypothesis out of the checkout.
CACHES = tempfile.TemporaryDirectory(prefix="starling-hypothesis-")
set_hypothesis_home_dir(CACHES.name)


def closed(part: Any) -> Any:
    """Forbids undocumented fields in a schema. The published document allows them, so that fields can be added."""
    if isinstance(part, list):
        return [closed(item) for item in part]
    if not isinstance(part, dict):
        return part
    closing = {"additionalProperties": False} if "properties" in part else {}
    return closing | {name: closed(value) for name, value in part.items()}


CONFIG = {
    "seed": int(os.environ.get("OPENAPI_SEED", "1")),
    "generation": {"max-examples": int(os.environ.get("OPENAPI_EXAMPLES", "10")), "database": "none"},
    "cache": {"enabled": False},
    "suppress-health-check": ["too_slow", "filter_too_much"],
    # `check` looks for server errors itself, so that it can tell 500 from 503.
    "checks": {"not_a_server_error": {"enabled": False}},
}
SCHEMA = schemathesis.openapi.from_dict(closed(DOCUMENT), config=schemathesis.Config.from_dict(CONFIG))
# Alias routes have the same handlers and parameters as other routes, so a few examples suffice for them.
ALIASES = r"/types/\{type\}/buckets|/counters/|/keys/$|\{end\}|^POST .*\{key\}|^(POST|HEAD) /v1/object"
# Each generated request for an overwriting bucket would cost a ring change. An acquire could wait for a minute.
GENERATED = SCHEMA.exclude(name_regex=f"{ALIASES}|/overwriting$|/acquire$")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        fill(cluster)
        yield cluster


def test_each_list_of_keys_is_also_documented_with_a_trailing_slash() -> None:
    paths = set(DOCUMENT["paths"])
    with_slash = {f"{path}/" for path in paths if path.endswith("{bucket}/keys")}
    assert {path for path in paths if path.endswith("/")} == with_slash | {"/"}


def test_a_node_serves_the_document(cluster: Cluster) -> None:
    assert httpx.get(f"{cluster.urls[0]}/v1/openapi.json").json() == DOCUMENT


# Without a parameter of pytest's own, the tests of all operations would have the same id.
@pytest.mark.parametrize("node", [0])
@GENERATED.parametrize()
def test_generated_requests_get_documented_answers(case: schemathesis.Case, cluster: Cluster, node: int) -> None:
    for name, _ in FILLERS.intersection((name, str(value)) for name, value in case.headers.items()):
        del case.headers[name]
    # `sloppy=true` excludes `pr` and `pw`, so most requests would fail for that reason.
    if str(case.query.get("sloppy")).lower() == "true" and {"pr", "pw"}.intersection(case.query):
        del case.query["sloppy"]
    # A request for the feed waits only after a valid cursor, and no generated cursor has the right checksum.
    check(case, case.call(base_url=cluster.urls[node], timeout=60))


def test_answers_about_stored_data_fit_the_document(cluster: Cluster) -> None:
    node, key = cluster.urls[0], "/buckets/{bucket}/keys/{key}"
    for prefix in ["", "/types/{type}"]:
        value = ask(node, f"GET {prefix}{key}", 200, key="one")
        ask(node, f"GET {prefix}{key}", 304, key="one", headers={"If-None-Match": value.headers["etag"][0]})
        ask(node, f"HEAD {prefix}{key}", 300, key="siblings")
        ask(node, f"GET {prefix}{key}", 300, key="siblings")
        ask(node, f"GET {prefix}{key}", 300, key="siblings", headers={"Accept": "multipart/mixed"})
        assert "x-riak-deleted" in ask(node, f"GET {prefix}{key}", 404, key="deleted").headers
        ask(node, f"PUT {prefix}{key}", 412, key="one", headers={"If-None-Match": "*"})
        ask(node, f"POST {prefix}{key}", 300, key="siblings", query={"returnbody": "true"})
        assert "x-starling-siblings" in ask(node, f"PUT {prefix}{key}", 204, key="siblings").headers
        ask(node, f"GET {prefix}{key}/preflist", 200, key="one")
        ask(node, f"GET {prefix}/buckets", 200, query={"buckets": "stream"})
        ask(node, f"GET {prefix}/buckets/{{bucket}}/props", 200)
        for keys in [f"{prefix}/buckets/{{bucket}}/keys", f"{prefix}/buckets/{{bucket}}/keys/"]:
            ask(node, f"POST {keys}", 201, query={"ttl": "30m"})
            assert "keys_base64" in ask(node, f"GET {keys}", 200, query={"keys": "true"}).json()
            ask(node, f"GET {keys}", 200, query={"keys": "stream"})
    stale = {"X-Riak-If-Not-Modified": ask(node, f"PUT {key}", 204, key="changed").headers["x-riak-vclock"][0]}
    ask(node, f"PUT {key}", 204, key="changed", headers=stale)
    ask(node, f"DELETE {key}", 409, key="changed", headers=stale)
    ask(node, f"DELETE {key}", 204, key="changed")
    ask(node, f"PUT {key}", 431, key="one", headers={"X-Riak-Meta-Long": "x" * 9000})
    ask(node, f"PUT {key}", 403, key="one", headers={"Sec-Fetch-Site": "cross-site"})
    ask(node, "POST /v1/object", 200, query={"bucket": "filled", "key": "..", "returnbody": "true"})
    ask(node, "HEAD /v1/object", 200, query={"bucket": "filled", "key": ".."})
    ask(node, "GET /", 200, headers={"Accept": "application/json"})
    assert ask(node, "GET /v1/keys", 200, query={"bucket": "filled", "limit": 1}).json()["next"]
    assert "base64" in ask(node, "GET /v1/keys", 200, query={"bucket": "filled"}).json()["keys"][-1]
    everything = {"bucket": "filled", "values": "true", "clocks": "true", "tombstones": "true"}
    start = ask(node, f"GET {key}/preflist", 200, key="one").json()["preflist"][0]["partition"]
    assert ask(node, "GET /v1/scan", 200, query=everything | {"first_partition": start}).json()["entries"]
    ask(node, "GET /v1/feed", 409, query={"bucket": "without-feed"})
    httpx.put(f"{node}/buckets/filled/props", json={"props": {"feed": True}}, timeout=60).raise_for_status()
    feed, events = {"bucket": "filled", "from": "start", "wait": 0}, []
    while {"type": "scanned"} not in events:
        page = ask(node, "GET /v1/feed", 200, query=feed).json()
        feed["from"], events = page["cursor"], events + page["events"]
    assert {event["type"] for event in events} == {"reset", "change", "scanned"}
    bulk = {"query": {"bucket": "filled"}, "media_type": "application/json"}
    ask(node, "POST /v1/get-many", 424, body={"keys": ["one", "siblings", "deleted", "absent", ""]}, **bulk)
    ask(
        node,
        "POST /v1/put-many",
        424,
        body={"writes": [{"key": "new", "value": "v", "ttl": "1h"}, {"key": ""}]},
        **bulk,
    )
    assert ask(node, "GET /v1/buckets/{bucket}", 200).json()["settings"]
    assert ask(node, "GET /v1/buckets", 200, query={"overview": "true"}).json()["overview"]
    assert ask(node, "GET /v1/busiest-keys", 200).json()["keys"]
    ask(node, "GET /v1/locate", 200, query={"bucket": "filled", "key": "siblings"})


def test_answers_about_data_types_fit_the_document(cluster: Cluster) -> None:
    node, bucket = cluster.urls[0], "/types/{type}/buckets/{bucket}"
    key, counter = f"{bucket}/datatypes/{{key}}", "/buckets/{bucket}/counters/{key}"
    fields = {"a_counter": 1, "b_flag": "enable", "c_register": "x", "d_set": {"add": "x"}}
    for name, body in [("counters", 5), ("sets", {"add_all": ["a"]}), ("maps", {"update": fields})]:
        update = {"body": body, "media_type": "application/json"}
        ask(node, f"GET {key}", 404, "k", name)
        ask(node, f"POST {key}", 204, "k", name, query={"ttl": "1h"}, **update)
        ask(node, f"POST {key}", 200, "k", name, query={"returnbody": "true"}, **update)
        ask(node, f"POST {key}", 409, "k", name, query={"confirm": "true"}, headers={"Idempotency-Key": "x"}, **update)
        ask(node, f"POST {bucket}/datatypes", 201, "", name, query={"returnbody": "true"}, **update)
        ask(node, f"GET {key}", 200, "k", name)
        ask(node, f"GET {bucket}/props", 200, "", name)
        ask(node, "GET /v1/locate", 200, query={"type": name, "bucket": "filled", "key": "k"})
        ask(node, f"DELETE {key}", 204, "k", name)
    ask(node, f"POST {counter}", 200, "k", query={"returnvalue": "true"}, body=1, media_type="application/json")
    ask(node, f"GET {counter}", 200, "k")
    overwriting = SCHEMA["/v1/buckets/{bucket}/overwriting"]["PUT"]
    case = overwriting.Case(path_parameters={"bucket": "cache"}, body={"ttl": "30m"}, media_type="application/json")
    check(case, case.call(base_url=node, timeout=60))


def test_answers_about_strict_keys_and_locks_fit_the_document(cluster: Cluster) -> None:
    node, bucket, named = cluster.urls[0], "/types/{type}/buckets/{bucket}", {"bucket": "filled", "key": "k"}
    ask(node, "POST /v1/add", 200, query=named | {"by": 1})
    ask(node, "POST /v1/add", 409, query=named | {"by": 1, "max": 1})
    acquire = named | {"holder": "me", "duration": "1h", "wait": 1}
    token = ask(node, "POST /v1/lock/acquire", 200, query=acquire).json()["token"]
    ask(node, "POST /v1/lock/acquire", 409, query=acquire)
    for verb, status in [("renew", 204), ("release", 204), ("renew", 409)]:
        ask(node, f"POST /v1/lock/{verb}", status, query=named | {"token": token})
    for name in ["strict", "locks"]:
        ask(node, f"GET {bucket}/keys/{{key}}", 200, "k", name)
        ask(node, f"GET {bucket}/props", 200, "", name)
        ask(node, "GET /v1/locate", 200, query=named | {"type": name})


def test_answers_about_transactions_fit_the_document(cluster: Cluster) -> None:
    node, key = cluster.urls[0], {"bucket": "filled", "key": "transacted"}
    add = key | {"action": "add", "by": 1, "max": 1, "ttl": "1h"}
    for path, status, body in [
        ("transact", 200, {"name": "documented", "actions": [add]}),
        ("transact", 409, {"name": "documented", "actions": [add | {"by": -1}]}),
        ("transact", 409, {"actions": [add]}),
        ("transact", 412, {"actions": [key | {"action": "check", "if_absent": True}]}),
        ("snapshot", 200, {"keys": [key, key | {"type": "ordered-strict"}]}),
    ]:
        ask(node, f"POST /v1/{path}", status, body=body, media_type="application/json")


@pytest.mark.parametrize("name", ["ordered", "ordered-strict"])
def test_answers_about_ranges_fit_the_document(cluster: Cluster, name: str) -> None:
    node, bucket, named = cluster.urls[0], "/types/{type}/buckets/{bucket}", {"type": name, "bucket": "filled"}
    for key in ["g/1", "g/2", "g/3"]:
        ask(node, "PUT /v1/object", 204, query=named | {"key": key, "ttl": "1h"})
    ask(node, f"GET {bucket}/props", 200, "", name)
    ask(node, "GET /v1/locate", 200, query=named | {"key": "g/1"})
    group = named | {"group": "g"}
    cursor = ask(node, "GET /v1/range", 200, query=group | {"contexts": "true", "limit": 1}).json()["next"]
    assert ask(node, "GET /v1/range", 200, query=group | {"count": "true", "complete": "true"}).json()["count"] == 3
    assert ask(node, "DELETE /v1/range", 200, query=group | {"cursor": cursor}).json()["deleted"] == 2


def test_answers_about_indexes_fit_the_document(cluster: Cluster) -> None:
    node, bucket = cluster.urls[0], {"bucket": "indexed"}
    index, query = bucket | {"name": "n"}, bucket | {"index": "n"}
    httpx.put(f"{node}/buckets/indexed/keys/k", json={"n": [None, True, 1.5, "a"]}).raise_for_status()
    ask(node, "GET /v1/query", 404, query=query)
    for field, status in [("n", 200), ("other", 409)]:
        ask(node, "PUT /v1/indexes", status, query=index, body={"fields": [field]}, media_type="application/json")
    eventually("it is built", lambda: ask(node, "GET /v1/indexes", 200, query=bucket).json()["indexes"][0]["built"])
    assert ask(node, "GET /v1/query", 200, query=query | {"contexts": "true"}).json()["count"] == 4
    assert ask(node, "DELETE /v1/indexes", 200, query=index).json()["changed"]
    for prefix in ["", "/types/{type}"]:
        exact = f"GET {prefix}/buckets/{{bucket}}/index/{{field}}/{{value}}"
        ask(node, exact, 200, query={"stream": "true"})
        page = ask(node, f"{exact}/{{end}}", 200, query={"return_terms": "true", "max_results": 1}).json()
        assert set(page) == {"results", "continuation"}


def test_answers_about_a_dead_node_and_a_ring_change_fit_the_document() -> None:
    with Cluster(4) as cluster:
        node = cluster.urls[0]
        cluster.kill(4)
        fill(cluster)
        for number in range(20):
            ask(node, "PUT /buckets/{bucket}/keys/{key}", 204, key=str(number))
        eventually("hints are kept", lambda: ask(node, "GET /v1/hints", 200).json()["hints"])
        strict = (httpx.put(f"{node}/buckets/filled/keys/{number}?pw=all").status_code for number in range(50))
        on_n4 = next(str(number) for number, status in enumerate(strict) if status == 503)
        ask(node, "PUT /buckets/{bucket}/keys/{key}", 503, key=on_n4, query={"pw": "all"})
        ask(node, "GET /buckets/{bucket}/keys/{key}", 503, key=on_n4, query={"pr": "all"})
        ask(node, "GET /v1/locate", 200, query={"bucket": "filled", "key": on_n4})
        assert ask(node, "GET /v1/cluster", 200).json()["kept"]
        assert ask(node, "GET /v1/tombstones", 200).json()["silent"]
        assert not ask(node, "GET /v1/doctor", 200).json()["healthy"]
        assert ask(node, "GET /v1/top", 200).json()["nodes"][-1]["reason"]

        # The ring change stays in progress, because it waits for the dead node.
        cluster.run("--node", cluster.addresses[0], "bucket", "set", "sessions", "--replicas", "2")
        cluster.run("--node", cluster.addresses[0], "cluster", "leave", "n3")
        cluster.run("--node", cluster.addresses[0], "cluster", "commit")
        eventually("a layout is coming", lambda: ask(node, "GET /v1/ring", 200).json()["coming"])
        assert ask(node, "GET /v1/transfers", 200).json()["nodes"]
        ask(node, "GET /v1/buckets", 200)


@pytest.mark.parametrize(
    ("path", "heading"), [("/v1/transfers", "cluster transfers"), ("/v1/tombstones", "tombstones")]
)
def test_reports_of_work_in_progress_fit_the_document(path: str, heading: str) -> None:
    """Takes the reports from the manual, because these states pass too quickly to catch.

    Another test compares the manual with the program.
    """
    section = (ROOT / "docs" / "reference" / "json.md").read_text().split(f"\n## {heading}\n")[1]
    example = json.loads(section.split("```json")[1].split("```")[0])
    response = httpx.Response(200, json=example, request=httpx.Request("GET", f"http://127.0.0.1{path}"))
    response.elapsed = timedelta()
    SCHEMA[path]["GET"].validate_response(response)


def fill(cluster: Cluster) -> None:
    with httpx.Client(base_url=f"{cluster.urls[0]}/buckets/filled", timeout=60) as client:
        client.put("/props", json={"props": {"w": "quorum", "max_siblings": 100}}).raise_for_status()
        for key in ["one?ttl=1day", "siblings", "siblings", "deleted", "%FF%00"]:
            client.put(f"/keys/{key}", content=b"\xff", headers={"X-Riak-Meta-Colour": "red"}).raise_for_status()
        client.delete("/keys/deleted").raise_for_status()


def ask(
    node: str, request: str, status: int, key: str = "", bucket_type: str = "default", **parts: Any
) -> schemathesis.Response:
    """Sends a request for the bucket of `fill`, and checks its answer."""
    method, path = request.split()
    known = {"type": bucket_type, "bucket": "filled", "key": key, "field": "$key", "value": "a", "end": "z"}
    names = {name: value for name, value in known.items() if f"{{{name}}}" in path}
    case = SCHEMA[path][method].Case(path_parameters=names, **parts)
    response = case.call(base_url=node, timeout=60)
    assert response.status_code == status, response.text
    check(case, response)
    return response


def check(case: schemathesis.Case, response: schemathesis.Response) -> None:
    assert response.status_code < 500 or response.status_code == 503, response.text
    checks, excluded = schemathesis.checks, []
    if response.status_code == 400 and re.search("|".join(BEYOND_SCHEMAS), response.text):
        excluded.append(checks.positive_data_acceptance)
    # Conditions and limits depend on earlier requests, and the answer to HEAD does not say what is wrong.
    if response.status_code in (412, 413) or case.method == "HEAD":
        excluded.append(checks.positive_data_acceptance)
    # Whether a bucket has a feed, or a key remembers an update, depends on earlier requests.
    if response.headers.get("x-starling-error") in (["feed_off"], ["unconfirmed"]):
        excluded += [checks.positive_data_acceptance, checks.negative_data_rejection]
    # A single key of a bulk request can fail for reasons that the schema does not describe.
    if response.status_code == 424:
        excluded += [checks.positive_data_acceptance, checks.negative_data_rejection]
    # The verdict of a strict key depends on earlier requests.
    if response.headers.get("x-starling-error") in (["out_of_bounds"], ["not_a_number"], ["lock_lost"], ["lock_held"]):
        excluded.append(checks.positive_data_acceptance)
    # And so do the indexes of a bucket, and the names of transactions.
    if response.headers.get("x-starling-error") in (["no_such_index"], ["index_exists"], ["name_in_use"]):
        excluded.append(checks.positive_data_acceptance)
    # The body is optional, which OpenAPI cannot say.
    if response.status_code == 201 and not response.content:
        excluded.append(checks.content_type_conformance)
    if response.status_code == 200 and re.search(r"[?&](keys|buckets)=stream", str(response.request.url)):
        # OpenAPI 3.1 cannot describe a sequence of JSON values, so each is checked alone.
        for value in json_values(response.text):
            content = json.dumps(value).encode()
            case.validate_response(schemathesis.Response(200, response.headers, content, response.request, 0, True))
    else:
        case.validate_response(response, excluded_checks=excluded)


def json_values(text: str) -> Iterator[Any]:
    while text:
        value, end = json.JSONDecoder().raw_decode(text)
        yield value
        text = text[end:]
