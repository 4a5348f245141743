"""Backups to a mock of S3, which plays the rules and the troubles that MinIO does not have."""

import base64
import hashlib
import json
import os
import re
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from cluster import Cluster

TARGET = "s3://backups/shop"
CHECKSUM = "x-amz-checksum-sha256"
# A slow link pauses after each piece of this size. The large value has 20 pieces.
PIECE = 10_000
# A status and an error code. The status 0 closes the connection without an answer.
Refusal = tuple[int, str] | None
# For a rule that has sent its own answer.
ANSWERED = 0, ""


class Store(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.files: dict[str, bytes] = {}
        self.rule: Callable[[Request], Refusal] = lambda _: None
        self.extra_headers: dict[str, str] = {}
        self.pause = 0.0


class Request(BaseHTTPRequestHandler):
    server: Store

    def serve(self) -> None:
        url, files = urlsplit(self.path), self.server.files
        self.key = url.path.removeprefix("/backups/")
        length = int(self.headers.get("content-length", 0))
        self.body = b"".join(self.rfile.read(min(PIECE, length - start)) for start in self.pieces(length))
        if refusal := self.server.rule(self):
            if refusal[0]:
                self.answer(refusal[0], f"<Error><Code>{refusal[1]}</Code></Error>".encode())
        elif self.command == "PUT":
            files[self.key] = self.body
            self.answer(200, b"", {"etag": "1"})
        elif self.command == "POST":
            self.delete(re.findall("<Key>(.*?)</Key>", self.body.decode()))
        elif prefix := parse_qs(url.query).get("prefix"):
            self.list_below(prefix[0], "delimiter" in url.query)
        elif self.key not in files:
            self.answer(404, b"")
        elif self.headers["range"] == "bytes=0-0":
            self.answer(206, files[self.key][:1], {"content-range": f"bytes 0-0/{len(files[self.key])}"})
        else:
            self.answer(200, files[self.key])

    do_GET = do_HEAD = do_POST = do_PUT = serve

    def delete(self, keys: list[str]) -> None:
        for key in keys:
            self.server.files.pop(key, None)
        deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
        self.answer(200, f"<DeleteResult>{deleted}</DeleteResult>".encode())

    def list_below(self, prefix: str, has_delimiter: bool) -> None:
        sizes = {key: len(file) for key, file in sorted(self.server.files.items()) if key.startswith(prefix)}
        if has_delimiter:
            names = {key.removeprefix(prefix).split("/")[0] for key in sizes}
            rows = [f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>" for name in names]
        else:
            date = "<LastModified>2020-01-01T00:00:00Z</LastModified>"
            rows = [f"<Contents><Key>{key}</Key><Size>{size}</Size>{date}</Contents>" for key, size in sizes.items()]
        self.answer(200, f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode())

    def answer(self, status: int, body: bytes, headers: dict[str, str] | None = None) -> None:
        self.send_response_only(status)
        for header in ({"content-length": str(len(body))} | self.server.extra_headers | (headers or {})).items():
            self.send_header(*header)
        self.end_headers()
        for start in self.pieces(0 if self.command == "HEAD" else len(body)):
            self.wfile.write(body[start : start + PIECE])

    def pieces(self, length: int) -> Iterator[int]:
        for start in range(0, length, PIECE):
            time.sleep(self.server.pause if start else 0)
            yield start


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    value = tmp_path_factory.mktemp("value") / "photo"
    value.write_bytes(os.urandom(20 * PIECE))
    with Cluster(1) as cluster:
        cluster.run("put", "photos", "alice", "--file", str(value))
        yield cluster


@pytest.fixture
def store(cluster: Cluster, tmp_path: Path) -> Iterator[Store]:
    """Afterwards, the CLI of `cluster` knows only this store."""
    with Store() as store:
        others = re.compile("^(AWS|GOOGLE|AZURE)_|SERVICE_ACCOUNT|proxy", re.IGNORECASE)
        cluster.env = {name: value for name, value in cluster.env.items() if not others.search(name)}
        cluster.env |= {"AWS_ENDPOINT": f"http://127.0.0.1:{store.server_port}", "AWS_ALLOW_HTTP": "true"}
        cluster.env |= {"AWS_ACCESS_KEY_ID": "made", "AWS_SECRET_ACCESS_KEY": "up", "XDG_STATE_HOME": str(tmp_path)}
        threading.Thread(target=store.serve_forever, args=[0.05]).start()
        yield store
        store.shutdown()


def back_up_and_restore(cluster: Cluster) -> None:
    cluster.run("backup", "create", TARGET)
    assert cluster.json("restore", TARGET, "--dry-run")["unchanged"] == 1


def failure(cluster: Cluster, *command: str) -> str:
    done = cluster.run(*command, check=False)
    assert done.returncode == 1, done
    return " ".join(done.stderr.split())


def test_a_transfer_may_take_longer_than_the_timeout(cluster: Cluster, store: Store) -> None:
    cluster.env["AWS_TIMEOUT"], store.pause = "500ms", 0.04
    back_up_and_restore(cluster)


def test_a_request_without_an_answer_is_repeated(cluster: Cluster, store: Store) -> None:
    unanswered = {"GET", "PUT"}

    def hang_once(request: Request) -> Refusal:
        if request.command not in unanswered or len(request.body) > PIECE:
            return None
        unanswered.discard(request.command)
        request.rfile.read()
        return 0, ""

    cluster.env["AWS_TIMEOUT"], store.rule = "500ms", hang_once
    back_up_and_restore(cluster)
    assert not unanswered


@pytest.mark.parametrize(("method", "refusal"), [("GET", (503, "SlowDown")), ("PUT", (0, ""))])
def test_an_outage_of_the_store_is_waited_out(cluster: Cluster, store: Store, method: str, refusal: Refusal) -> None:
    # `object_store` gives up after 11 attempts.
    refusals = [refusal] * 12
    store.rule = lambda request: refusals.pop() if refusals and request.command == method else None
    back_up_and_restore(cluster)
    assert not refusals


def test_a_bucket_with_object_lock_gets_checksums(cluster: Cluster, store: Store) -> None:
    def demand_checksum(request: Request) -> Refusal:
        checksum = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
        return (400, "InvalidRequest") if request.command == "PUT" and request.headers[CHECKSUM] != checksum else None

    store.rule = demand_checksum
    back_up_and_restore(cluster)


def test_a_store_that_refuses_checksums_gets_none(cluster: Cluster, store: Store) -> None:
    store.rule = lambda request: (400, "InvalidArgument") if CHECKSUM in request.headers else None
    back_up_and_restore(cluster)


def test_a_foreign_object_with_an_odd_name_is_ignored(cluster: Cluster, store: Store) -> None:
    store.files["shop/logs//today"] = b"text"
    back_up_and_restore(cluster)


def test_an_archived_generation_is_not_called_restorable_and_not_continued(cluster: Cluster, store: Store) -> None:
    cluster.run("backup", "create", TARGET)
    archived = {("GET", key) for key, file in store.files.items() if len(file) >= 128 * 1024}
    store.rule = lambda request: (403, "InvalidObjectState") if (request.command, request.key) in archived else None

    [generation] = cluster.json("backup", "list", TARGET)["generations"]
    assert generation["points"] == 0 and "is archived" in generation["problem"]
    assert "is archived" in failure(cluster, "backup", "verify", TARGET)
    assert "is archived" in failure(cluster, "restore", TARGET)
    back_up_and_restore(cluster)
    assert len(cluster.json("backup", "prune", TARGET, "--keep", "1ms")["generations"]) == 1


def test_prune_says_that_a_versioned_bucket_keeps_the_files(cluster: Cluster, store: Store) -> None:
    cluster.run("backup", "create", TARGET)
    for store.extra_headers in [{}, {"x-amz-version-id": "7"}]:
        cluster.run("backup", "create", TARGET, "--full")
        done = cluster.run("backup", "prune", TARGET, "--keep", "1ms")
        assert "1 generation" in done.stdout
        assert ("noncurrent" in done.stdout) == bool(store.extra_headers)

    # After versioning is suspended, only the old files have versions.
    versions = dict.fromkeys(store.files, "7")
    cluster.run("backup", "create", TARGET, "--full")
    store.rule = lambda request: store.extra_headers.update({"x-amz-version-id": versions.get(request.key, "null")})
    assert cluster.json("backup", "prune", TARGET, "--keep", "1ms")["versioned"]


def test_a_private_ca_is_trusted_only_if_it_is_named(cluster: Cluster, store: Store, tmp_path: Path) -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    leaf = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false"
    for name, flags in [("ca", ""), ("store", leaf)]:
        command = f"{new} -subj /CN={name} -keyout {name}.key -out {name}.crt {flags}"
        subprocess.run(command.split(), cwd=tmp_path, check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "store.crt", tmp_path / "store.key")
    store.socket = tls.wrap_socket(store.socket, server_side=True)
    cluster.env["AWS_ENDPOINT"] = f"https://127.0.0.1:{store.server_port}"

    assert "name the CA of the store in AWS_CA_BUNDLE" in failure(cluster, "backup", "list", TARGET)
    for wrong in [tmp_path / "missing", tmp_path / "ca.key", "/dev/zero"]:
        cluster.env["AWS_CA_BUNDLE"] = str(wrong)
        assert "AWS_CA_BUNDLE has to name" in failure(cluster, "backup", "list", TARGET)
    for variable in ["AWS_CA_BUNDLE", "SSL_CERT_FILE"]:
        cluster.env[variable] = str(tmp_path / "ca.crt")
        back_up_and_restore(cluster)
        del cluster.env[variable]


def test_an_error_does_not_quote_the_session_token(cluster: Cluster, store: Store) -> None:
    cluster.env["AWS_SESSION_TOKEN"] = "a-secret"
    body = b"<Error><Code>ExpiredToken</Code><Message>Expired.</Message><Token-0>a-secret</Token-0></Error>"
    store.rule = lambda request: request.answer(400, body) or ANSWERED
    error = failure(cluster, "backup", "list", TARGET)
    assert "a-secret" not in error and "refuses the credentials" in error and "Expired." in error


def test_a_malformed_variable_is_named(cluster: Cluster, store: Store) -> None:
    right = cluster.env
    wrong = {"AWS_ACCESS_KEY_ID": "made\n", "AWS_ENDPOINT": f"127.0.0.1:{store.server_port}", "AWS_ALLOW_HTTP": "false"}
    for name, value in wrong.items():
        cluster.env = right | {name: value}
        assert name in failure(cluster, "backup", "list", TARGET)


def test_an_external_account_of_google_gets_and_renews_tokens(cluster: Cluster, store: Store, tmp_path: Path) -> None:
    credentials, subject, endpoint = tmp_path / "google.json", tmp_path / "token", f"127.0.0.1:{store.server_port}"
    cluster.env |= {"GOOGLE_BASE_URL": f"http://{endpoint}", "GOOGLE_ALLOW_HTTP": "true"}
    cluster.env |= dict.fromkeys(["GCE_METADATA_HOST", "GCE_METADATA_IP"], endpoint)
    cluster.env["GOOGLE_APPLICATION_CREDENTIALS"] = str(credentials)
    account = {"type": "external_account", "audience": "//pool", "subject_token_type": "jwt"}
    account |= {"token_url": f"http://{endpoint}/sts"}
    command, ttl, outage = ["backup", "list", "gs://backups/shop"], 3600, [(503, "Unavailable")]
    seen: list[str] = []

    def google(request: Request) -> Refusal:
        form, bearer = parse_qs(request.body.decode()), request.headers["authorization"]
        if outage:
            return outage.pop()
        seen.append(request.key if request.key in {"/id", "/sts", "/iam"} else bearer)
        if request.key == "/id" and bearer == "of-the-job":
            request.answer(200, b'{"value": "a+secret"}')
        elif request.key == "/sts" and (form["subject_token"], form["audience"]) == (["a+secret"], ["//pool"]):
            request.answer(200, json.dumps({"access_token": "pool", "expires_in": ttl}).encode())
        elif request.key == "/sts":
            request.answer(400, b'{"error_description": "The token is stale."}')
        elif request.key == "/iam" and bearer == "Bearer pool":
            request.answer(200, b'{"accessToken": "account"}')
        else:
            return None
        return ANSWERED

    def requests_with(**fields: object) -> list[str]:
        credentials.write_text(json.dumps(account | fields))
        seen.clear()
        cluster.run(*command)
        return seen

    store.rule = google
    subject.write_text("a+secret\n")
    assert requests_with(credential_source={"file": str(subject)}) == ["/sts", "Bearer pool", "Bearer pool"]
    subject.write_text("an old secret")
    error = failure(cluster, *command)
    assert "is stale" in error and "secret" not in error

    ttl, in_json = 0, {"type": "json", "subject_token_field_name": "value"}
    url = {"url": f"http://{endpoint}/id", "headers": {"Authorization": "of-the-job"}, "format": in_json}
    requests = requests_with(credential_source=url, service_account_impersonation_url=f"http://{endpoint}/iam")
    assert requests == ["/id", "/sts", "/iam", "Bearer account"] * 2

    for unsupported in [url | {"environment_id": "aws1"}, {"executable": {}}]:
        credentials.write_text(json.dumps(account | {"credential_source": unsupported}))
        assert "GOOGLE_BEARER_TOKEN" in failure(cluster, *command)
    cluster.env["GOOGLE_BEARER_TOKEN"] = "made-up"
    assert requests_with() == ["Bearer made-up"] * 2


def test_a_prune_with_nothing_to_delete_reads_one_manifest(cluster: Cluster, store: Store) -> None:
    for _ in range(4):
        cluster.run("backup", "create", TARGET)
    requested: list[str] = []
    store.rule = lambda request: requested.append(request.key)
    cluster.run("backup", "prune", TARGET, "--keep", "14d")
    assert len([key for key in requested if key in store.files]) == 1


def test_a_listing_may_have_a_new_manifest_without_its_files(
    cluster: Cluster, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.run("backup", "create", TARGET)
    whole, list_below = dict(store.files), Request.list_below
    overtaken: list[str] = []

    def list_beside_a_backup(request: Request, prefix: str, has_delimiter: bool) -> None:
        if has_delimiter or overtaken:
            list_below(request, prefix, has_delimiter)
            return
        overtaken.append(prefix)
        manifest = next(key for key in whole if key.endswith(".json"))
        row = f"<Key>{manifest}</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"
        request.answer(200, f"<ListBucketResult><Contents>{row}</Contents></ListBucketResult>".encode())

    monkeypatch.setattr(Request, "list_below", list_beside_a_backup)
    cluster.run("backup", "verify", TARGET)
    overtaken.clear()
    cluster.run("restore", TARGET, "--dry-run")
    assert overtaken
