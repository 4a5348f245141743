"""Both clients and curl behind real proxies: as docs/guide/proxies.md sets them up, and as a careless operator does."""

import gzip
import json
import os
import re
import ssl
import subprocess
import uuid
from contextlib import ExitStack, contextmanager
from urllib.parse import quote

import httpx
import pytest

from cluster import ROOT, Cluster, eventually
from proxies import PROGRAMS, free_port, nginx, running
from starling import Client, StarlingError

GUIDE = (ROOT / "docs" / "guide" / "proxies.md").read_text()
ODD_KEY = "a//../b c+%2F?ü"
# Metadata that is near a node's size limit, and has names that nginx drops by default.
METADATA = {"a_b.c": "Zürich", "empty": "", "long": "x" * 7900}
LARGE = 2 << 20
# The result of each step behind a proxy that does no harm.
WORKS = {
    "read": "figs",
    "miss": 0,
    "update": "done",
    "key": "done",
    "metadata": METADATA,
    "large": LARGE,
    "list": ["packed", True],
    "delete": True,
}

GZIP = "gzip on; gzip_types *; gzip_min_length 1; gzip_proxied any; charset utf-8; charset_types *;"
# Careless nginx configurations: the directives of a location, and the steps that must fail behind it.
CARELESS = {
    "gzip": (GZIP, {}),
    "small bodies": ("client_max_body_size 1m;", {"large": "InvalidRequest"}),
    "no context in requests": ('proxy_set_header X-Riak-If-Not-Modified "";', {"update": "InvalidRequest"}),
    "no Accept": ('proxy_set_header Accept "";', {"update": "UnexpectedAnswer"}),
    "no context in answers": (
        "proxy_hide_header X-Riak-Vclock;",
        dict.fromkeys(["read", "update", "delete"], "UnexpectedAnswer")
        | dict.fromkeys(["key", "metadata", "large"], "OutcomeUnknown"),
    ),
    "own error pages": ("proxy_intercept_errors on; error_page 404 = /welcome;", {"miss": "UnexpectedAnswer"}),
    "a redirect": ("return 302 /welcome;", dict.fromkeys(WORKS, "InvalidRequest")),
}


class Node:
    """A secure node, reached directly."""

    def __init__(self, cluster):
        self.cluster, self.url = cluster, cluster.urls[0]
        self.ca = str(cluster.certs / "nodes-authority.crt")
        cluster.run("role", "set", "all", "read:*", "write:*", "list:*")
        cluster.run("user", "add", "alice", "--role", "all")
        self.token = cluster.json("token", "create", "alice", "--lifetime", "1h")["token"]["token"]
        login = {"authorization": f"Bearer {self.token}"}
        self.http = httpx.Client(verify=ssl.create_default_context(cafile=self.ca), headers=login, timeout=60)

    def request(self, method, bucket, key, **options):
        return self.http.request(method, f"{self.url}/v1/object?bucket={bucket}&key={quote(key, safe='')}", **options)

    def new_bucket(self):
        name = uuid.uuid4().hex
        for key, value in [("cart", "apples"), ("cart", "pears"), ("doomed", "a")]:
            self.request("PUT", name, key, content=value).raise_for_status()
        packed = {"content": gzip.compress(b"figs"), "headers": {"content-encoding": "gzip"}}
        self.request("PUT", name, "packed", **packed).raise_for_status()
        return name

    def curl(self, url, *arguments):
        """The status, the headers and the body."""
        options = ["--silent", "--show-error", "--max-time", "60", "--noproxy", "*", "--cacert", self.ca]
        output = ["--write-out", "%{stderr}%{http_code} %{header_json}"]
        command = ["curl", *options, *output, "--oauth2-bearer", self.token, *arguments, url]
        done = subprocess.run(command, capture_output=True, encoding="utf-8", check=True)
        status, headers = done.stderr.split(" ", 1)
        return int(status), {name: values[0] for name, values in json.loads(headers).items()}, done.stdout


@pytest.fixture(scope="module")
def node():
    with Cluster(1, "--http-trusted-proxies", "127.0.0.1", secure=True) as cluster:
        node = Node(cluster)
        with node.http:
            yield node


def with_python(node, url, name):
    def union(siblings):
        return ",".join(sorted(sibling.text for sibling in siblings))

    def result_of(step):
        try:
            return step()
        except StarlingError as error:
            return type(error).__name__

    with Client(url, authority_file=node.ca, token=node.token, timeout=60) as client:
        bucket = client.bucket(name, resolve=union)
        steps = {
            "read": lambda: bucket.get("packed").text,
            "miss": lambda: len(bucket.get("absent").siblings),
            "update": lambda: bucket.update("cart", lambda cart: (cart or b"") + b",milk") and "done",
            "key": lambda: bucket.put(ODD_KEY, "odd") and "done",
            "metadata": lambda: (
                bucket.put("described", "", metadata=METADATA) and dict(bucket.get("described").siblings[0].metadata)
            ),
            "large": lambda: bucket.put("large", bytes(LARGE)) and len(bucket.get("large").value),
            "list": lambda: [next(iter(bucket.keys(prefix="p"))), name in client.buckets()],
            "delete": lambda: bucket.delete("doomed"),
        }
        return {step: result_of(run) for step, run in steps.items()}


def with_javascript(node, url, name):
    login = {"url": url, "name": name, "authorityFile": node.ca, "token": node.token}
    env = os.environ | {"TEST_ARGUMENTS": json.dumps(login | {"key": ODD_KEY, "metadata": METADATA, "large": LARGE})}
    command = ["node", ROOT / "tests" / "interop" / "through_proxy.mjs"]
    return json.loads(subprocess.run(command, env=env, stdout=subprocess.PIPE, timeout=600, check=True).stdout)


def check_clients(node, url, failures):
    """Checks that each step gives the right result or the expected error, and that the node's data matches."""
    for run in [with_python, with_javascript]:
        name = node.new_bucket()
        assert run(node, url, name) == WORKS | failures, run.__name__
        cart = node.request("GET", name, "cart")
        assert cart.status_code == 300 if "update" in failures else cart.text == "apples,pears,milk"
        for step, key in [("key", ODD_KEY), ("metadata", "described"), ("large", "large")]:
            assert node.request("HEAD", name, key).status_code == (
                404 if failures.get(step) == "InvalidRequest" else 200
            )
        assert node.request("HEAD", name, "doomed").status_code == (200 if "delete" in failures else 404)


def blocks_of_guide(language, node, directory, port):
    """The configurations in the guide, with this test's addresses and files. The proxy uses the node certificate."""
    certificate, key = ((node.cluster.certs / f"node-n1.{kind}").read_text() for kind in ["crt", "key"])
    for name, text in {"proxy.crt": certificate, "proxy.key": key, "proxy.pem": certificate + key}.items():
        (directory / name).write_text(text)
    replacements = {
        r"10\.0\.0\.\d:7480": node.url.removeprefix("https://"),
        r":?443\b": f"127.0.0.1:{port}",
        r"(db|nodes)\.example\.com": "localhost",
        "/etc/starling/nodes-authority.crt": node.ca,
        "/etc/starling/": f"{directory}/",
    }
    pattern = "|".join(f"(?P<n{number}>{old})" for number, old in enumerate(replacements))
    new = {f"n{number}": text for number, text in enumerate(replacements.values())}
    blocks = re.findall(rf"^```{language}\n(.*?)^```$", GUIDE, re.MULTILINE | re.DOTALL)
    return [re.sub(pattern, lambda match: new[match.lastgroup], block) for block in blocks]


@contextmanager
def as_in_the_guide(name, node, directory, edit=lambda routes: routes):
    if name == "traefik" and not PROGRAMS[name]:
        pytest.skip("traefik is not installed, and Debian has no package of it")
    port = free_port()
    with ExitStack() as stack:
        if name == "nginx":
            stack.enter_context(nginx(directory, port, *blocks_of_guide("nginx", node, directory, port)))
        elif name == "haproxy":
            (directory / "haproxy.cfg").write_text(*blocks_of_guide("haproxy", node, directory, port))
            stack.enter_context(running(directory, port, name, "-db", "-n", "100", "-f", "haproxy.cfg"))
        else:
            static, routes = blocks_of_guide("yaml", node, directory, port)
            (directory / "traefik.yml").write_text(static + "global: {checkNewVersion: false}\n")
            (directory / "routes.yml").write_text(edit(routes))
            stack.enter_context(running(directory, port, name, "--configFile=traefik.yml"))
        url = f"https://localhost:{port}/starling"
        eventually(f"{name} has its routes", lambda: is_ready(node, url))
        yield url


def is_ready(node, url):
    try:
        return node.http.get(f"{url}/readyz").is_success
    except httpx.TransportError:
        return False


@contextmanager
def careless_nginx(node, directory, location, server="ignore_invalid_headers off; client_max_body_size 16m;"):
    """A careless nginx. Its `proxy_pass` has a path, so it decodes and normalises the paths of requests."""
    port, files = free_port(), node.cluster.certs / "node-n1"
    configuration = f"""server {{
        listen 127.0.0.1:{port} ssl; ssl_certificate {files}.crt; ssl_certificate_key {files}.key;
        proxy_ssl_protocols TLSv1.3; proxy_buffer_size 16k; proxy_buffers 4 16k; {server}
        location /db/ {{ {location} proxy_pass {node.url}/; }}
        location /welcome {{ default_type text/html; return 200 "<h1>Welcome</h1>"; }}
    }}"""
    with nginx(directory, port, configuration):
        yield f"https://localhost:{port}/db"


@pytest.mark.parametrize("name", PROGRAMS)
def test_the_configuration_of_the_guide_works(node, tmp_path, name):
    with as_in_the_guide(name, node, tmp_path) as url:
        check_clients(node, url, {})

        bucket = node.new_bucket()
        keys = f"{url}/buckets/{bucket}/keys"
        for key, encoded in [(ODD_KEY, quote(ODD_KEY, safe="")), ("..", "%2E%2E")]:
            assert node.curl(f"{keys}/{encoded}", "-XPUT", "-dfigs", "-HX-Riak-Meta-a_b: c")[0] == 204
            stored = node.request("GET", bucket, key)
            assert (stored.text, stored.headers["x-riak-meta-a_b"]) == ("figs", "c")
        status, headers, _ = node.curl(f"{keys}/doomed", "--compressed")
        assert node.curl(f"{keys}/doomed", "-XPUT", "-db", f"-HIf-Match: {headers['etag']}")[0] == 204
        status, _, parts = node.curl(f"{keys}/cart", "-HAccept: multipart/mixed")
        assert status == 300 and "apples" in parts and "pears" in parts
        status, headers, _ = node.curl(keys, "-dnew")
        assert status == 201 and ("/starling/buckets/" in headers["location"]) == (name != "traefik")
        assert "<title>Starling</title>" in node.curl(url, "--location")[2]

        # The audit log names the client, whatever address the client claims.
        client = f"127.0.0.{10 + list(PROGRAMS).index(name)}"
        assert node.curl(f"{url}/v1/users", "-4", "--interface", client, "-HX-Forwarded-For: 127.0.0.99")[0] == 403
        (log,) = node.cluster.certs.parent.rglob("audit.log")
        eventually("the audit log has the client", lambda: f'"from":"{client}"' in log.read_text())
        assert "127.0.0.99" not in log.read_text()


def test_the_compression_of_traefik_loses_no_sibling(node, tmp_path):
    def compressing(routes):
        middleware = "  middlewares:\n    small: {compress: {minResponseBodyBytes: 1}}\n"
        return routes.replace("[add-slash,", "[small, add-slash,").replace("  middlewares:\n", middleware)

    with as_in_the_guide("traefik", node, tmp_path, compressing) as url:
        siblings = node.http.get(f"{url}/buckets/{node.new_bucket()}/keys/cart", headers={"accept-encoding": "gzip"})
        assert (siblings.status_code, siblings.headers["content-encoding"]) == (300, "gzip")
        check_clients(node, url, {})


@pytest.mark.parametrize("mistake", CARELESS)
def test_behind_a_careless_nginx_a_client_works_or_fails_loudly(node, tmp_path, mistake):
    location, failures = CARELESS[mistake]
    with careless_nginx(node, tmp_path, location) as url:
        check_clients(node, url, failures)


def test_the_defaults_of_nginx_refuse_large_values_and_metadata_that_would_be_lost(node, tmp_path):
    (tmp_path / "large").write_bytes(bytes(LARGE))
    with careless_nginx(node, tmp_path, "", server="") as url:
        check_clients(node, url, {"metadata": "InvalidRequest", "large": "InvalidRequest"})
        assert node.curl(f"{url}/buckets/b/keys/large", "-T", tmp_path / "large")[0] == 413


def test_curl_gets_what_the_guide_says_behind_a_careless_nginx(node, tmp_path):
    bucket = node.new_bucket()
    with careless_nginx(node, tmp_path, GZIP) as url:
        doomed = f"{url}/buckets/{bucket}/keys/doomed"
        _, headers, value = node.curl(doomed, "--compressed")
        assert (value, headers["content-encoding"], headers["etag"][:2]) == ("a", "gzip", "W/")
        status, _, advice = node.curl(doomed, "-XPUT", "-db", f"-HIf-Match: {headers['etag']}")
        assert status == 412 and "W/" in advice
        assert node.curl(doomed, "-XPUT", "-db", f"-HIf-Match: {headers['etag'][2:]}")[0] == 204

        assert node.curl(f"{url}/v1/object?bucket={bucket}&key={quote(ODD_KEY, safe='')}", "-XPUT", "-dodd")[0] == 204
        assert node.request("GET", bucket, ODD_KEY).text == "odd"
        assert node.curl(f"{url}/buckets/{bucket}/keys/x%2F..%2Fdoomed")[2] == "b"
