"""Real proxies in front of a cluster."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import eventually

PROGRAMS = {
    name: shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin") for name in ["nginx", "haproxy", "traefik"]
}


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextmanager
def running(directory: Path, port: int, name: str, *arguments: str) -> Iterator[None]:
    """Runs a proxy, and yields once it listens."""
    program, log = PROGRAMS[name], directory / "proxy.log"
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
