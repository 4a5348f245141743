"""The Python client against a secure node whose CA is an intermediate, while credentials are renewed."""

import asyncio
import json
import multiprocessing
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import starling
from cluster import PROGRAMS, WAIT_LIMIT, eventually
from starling import AsyncClient, Client, Denied, InvalidRequest, Unavailable

PATIENT = {"timeout": 60, "patience": 60}
LEAF = "basicConstraints=critical,CA:FALSE"


def issue(folder, name, signer, *extensions):
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={name}"
    command += f" -keyout {name}.key -out {name}.crt" + f" -CA {signer}.crt -CAkey {signer}.key" * bool(signer)
    command += "".join(f" -addext {extension}" for extension in extensions)
    subprocess.run(command.split(), cwd=folder, capture_output=True, check=True)


class Node:
    """A secure node whose CA and client CA have a common root. Alice and Bob may each use a bucket of their name."""

    def __init__(self, folder):
        self.folder = folder
        issue(folder, "company", None)
        for authority in ["nodes", "clients"]:
            issue(folder, authority, "company")
        for user in ["root", "alice", "bob"]:
            issue(folder, user, "clients", LEAF)
        issue(folder, "n1", "nodes", LEAF, "subjectAltName=IP:127.0.0.1")
        (folder / "n1.crt").write_text((folder / "n1.crt").read_text() + (folder / "nodes.crt").read_text())
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            self.address, self.url = (f"127.0.0.1:{port.getsockname()[1]}" for port in (first, second))
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("STARLING_")}
        flags = f"--name n1 --data-dir data --listen {self.address} --http-listen {self.url} {self.tls_flags('n1')}"
        command = [PROGRAMS / "starling-node", *flags.split(), "--tls-client-authority-file", "clients.crt"]
        self.process = subprocess.Popen(command, cwd=folder, env=self.env)

    def tls_flags(self, name):
        return f"--tls-authority-file nodes.crt --tls-certificate-file {name}.crt --tls-key-file {name}.key"

    def run(self, arguments, check=True):
        command = [PROGRAMS / "starling", *f"--node {self.address} {self.tls_flags('root')} {arguments}".split()]
        done = subprocess.run(command, cwd=self.folder, env=self.env, capture_output=True, text=True, check=False)
        assert done.returncode == 0 or not check, done.stderr
        return done

    def add_user(self, user):
        replace(self.folder / "password", f"the password of {user}")
        self.run(f"role set {user} read:{user} write:{user}")
        self.run(f"user add {user} --role {user} --new-password-file password")
        return json.loads(self.run(f"-o json token create {user} --lifetime 1h").stdout)["token"]["token"]

    def client(self, kind=Client, **options):
        return kind(self.url, **({"authority_file": self.folder / "nodes.crt"} | PATIENT | options))

    def identity(self, user):
        return {"certificate_file": self.folder / f"{user}.crt", "key_file": self.folder / f"{user}.key"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("secure-node"))
    try:
        eventually("the cluster exists", lambda: node.run("cluster init --members n1", check=False).returncode == 0)
        node.tokens = {user: node.add_user(user) for user in ["alice", "bob"]}
        yield node
    finally:
        node.process.kill()
        node.process.wait()


def replace(path, text):
    path.touch(mode=0o600)
    path.write_text(text)
    return path


def user_of(client):
    """The user as whom the client is logged in, found out from the bucket that it may read."""
    try:
        client.bucket("alice").get("k")
    except Denied:
        client.bucket("bob").get("k")
        return "bob"
    return "alice"


def test_an_intermediate_ca_is_a_trust_anchor_and_its_sibling_is_none(node):
    with node.client(**node.identity("alice")) as client:
        assert user_of(client) == "alice"
    with node.client(authority_file=node.folder / "clients.crt", **node.identity("alice")) as client:
        with pytest.raises(Denied, match="its certificate is not trusted"):
            client.buckets()


def test_the_cas_of_the_system_are_trusted_with_a_token(node, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(node.folder / "company.crt"))
    with node.client(authority_file=None, token=node.tokens["alice"]) as client:
        assert user_of(client) == "alice"


def test_a_token_file_is_read_again_after_a_swap_of_links_as_in_kubernetes(node, tmp_path, monkeypatch, caplog):
    for user, token in node.tokens.items():
        (tmp_path / user).mkdir()
        replace(tmp_path / user / "token", f"{token}\n")
    (tmp_path / "..data").symlink_to("alice")
    (tmp_path / "token").symlink_to("..data/token")
    monkeypatch.chdir(tmp_path)
    with node.client(token_file="token") as client:
        monkeypatch.chdir("/")
        assert user_of(client) == "alice"
        (tmp_path / "..data").unlink()
        assert user_of(client) == "alice" and "cannot read token_file" in caplog.text
        (tmp_path / "..data").symlink_to("bob")
        assert user_of(client) == "bob"


def test_a_password_file_is_read_again(node, tmp_path):
    with node.client(user="alice", password_file=replace(tmp_path / "password", "an old password\n")) as client:
        with pytest.raises(Denied):
            client.bucket("alice").get("k")
        replace(tmp_path / "password", "the password of alice\r\n")
        assert user_of(client) == "alice"


def test_a_renewed_certificate_is_used_once_its_key_is_there_and_ends_the_old_connections(node, tmp_path):
    files = {option: shutil.copy(path, tmp_path) for option, path in node.identity("alice").items()}
    with node.client(**files) as client:
        assert user_of(client) == "alice"
        shutil.copy(node.folder / "bob.crt", files["certificate_file"])
        assert user_of(client) == "alice"
        shutil.copy(node.folder / "bob.key", files["key_file"])
        assert user_of(client) == "bob"


def test_the_authority_file_is_read_again(node, tmp_path):
    authority = shutil.copy(node.folder / "clients.crt", tmp_path)
    with node.client(authority_file=authority, token=node.tokens["bob"]) as client:
        with pytest.raises(Denied, match="not trusted"):
            user_of(client)
        shutil.copy(node.folder / "nodes.crt", authority)
        assert user_of(client) == "bob"


def test_a_token_function_is_asked_for_each_request(node):
    tokens = [node.tokens["alice"]]
    with node.client(token=lambda: tokens[-1]) as client:
        assert user_of(client) == "alice"
        tokens.append(node.tokens["bob"])
        assert user_of(client) == "bob"
        tokens.append(None)
        with pytest.raises(InvalidRequest, match="a token is a str"):
            client.buckets()


def test_only_the_async_client_awaits_a_token_function_and_only_until_the_deadline(node):
    async def token():
        return await tokens.get()

    async def use():
        async with node.client(AsyncClient, token=token) as client:
            with pytest.raises(Unavailable, match="`token` function did not return"):
                await client.bucket("bob").get("k", timeout=0.05)
            tokens.put_nowait(node.tokens["bob"])
            await client.bucket("bob").put("awaited", "v")

    tokens = asyncio.Queue()
    asyncio.run(use())
    with node.client(token=token) as client, pytest.raises(InvalidRequest, match="cannot await"):
        client.buckets()


@pytest.mark.parametrize("text", ["", "secret\nsecret", "secret ", "secret" * 200_000], ids=len)
def test_a_file_without_exactly_one_secret_is_refused_without_showing_it(tmp_path, text):
    with pytest.raises(InvalidRequest, match="token_file must be one line") as raised:
        Client("a:1", token_file=replace(tmp_path / "token", text))
    assert "secret" not in str(raised.value)


def test_a_secret_that_others_can_read_is_accepted_only_on_a_read_only_mount(tmp_path):
    replace(tmp_path / "token", "secret").chmod(0o644)
    with pytest.raises(InvalidRequest, match="chmod 600 .*, or mount it read-only"):
        Client("a:1", token_file=tmp_path / "token")
    if not shutil.which("unshare") or subprocess.run(["unshare", "-Urm", "true"], check=False).returncode:
        pytest.skip("this user cannot make a mount namespace")
    use = 'import starling; starling.Client("a:1", token_file="token")'
    script = 'mount --bind -o ro "$0" "$0" && cd "$0" && exec "$@"'
    env = os.environ | {"PYTHONPATH": str(Path(starling.__file__).parents[1])}
    subprocess.run(["unshare", "-Urm", "sh", "-c", script, tmp_path, sys.executable, "-c", use], env=env, check=True)


def test_forked_children_leave_the_tls_connection_of_their_parent_intact(node):
    def read(key):
        assert {bucket.get(key).text for _ in range(20)} == {key}

    with node.client(**node.identity("alice")) as client:
        bucket, keys = client.bucket("alice"), ["a", "b", "c"]
        for key in keys:
            bucket.put(key, key)
        children = [multiprocessing.get_context("fork").Process(target=read, args=[key], daemon=True) for key in keys]
        for child in children:
            child.start()
        read("a")
        for child in children:
            child.join(WAIT_LIMIT)
        assert [child.exitcode for child in children] == [0, 0, 0]
        read("b")


def test_large_values_cross_tls_and_too_large_ones_get_the_reason(node):
    value = os.urandom(4 << 20)
    with node.client(**node.identity("alice")) as client:
        client.bucket("alice").put("large", value)
        assert client.bucket("alice").get("large").value == value
        with pytest.raises(InvalidRequest, match="max_value_size"):
            client.bucket("alice").put("larger", value * 5)
