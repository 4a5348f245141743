"""A cluster of real nodes, started with `starling local`."""

import json
import os
import random
import re
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import httpx

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(os.environ.get("STARLING_BIN_DIR", ROOT / "target" / "debug"))
# The timeout of every wait, in seconds. Only a failing test waits this long.
WAIT_LIMIT = 120
# Each of up to four workers of pytest has its own ports, so that no other test takes the port of a killed node. The
# ports lie above 10080, which `fetch` refuses, and below those of the process tests.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 4
BASE_PORTS = range(10_200, 19_800, 200)[WORKER * 12 :][:12]

T = TypeVar("T")


def eventually(what: str, look: Callable[[], T | None]) -> T:
    """Repeats `look` until it returns something true."""
    deadline = time.monotonic() + WAIT_LIMIT
    while not (found := look()):
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.1)
    return found


def transcript(page: str) -> list[list[str]]:
    """The commands of a page of the manual, each with its output."""
    blocks = re.findall(r"^```console\n(.*?)^```$", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL)
    return [step.split("\n", 1) for step in re.split(r"^\$ ", "".join(blocks), flags=re.MULTILINE)[1:]]


class Cluster:
    """Use it in a `with` statement. Nodes are numbered from 1."""

    def __init__(self, nodes: int, *node_flags: str, secure: bool = False) -> None:
        self._folder = tempfile.TemporaryDirectory(prefix="starling-interop-")
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("STARLING_")}
        self.env = inherited | {
            "STARLING_LOCAL_DIR": f"{self._folder.name}/cluster",
            "PATH": f"{PROGRAMS}{os.pathsep}{os.environ['PATH']}",
        }
        self._up = ["local", "up", "--nodes", str(nodes), *(["--secure"] if secure else [])]
        self._scheme = "https" if secure else "http"
        self.certs = Path(self.env["STARLING_LOCAL_DIR"]) / "cluster-certs"
        self._node_flags = ["--", *node_flags] if node_flags else []

    def __enter__(self) -> "Cluster":
        # Try several ports, because another cluster may be using some.
        for port in random.sample(BASE_PORTS, 8):
            up = self.run(*self._up, "--base-port", str(port), *self._node_flags, check=False)
            if up.returncode == 0:
                self.refresh()
                return self
            self._wipe()
        raise AssertionError(up.stderr)

    def __exit__(self, *_: object) -> None:
        self._wipe()
        self._folder.cleanup()

    def refresh(self) -> None:
        """Finds the addresses of all nodes, which have to run."""
        nodes = self.json("local", "status")["nodes"]
        self.addresses: list[str] = [node["address"] for node in nodes]
        self.urls: list[str] = [f"{self._scheme}://{node['http']}" for node in nodes]

    def run(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs `starling` against this cluster."""
        command = [str(PROGRAMS / "starling"), *arguments]
        done = subprocess.run(command, env=self.env, capture_output=True, text=True, timeout=600, check=False)
        assert done.returncode == 0 or not check, f"{command}: {done.stdout}{done.stderr}"
        return done

    def json(self, *arguments: str) -> Any:
        return json.loads(self.run("-o", "json", *arguments).stdout)

    def kill(self, node: int) -> None:
        self.run("local", "kill", str(node))

    def start(self, node: int) -> None:
        """Returns when the node serves again."""
        self.run("local", "start", str(node))
        eventually(f"n{node} is ready", lambda: httpx.get(f"{self.urls[node - 1]}/readyz").is_success)

    def _wipe(self) -> None:
        self.run("local", "down", check=False)
        self.run("local", "wipe", "-y", check=False)
