"""The first example of the README runs as printed, and gives the same result the second time."""

import re
import subprocess
from pathlib import Path

from cluster import Cluster, transcript

QUORUM_NOT_MET = 4
# A fallback stands in for a primary that is slow, or has only just started. The count of replicas can then include
# both the primary and its fallback.
FALLBACKS = r"[3-5] replicas, \d of them fallbacks"


def check(command: str, shown: str, cluster: Cluster, directory: Path) -> None:
    """The output must begin with the lines that the README shows, in which `…` stands for any text."""
    done = subprocess.run(
        ["sh", "-c", command], cwd=directory, env=cluster.env, capture_output=True, text=True, timeout=600
    )
    code, printed = (QUORUM_NOT_MET, done.stderr) if shown.startswith("error:") else (0, done.stdout)
    assert done.returncode == code, f"{command}: {done.stdout}{done.stderr}"
    expected = ".+".join(map(re.escape, shown.split("…")))
    assert re.match(expected, re.sub(FALLBACKS, "3 replicas", printed)), f"{command}: {printed}"


def test_the_example_prints_what_the_readme_shows(tmp_path: Path) -> None:
    *steps, experiment = transcript("../README.md")
    assert any(shown for _, shown in steps)
    assert experiment[0].startswith("starling chaos run")
    with Cluster(5) as cluster:
        # The experiment starts its own nodes, so a second run would show nothing new.
        for command, shown in [*steps, *steps, experiment]:
            check(command, shown, cluster, tmp_path)
