"""Real proxies in front of a cluster, and an MQTT broker."""

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import ROOT, Cluster, eventually

SEARCH_PATH = f"{os.environ['PATH']}:/usr/sbin"
PROGRAMS = {name: shutil.which(name, path=SEARCH_PATH) for name in ["nginx", "haproxy", "traefik"]}


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextmanager
def running(directory: Path, port: int, name: str, *arguments: str) -> Iterator[None]:
    """Runs a proxy or a broker, and yields once it listens."""
    program, log = shutil.which(name, path=SEARCH_PATH), directory / "proxy.log"
    assert program, f"these tests need {name}: run `scripts/setup --interop`"

    def listens() -> bool:
        assert process.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with (
        log.open("w") as output,
        subprocess.Popen([program, *arguments], cwd=directory, stdout=output, stderr=output) as process,
    ):
        try:
            eventually(f"{name} listens", listens)
            yield
        finally:
            process.kill()
            print(log.read_text())


@contextmanager
def nginx(directory: Path, port: int, http_block: str) -> Iterator[None]:
    """Runs nginx as a single process that writes only to `directory`."""
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    main = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}"
    (directory / "nginx.conf").write_text(f"{main} http {{ access_log off; {paths}\n{http_block}\n}}")
    with running(directory, port, "nginx", "-p", str(directory), "-c", "nginx.conf", "-e", "stderr"):
        yield


@contextmanager
def dynamodb_balancer(cluster: Cluster, directory: Path, *, keeps_connections: bool = False) -> Iterator[str]:
    """Runs the HAProxy of docs/guide/dynamodb.md, and yields its URL.

    With `keeps_connections`, HAProxy does not close the connections to a node that fails its health check.
    """
    port = free_port()
    scheme = cluster.urls[0].split("://")[0]
    guide = (ROOT / "docs" / "guide" / "dynamodb.md").read_text()
    configuration = re.search(r"^```haproxy\n(.*?)^```$", guide, re.MULTILINE | re.DOTALL)[1]
    configuration = configuration.replace(" :8000", f" 127.0.0.1:{port}").replace("/etc/starling", str(cluster.certs))
    if scheme == "http":
        configuration = re.sub(r".*check-ssl.*\n", "", configuration)
    if keeps_connections:
        configuration = configuration.replace(" on-marked-down shutdown-sessions", "")
    for number, url in enumerate(cluster.urls, 1):
        configuration = configuration.replace(f"10.0.0.{number}:7480", url.removeprefix(f"{scheme}://"))
    (directory / "haproxy.cfg").write_text(configuration)
    with running(directory, port, "haproxy", "-db", "-n", "100", "-f", "haproxy.cfg"):
        yield f"{scheme}://127.0.0.1:{port}"


@contextmanager
def mosquitto(directory: Path) -> Iterator[int]:
    """Runs Mosquitto on loopback, and yields its port."""
    port = free_port()
    (directory / "mosquitto.conf").write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\n")
    with running(directory, port, "mosquitto", "-c", "mosquitto.conf"):
        yield port
