"""Backups to a real MinIO, through a proxy that fails, and to stand-ins for GCS and Azure."""

import base64
import http.client
import itertools
import json
import os
import random
import re
import shutil
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest

from cluster import PROGRAMS, Cluster, eventually
from proxies import free_port
from starling import Client, StarlingError

USER, PASSWORD = "starling-test", "a-made-up-password"
# The pause between two writes of the load, in seconds.
PACE = 0.02

pytestmark = pytest.mark.skipif(not shutil.which("minio"), reason="minio is not installed (conda-forge: minio-server)")


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    """The port of a MinIO with the bucket `backups`. It listens only on loopback, and looks for no updates."""
    home, port = tmp_path_factory.mktemp("minio"), free_port()
    env = {"PATH": os.environ["PATH"], "HOME": str(home), "MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD}
    env |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
    serve = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", str(home / "data")]

    def has_made_bucket():
        assert server.poll() is None, "MinIO has ended"
        return put_as_admin(port, "backups")

    with killed_at_the_end(serve, env=env) as server:
        eventually("MinIO serves", has_made_bucket)
        yield port


def put_as_admin(minio, path, body=""):
    sign = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{USER}:{PASSWORD}"]
    sign += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    put = ["curl", "--silent", "--fail", *sign, "--request", "PUT", "--data", body, f"http://127.0.0.1:{minio}/{path}"]
    return subprocess.run(put, env={"PATH": os.environ["PATH"]}, check=False).returncode == 0


@contextmanager
def killed_at_the_end(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def proxy(minio, fault):
    """Yields its port. `fault(method)` returns None, or a status and whether MinIO still gets the request."""

    class Handler(BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            status, is_forwarded = fault(self.command) or (None, True)
            if is_forwarded:
                upstream = http.client.HTTPConnection("127.0.0.1", minio)
                upstream.request(self.command, self.path, body, dict(self.headers))
                answer = upstream.getresponse()
                content = answer.read()
                upstream.close()
            self.send_response_only(status or answer.status)
            for name, value in [("content-length", "0")] if status else answer.getheaders():
                if name.lower() not in {"connection", "transfer-encoding"}:
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if status else content)

        do_GET = do_HEAD = do_PUT = forward

    with serving(Handler) as port:
        yield port


@contextmanager
def serving(handler):
    class Server(ThreadingHTTPServer):
        # A restore opens 32 connections at once.
        request_queue_size = 64

    with Server(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def without_stores(env, home):
    """The environment for a CLI that knows no endpoint, no credentials and no proxy."""
    others = re.compile("^(AWS|GOOGLE|AZURE)_|proxy", re.IGNORECASE)
    return {name: value for name, value in env.items() if not others.search(name)} | {"XDG_STATE_HOME": str(home)}


def with_s3(env, port, home, password=PASSWORD):
    """The environment for a CLI that knows only this endpoint and these credentials."""
    endpoint = {"AWS_ENDPOINT": f"http://127.0.0.1:{port}", "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}
    return without_stores(env, home) | endpoint | {"AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": password}


@dataclass
class Write:
    """A put or a delete. Values are pairs of a key and a text, and no value is written twice."""

    began: float
    acknowledged: float = float("inf")
    adds: set = field(default_factory=set)
    replaces: set = field(default_factory=set)


@contextmanager
def load(urls):
    """Yields the list of writes, which grows. The range of keys grows too, so that some keys are not written again."""
    writes, is_over = [], threading.Event()

    def write_one(carts, number):
        key = f"k{random.randrange(20 + number // 2)}"
        read = carts.get(key)
        write = Write(time.time(), replaces={(key, sibling.text) for sibling in read.siblings})
        writes.append(write)
        if read.siblings and number % 3 == 0:
            carts.delete(key, context=read.context)
        else:
            write.adds.add((key, f"v{number}"))
            carts.put(key, f"v{number}", context=read.context)
        write.acknowledged = time.time()

    def write_all():
        with Client(urls, timeout=60, patience=60) as client:
            numbers = itertools.count()
            while not is_over.wait(PACE):
                with suppress(StarlingError):
                    write_one(client.bucket("carts"), next(numbers))

    thread = threading.Thread(target=write_all)
    thread.start()
    try:
        yield writes
    finally:
        is_over.set()
        thread.join()


def wait_for_writes(writes):
    since = time.time()
    eventually("the writes continue", lambda: sum(since < write.acknowledged <= time.time() for write in writes) >= 40)


def seconds(text):
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def check(restored, writes, complete_through, at):
    begun = [write for write in writes if write.began <= at]
    acknowledged = [write for write in writes if write.acknowledged < complete_through]
    written = {value for write in begun for value in write.adds}
    assert restored - written == set(), "these values were not written by the chosen time"
    replaced = {value for write in acknowledged for value in write.replaces}
    assert restored & replaced == set(), "these values were replaced or deleted before `complete_through`"
    may_be_replaced = {value for write in begun for value in write.replaces}
    needed = {value for write in acknowledged for value in write.adds} - may_be_replaced
    assert needed and needed - restored == set(), "these values were acknowledged before `complete_through`"


def test_a_lost_cluster_is_restored_to_three_times_although_nodes_and_requests_have_failed(minio, tmp_path):
    target, printed, requests = "s3://backups/lost", tmp_path / "points", itertools.count(1)

    def one_in_twenty(_method):
        """Every second failure loses only the answer."""
        return {0: (500, True), 20: (503, False)}.get(next(requests) % 40)

    def choose_a_time():
        """Returns a time, and an earlier time through which a point was complete by then."""
        wait_for_writes(writes)
        since = time.time()

        def has_point():
            assert backup.poll() is None, "the backup has ended"
            points = [json.loads(line) for line in printed.read_text().split("\n")[:-1]]
            return any(seconds(point["complete_through"]) >= since for point in points)

        eventually("the backup has these writes", has_point)
        return time.time(), since

    with proxy(minio, one_in_twenty) as port:
        with Cluster(5) as old, load(old.urls) as writes, printed.open("w") as output:
            wait_for_writes(writes)
            follow = [PROGRAMS / "starling", "-o", "json", "backup", "create", target, "--follow", "--interval=250ms"]
            with killed_at_the_end(follow, env=with_s3(old.env, port, tmp_path), stdout=output) as backup:
                healthy = choose_a_time()
                old.kill(1)
                after_kill = choose_a_time()
                old.start(1)
                old.run("local", "up", "--nodes", "6", "--within", "2m")
                old.kill(3)
                wait_for_writes(writes)
                old.start(3)
                old.kill(6)
                after_join = choose_a_time()
                # The backup also gets writes that are too late for all three times.
                choose_a_time()
                eventually("both kinds of failure have hit the backup", lambda: printed.read_text().count("\n") >= 20)

        with Cluster(3) as new, Client(new.urls, timeout=60, patience=60) as client:
            new.env = with_s3(new.env, port, tmp_path)
            # In this order, the restores fill an empty bucket, roll it back, and roll it forward.
            for at, since in [after_kill, healthy, after_join]:
                moment = datetime.fromtimestamp(at).astimezone().isoformat()
                report = new.json("restore", target, "--at", moment, "--replace", "-y")
                complete_through = seconds(report["complete_through"])
                assert since <= complete_through <= seconds(report["closed"]) <= at
                scanned = client.bucket("carts").scan()
                restored = {(entry.key, sibling.text) for entry in scanned for sibling in entry.siblings}
                check(restored, writes, complete_through, at)
            new.run("backup", "verify", target)


def test_wrong_credentials_and_a_full_target_each_get_their_own_message(minio, tmp_path):
    target = "s3://backups/refused"

    def failure(*command):
        done = cluster.run("-o", "json", *command, target, check=False)
        assert done.returncode == 1 and PASSWORD not in done.stderr, done
        return json.loads(done.stderr)["error"]["message"]

    with Cluster(1) as cluster, proxy(minio, lambda method: (507, False) if method == "PUT" else None) as full:
        cluster.run("put", "carts", "alice", "apples")
        cluster.env = with_s3(cluster.env, minio, tmp_path, f"not-{PASSWORD}")
        for command in [["backup", "create"], ["backup", "list"], ["restore"]]:
            assert failure(*command).startswith(f"{target} refuses the credentials")

        cluster.env = with_s3(cluster.env, full, tmp_path)
        assert failure("backup", "create").startswith(f"{target} is full")
        assert failure("restore").startswith(f"{target} holds no backup")

        cluster.env = with_s3(cluster.env, minio, tmp_path)
        assert cluster.json("backup", "create", target)["keys"] >= 1


def back_up_and_restore(target, variables, home):
    with Cluster(1) as cluster:
        cluster.env = without_stores(cluster.env, home) | variables
        for key in ["alice", "bob"]:
            cluster.run("put", "carts", key, "apples")
            assert cluster.json("backup", "create", target)["full"] == (key == "alice")
        cluster.run("backup", "verify", target)
        assert cluster.json("restore", target, "--into", "copy")["created"] == 2


def test_a_backup_to_gcs_is_restored(minio, tmp_path):
    """The XML API of GCS is that of S3 with other credentials, so a public bucket of MinIO stands in for it."""
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::gcs*"}
    assert put_as_admin(minio, "gcs")
    assert put_as_admin(minio, "gcs?policy=", json.dumps({"Version": "2012-10-17", "Statement": [public]}))
    account = {"gcs_base_url": f"http://127.0.0.1:{minio}", "disable_oauth": True}
    account |= dict.fromkeys(["client_email", "private_key", "private_key_id"], "")
    variables = {"GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(account), "GOOGLE_ALLOW_HTTP": "true"}
    back_up_and_restore("gs://gcs/shop", variables, tmp_path)


def test_a_backup_to_a_mock_of_azure_is_restored(tmp_path):
    blobs, modified = {}, "Sat, 26 Dec 2026 09:00:00 GMT"

    class Handler(BaseHTTPRequestHandler):
        def answer(self):
            url = urlsplit(self.path)
            name, prefix = url.path.removeprefix("/backups/"), parse_qs(url.query).get("prefix")
            assert self.headers["authorization"].startswith("SharedKey starling:")
            if self.command == "PUT":
                blobs[name] = self.rfile.read(int(self.headers["content-length"]))
            body = listing(*prefix) if prefix else blobs.get(name)
            if body and self.headers["range"] == "bytes=0-0":
                self.send_response_only(206)
                self.send_header("content-range", f"bytes 0-0/{len(body)}")
                body = body[:1]
            else:
                self.send_response_only(404 if body is None else 200)
            for header in [("etag", "1"), ("last-modified", modified), ("content-length", len(body or b""))]:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body or b"")

        do_GET = do_HEAD = do_PUT = answer

    def listing(prefix):
        listed = "".join(
            f"<Blob><Name>{name}</Name><Properties><Last-Modified>{modified}</Last-Modified>"
            f"<Content-Length>{len(blob)}</Content-Length><Content-Type>b</Content-Type></Properties></Blob>"
            for name, blob in blobs.items()
            if name.startswith(prefix)
        )
        return f"<EnumerationResults><Blobs>{listed}</Blobs></EnumerationResults>".encode()

    with serving(Handler) as port:
        variables = {"AZURE_STORAGE_ENDPOINT": f"http://127.0.0.1:{port}", "AZURE_ALLOW_HTTP": "true"}
        variables |= {"AZURE_STORAGE_ACCOUNT_NAME": "starling"}
        variables |= {"AZURE_STORAGE_ACCOUNT_KEY": base64.b64encode(PASSWORD.encode()).decode()}
        back_up_and_restore("az://backups/shop", variables, tmp_path)
    assert all(name.startswith("shop/") for name in blobs)
