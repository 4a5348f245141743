"""Both clients against a cluster of `starling local up --secure`."""

import asyncio
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster import ROOT, Cluster, eventually
from starling import AsyncClient, Client, Denied, InvalidRequest, StarlingError

PASSWORD = "a pass:wörd of alice"
# Long timeouts, so that a busy machine does not fail a test.
PATIENT = {"timeout": 60, "patience": 60}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, secure=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def logins(cluster, tmp_path_factory):
    """The options of clients, by name. Alice may read and write `carts`, only write `clicks`, and not read `names`."""
    folder = tmp_path_factory.mktemp("secrets")
    (folder / "password").touch(mode=0o600)
    (folder / "password").write_text(PASSWORD, encoding="utf-8")
    permissions = ["read:carts", "write:carts", "list:carts", "write:clicks", "write:names", "list:names"]
    cluster.run("role", "set", "shopper", *permissions)
    cluster.run("user", "add", "alice", "--role", "shopper", "--new-password-file", str(folder / "password"))
    token = cluster.json("token", "create", "alice", "--lifetime", "1h")["token"]["token"]
    cluster.run("--certs-dir", str(cluster.certs), "certs", "client", "alice")
    foreign = folder / "foreign"
    for command in [["authority"], ["client", "alice"]]:
        cluster.run("--certs-dir", str(foreign), "certs", *command)
    loose = Path(shutil.copytree(foreign, folder / "loose"))
    (loose / "client-alice.key").chmod(0o644)
    trust = {"authority_file": str(cluster.certs / "nodes-authority.crt")}
    logins = {
        "certificate": trust | identity(cluster.certs),
        "password": trust | {"user": "alice", "password": PASSWORD},
        "token": trust | {"token": token},
        "nothing": trust,
        "wrong password": trust | {"user": "alice", "password": f"not {PASSWORD}"},
        "altered token": trust | {"token": f"{token}0"},
        "foreign certificate": trust | identity(foreign),
        "foreign authority": {"authority_file": str(foreign / "nodes-authority.crt"), "token": token},
        "loose key": trust | identity(loose),
        "public authorities": {"token": token},
    }
    for url in cluster.urls:
        eventually(f"{url} knows the token", lambda url=url: is_served(url, logins["token"]))
    return logins


def identity(folder: Path):
    return {"certificate_file": str(folder / "client-alice.crt"), "key_file": str(folder / "client-alice.key")}


def is_served(url, login):
    try:
        with Client(url, **login) as client:
            return client.buckets() is not None
    except StarlingError:
        return False


def put_blocking(urls, login, bucket):
    with Client(urls, **login, **PATIENT) as client:
        client.bucket(bucket).put("k", "figs")


def put_with_asyncio(urls, login, bucket):
    async def put():
        async with AsyncClient(urls, **login, **PATIENT) as client:
            await client.bucket(bucket).put("k", "figs")

    asyncio.run(put())


@pytest.mark.parametrize("login", ["certificate", "password", "token"])
def test_python_reads_and_writes_with_each_login(cluster, logins, login):
    with Client([url.removeprefix("https://") for url in cluster.urls], **logins[login], **PATIENT) as client:
        carts = client.bucket("carts")
        carts.put(login, "figs")
        carts.update(login, lambda cart: cart + b",milk")
        assert carts.get(login).text == "figs,milk"
        assert login in carts.keys()
        assert carts.delete(login)


@pytest.mark.parametrize("put", [put_blocking, put_with_asyncio])
def test_python_is_denied_a_bucket_without_the_right(cluster, logins, put):
    put(cluster.urls, logins["certificate"], "carts")
    with pytest.raises(Denied, match="alice may not write `orders`"):
        put(cluster.urls, logins["certificate"], "orders")


@pytest.mark.parametrize("put", [put_blocking, put_with_asyncio])
@pytest.mark.parametrize(
    "login",
    ["nothing", "wrong password", "altered token", "foreign certificate", "foreign authority", "public authorities"],
)
def test_python_is_denied_with_a_bad_login_and_shows_no_secret(cluster, logins, put, login):
    with pytest.raises(Denied) as raised:
        put(cluster.urls, logins[login], "carts")
    assert PASSWORD not in repr(raised.value) and logins["token"]["token"] not in repr(raised.value)


def test_a_user_who_may_only_list_gets_entries_without_contexts(cluster, logins):
    with Client(cluster.urls, **logins["token"], **PATIENT) as client:
        names = client.ordered("names")
        names.put("g/k", "")
        for entries in [names.scan(values=False, page_size=1), names.range("g").entries(values=False)]:
            assert [(entry.key, entry.context) for entry in entries] == [("g/k", None)]
        for entries in [names.scan(values=False, clocks=True), names.range("g")]:
            with pytest.raises(Denied):
                list(entries)


def test_an_increment_shows_its_value_only_to_a_user_who_may_read(cluster, logins):
    with Client(cluster.urls, **logins["token"], **PATIENT) as client:
        assert [client.counters(bucket).add("k").value for bucket in ["carts", "clicks"]] == [1, None]


def test_ensuring_that_a_bucket_overwrites_needs_no_extra_permission_once_it_does(cluster, logins):
    with Client(cluster.urls, **logins["token"], **PATIENT) as client:
        with pytest.raises(Denied):
            client.bucket("clicks").ensure_overwriting(1800)
        cluster.run("bucket", "overwrite", "clicks", "--ttl", "30m")
        client.bucket("clicks").ensure_overwriting(1800)


def test_python_refuses_certificates_that_it_would_not_use(cluster, logins):
    with pytest.raises(InvalidRequest, match="write https://"):
        Client(cluster.urls[0].replace("https", "http"), **logins["certificate"])


def test_python_refuses_a_key_that_others_can_read(cluster, logins):
    with pytest.raises(InvalidRequest, match="chmod 600 .*client-alice.key"):
        Client(cluster.urls, **logins["loose key"])


def test_the_javascript_client_works_with_a_secure_cluster(cluster, logins):
    names = {"authority_file": "authorityFile", "certificate_file": "certificateFile", "key_file": "keyFile"}
    renamed = {name: {names.get(key, key): value for key, value in login.items()} for name, login in logins.items()}
    env = cluster.env | {"TEST_CLUSTER_URLS": ",".join(cluster.urls), "TEST_LOGINS": json.dumps(renamed)}
    command = ["node", "--test", "--test-reporter=spec", "test/secure.test.js"]
    package = ROOT / "clients" / "javascript"
    done = subprocess.run(command, cwd=package, env=env, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
