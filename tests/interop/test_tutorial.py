"""The tutorial's programs in four languages print what it says, and the guide to strict buckets works as typed."""

import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from cluster import PROGRAMS, ROOT, Cluster

SECTION = (
    (ROOT / "docs" / "guide" / "tutorial.md")
    .read_text()
    .split("\n## The same in four languages\n")[1]
    .split("\n## ")[0]
)
BLOCKS = dict(re.findall(r"^```(\w+)\n(.*?)^```$", SECTION, re.MULTILINE | re.DOTALL))
FIRST_PORT = 7480


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


def check(cluster, key, command, folder):
    env = cluster.env | {"PYTHONPATH": str(ROOT / "clients" / "python" / "src")}
    # Run twice: the second run finds the key of the first run, and must print the same.
    for _ in range(2):
        done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=600, check=False)
        assert (done.returncode, done.stdout) == (0, BLOCKS["text"]), done.stderr
        # Check the siblings too: with a resolver, the output would be the same even if the last write had replaced
        # nothing.
        assert len(cluster.json("get", "lists", key)["siblings"]) == 1


@pytest.mark.parametrize(
    ("block", "key", "interpreter", "file"),
    [
        ("sh", "curl", "sh", "shopping.sh"),
        ("python", "python", sys.executable, "shopping.py"),
        ("js", "javascript", "node", "shopping.mjs"),
    ],
    ids=["curl", "python", "javascript"],
)
def test_a_program_runs_as_printed(cluster, tmp_path, block, key, interpreter, file):
    ports = [url.rpartition(":")[2] for url in cluster.urls]
    (tmp_path / file).write_text(re.sub(r"\b748\d\b", lambda port: ports[int(port[0]) - FIRST_PORT], BLOCKS[block]))
    # As in a checkout, the manifest at the root makes the JavaScript client importable.
    shutil.copy(ROOT / "package.json", tmp_path)
    (tmp_path / "clients").symlink_to(ROOT / "clients")
    check(cluster, key, [interpreter, file], tmp_path)


def test_the_rust_lines_are_those_of_the_example():
    assert textwrap.indent(BLOCKS["rust"], "    ") in (ROOT / "client" / "examples" / "siblings.rs").read_text()


def test_the_rust_example_prints_the_same(cluster, tmp_path):
    check(cluster, "rust", [PROGRAMS / "examples" / "siblings", cluster.addresses[0]], tmp_path)


def test_the_lines_of_the_stock_are_those_of_the_shop() -> None:
    stock = (ROOT / "docs" / "guide" / "tutorial.md").read_text().split("```rust\n")[-1].split("```")[0]
    assert textwrap.indent(stock, "    ") in (ROOT / "client" / "examples" / "shop.rs").read_text()


@pytest.mark.skipif(not shutil.which("jq"), reason="jq is not installed")
@pytest.mark.parametrize(
    ("page", "start"),
    [("tutorial.md", "starling strict"), ("strict.md", ""), ("transactions.md", "(?:starling |context=)")],
)
def test_the_strict_commands_have_the_exit_codes_of_their_comments(
    cluster: Cluster, tmp_path: Path, page: str, start: str
) -> None:
    lines = re.findall(rf"^    ({start}.+)$", (ROOT / "docs" / "guide" / page).read_text(), re.MULTILINE)
    assert lines
    script = "".join(f"{line}\n[ $? = {6 if 'exit code 6' in line else 0} ] || exit 1\n" for line in lines)
    subprocess.run(["sh", "-xc", script], cwd=tmp_path, env=cluster.env, timeout=600, check=True)
