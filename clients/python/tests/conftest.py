"""One real node, behind a proxy that a test can make misbehave."""

import http.client
import http.server
import threading
from contextlib import closing, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

import pytest

from cluster import Cluster


@pytest.fixture(scope="session")
def cluster_of_node():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def node(cluster_of_node):
    return cluster_of_node.urls[0]


@pytest.fixture
def name(request):
    """A bucket for this test alone."""
    return request.node.name


@dataclass
class Message:
    """A request, or an answer. The proxy sets the length, unless a test has done so."""

    line: str | int
    """The target of a request, or the status of an answer."""
    headers: dict
    body: bytes


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.node, self.url = urlsplit(node).netloc, f"http://127.0.0.1:{self.server_port}"
        self.methods = []
        self.change_request = self.change_answer = lambda message: None
        self.read, self.write = lambda file, length: file.read(length), lambda file, body: file.write(body)


class Forwarder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with suppress(ConnectionError):
            super().handle()

    def forward(self):
        proxy = self.server
        proxy.methods.append(self.command)
        body = proxy.read(self.rfile, int(self.headers.get("content-length", 0)))
        request = Message(self.path, without_length(self.headers), body)
        proxy.change_request(request)
        with closing(http.client.HTTPConnection(proxy.node)) as node:
            node.request(self.command, request.line, request.body, request.headers)
            response = node.getresponse()
            answer = Message(response.status, without_length(response.headers), response.read())
        proxy.change_answer(answer)
        length = answer.headers.setdefault("content-length", len(answer.body))
        self.close_connection = length != len(answer.body)
        self.send_response_only(answer.line)
        for name, values in answer.headers.items():
            for value in values if isinstance(values, list) else [values] * (values is not None):
                self.send_header(name, value)
        self.end_headers()
        proxy.write(self.wfile, answer.body)

    do_GET = do_POST = do_PUT = do_DELETE = forward


def without_length(headers):
    lowered = {name.lower(): value for name, value in headers.items()}
    return {name: value for name, value in lowered.items() if name not in {"content-length", "transfer-encoding"}}


@pytest.fixture
def proxy(node):
    with Proxy(node) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        yield proxy
        proxy.shutdown()
