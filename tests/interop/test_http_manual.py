"""The transcripts of the HTTP reference run as printed."""

import re
import subprocess

import pytest

from cluster import Cluster, transcript

FIRST_PORT = 7480
END = "\x1e"
# Contexts, dots, tags and times differ from run to run.
VARYING = r"\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT|\d{4}-\d\d-\d\dT[\d:.]+Z|(?<=Vclock: )\S+|(?<![\w-])[\w-]{22}(?=\"|$)"
VARYING += r'|(?<="context":")[^"]+|(?<="dot":")[^"]+'


def outputs_of(commands):
    """Runs the commands in one shell, against a new cluster."""
    with Cluster(3) as cluster:
        ports = [url.rpartition(":")[2] for url in cluster.urls]
        script = "".join(f"{command}\nprintf '{END}'\n" for command in commands)
        script = re.sub(r"\b748\d\b", lambda port: ports[int(port[0]) - FIRST_PORT], script)
        done = subprocess.run(["sh", "-e"], input=script, capture_output=True, text=True, timeout=600, check=True)
    return done.stdout.split(END)[:-1]


def stable(output):
    return re.sub(VARYING, "…", output.rstrip("\n"), flags=re.MULTILINE)


@pytest.mark.parametrize(("page", "fewest"), [("http.md", 40), ("http-queries.md", 20), ("http-admin.md", 5)])
def test_each_command_prints_what_the_manual_shows(page, fewest):
    steps = transcript(f"reference/{page}")
    assert len(steps) >= fewest
    for (command, shown), printed in zip(steps, outputs_of(command for command, _ in steps), strict=True):
        assert stable(printed) == stable(shown), command
