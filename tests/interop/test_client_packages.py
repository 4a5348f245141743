"""Both clients can be installed from a git URL and from a built package."""

import json
import os
import re
import shutil
import subprocess
import sys
import zipfile

import pytest

from cluster import ROOT

PYTHON_USE = """
import importlib.resources, starling
assert importlib.resources.files(starling).joinpath("py.typed").is_file()
with starling.Client("127.0.0.1:7480") as client:
    print(type(client.bucket("carts")).__name__)
"""
JAVASCRIPT_USE = """
import { Client } from "starling-client";
console.log(new Client("127.0.0.1:7480").bucket("carts").constructor.name);
"""
# mypy reports any `type: ignore` comment that hides no error, so these comments assert that there is an error.
TYPED_USE = """
import starling

def use(bucket: starling.Bucket) -> str | None:
    bucket.put("k", "v", context=bucket.get("k").context, w="all")
    bucket.put("k", "v", w="most")  # type: ignore[arg-type]
    bucket.put_many([("k", "v"), *(starling.Delete(found.key, found.context) for found in bucket.scan(clocks=True))])
    bucket.get_many(["k"], r="all")[0].text
    bucket.get_many(["k"], return_errors=True)[0].text  # type: ignore[union-attr]
    return bucket.get("k").text

async def use_async(bucket: starling.AsyncBucket) -> bool:
    await bucket.update("k", lambda value: value + b"v")  # type: ignore[operator]
    async for page in bucket.watch(start="start"):
        page.events[0].key  # type: ignore[union-attr]
        await bucket.get_many(event.key for event in page.events if event.type == "change")
    (await bucket.get_many(["k"]))[0].text
    (await bucket.get_many(["k"], return_errors=True))[0].text  # type: ignore[union-attr]
    return await bucket.delete("k")

async def use_data_types(client: starling.Client, other: starling.AsyncClient) -> int:
    client.counters("views").add("k", "1")  # type: ignore[arg-type]
    client.sets("tags").add("k", (await other.maps("carts").get("k")).value.flags)
    await other.maps("carts").update("k", set={"coupon": 1})  # type: ignore[dict-item]
    return sum(entry.value for entry in client.counters("views").scan())

async def use_ranges(client: starling.Client, other: starling.AsyncClient) -> list[str]:
    client.bucket("orders").range("ann")  # type: ignore[attr-defined]
    client.ordered_strict("orders").add("k", client.ordered("orders").range("ann").delete().changed)
    return [entry.key async for entry in other.ordered_strict("orders").range("ann", to=starling.sort_key(9))]

def use_json(client: starling.Client) -> list[str | None]:
    jobs = client.ordered("jobs", resolve=lambda siblings: siblings[0])
    jobs.put_many([("k", {"attempts": 0}), starling.Put("l", [1])])
    jobs.update_json("k", lambda job: {"attempts": job["attempts"] + 1})
    jobs.update_json("k", lambda job: None)  # type: ignore[arg-type, return-value]
    return [job.sort_key for job in jobs.range(("Globex Inc",), from_=("open", 9), to=10) if job.json["attempts"]]

def use_complete_ranges(client: starling.Client) -> bool:
    orders = client.ordered("orders").range("ann", complete=True)
    return orders.keys().may_be_incomplete or orders.may_be_incomplete or orders.delete().may_be_incomplete

async def use_indexes(client: starling.Client, other: starling.AsyncClient) -> list[starling.Scalar]:
    name = client.strict("orders").create_index("by-id", ["paid", "id"], wait=False).name
    client.bucket("orders").query(name, b"bytes")  # type: ignore[arg-type]
    client.counters("views").query(name)  # type: ignore[attr-defined]
    return [match.term[1] async for match in other.ordered("orders").query(name, None, from_=1.5, to=...)]

async def use_transactions(client: starling.Client, other: starling.AsyncClient) -> bool:
    with client.transaction("order-19") as t:
        t.add(client.ordered_strict("stock"), "k", -1, min=0)
        t.put(client.bucket("carts"), "k", "v")  # type: ignore[arg-type]
    return t.repeated or await other.transact_with([(other.strict("stock"), "k")], lambda values, _: values[0].exists)

async def use_strict(client: starling.Client, other: starling.AsyncClient) -> int:
    with client.locks().lock("job") as lock:
        client.strict("stock").add("k", lock.token, min="0")  # type: ignore[arg-type]
    async with other.locks().lock("job") as guard:
        return await other.strict("stock").add("k", guard.token)
"""


def run(folder, *command, **variables):
    # Drop git's variables. Inside a git hook, they would direct these commands to the real checkout.
    env = {name: value for name, value in os.environ.items() if not name.startswith(("GIT_", "PYTHONPATH"))}
    done = subprocess.run(
        command, cwd=folder, env=env | variables, capture_output=True, text=True, timeout=600, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    """A copy of the clients with their uncommitted changes. Builds leave their files here, not in the checkout."""
    folder = tmp_path_factory.mktemp("repository")
    shutil.copytree(ROOT / "clients", folder / "clients", ignore=shutil.ignore_patterns("__pycache__", ".*_cache"))
    for name in ["package.json", "LICENSE"]:
        shutil.copy(ROOT / name, folder)
    author = ["-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for arguments in [["init"], ["add", "."], [*author, "commit", "--message", "Add the clients"]]:
        run(folder, "git", *arguments)
    return folder


def check_python(folder, source):
    python = folder / "venv" / "bin" / "python"
    run(folder, sys.executable, "-m", "venv", "--without-pip", "venv")
    run(folder, sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", source)
    assert run(folder, python, "-c", PYTHON_USE) == "Bucket"


def check_javascript(folder, source):
    (folder / "package.json").write_text("{}")
    run(folder, "npm", "install", "--offline", "--no-audit", "--cache", folder / "cache", source)
    assert run(folder, "node", "--input-type=module", "--eval", JAVASCRIPT_USE) == "Bucket"
    installed = folder / "node_modules" / "starling-client"
    assert (installed / json.loads((installed / "package.json").read_text())["exports"]["types"]).is_file()
    assert (installed / "LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes()


def test_pip_installs_from_a_git_url(repository, tmp_path):
    check_python(tmp_path, f"git+{repository.as_uri()}#subdirectory=clients/python")


def test_pip_installs_a_built_wheel(repository, tmp_path):
    run(tmp_path, sys.executable, "-m", "pip", "wheel", "--no-deps", repository / "clients" / "python")
    (wheel,) = tmp_path.glob("starling_client-*.whl")
    check_python(tmp_path, wheel)
    with zipfile.ZipFile(wheel) as archive:
        licenses = [archive.read(name) for name in archive.namelist() if name.endswith("/licenses/LICENSE")]
    assert licenses == [(ROOT / "LICENSE").read_bytes()]


def test_no_instruction_installs_a_python_package_of_this_name_from_an_index():
    """The name `starling` on PyPI belongs to another project, and this client is not published there."""
    instruction = re.compile(r"\b(pip[3x]?|uv|poetry|pdm|conda) (install|add)( [^\s`#]+)* ['\"]?starling(?![\w-]*/)")
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("clients/*/README.md")]
    assert [page.name for page in pages if instruction.search(page.read_text())] == []


def test_npm_installs_from_a_git_url(repository, tmp_path):
    check_javascript(tmp_path, f"git+{repository.as_uri()}")


def test_npm_installs_a_packed_tarball(repository, tmp_path):
    run(tmp_path, "npm", "pack", "--offline", "--cache", tmp_path / "cache", repository / "clients" / "javascript")
    (tarball,) = tmp_path.glob("starling-client-*.tgz")
    check_javascript(tmp_path, tarball)


def test_the_manifest_at_the_root_describes_the_javascript_client():
    root, own = (json.loads((ROOT / folder / "package.json").read_text()) for folder in [".", "clients/javascript"])
    for field in ["name", "version", "license", "engines", "dependencies"]:
        assert root.get(field) == own.get(field)


def test_the_types_of_the_python_client_are_strict_and_reach_an_application(tmp_path):
    (tmp_path / "application.py").write_text(TYPED_USE)
    mypy = [sys.executable, "-m", "mypy", "--strict", "--python-version", "3.10", "application.py"]
    programs = [*ROOT.glob("examples/*.py"), *ROOT.glob("benches/clients/*.py")]
    run(tmp_path, *mypy, *programs, MYPYPATH=str(ROOT / "clients" / "python" / "src"))
