"""The commands of docs/guide/security.md and docs/guide/rotation.md run as printed."""

import os
import random
import re
import subprocess

from cluster import BASE_PORTS, PROGRAMS, WAIT_LIMIT, transcript

END = "\x1e"
# The node that was asked, times and ports differ from run to run.
VARYING = r'"(time|node|from)":"[^"]*"'
# Before these commands, a reader would wait for the nodes to start or to load new certificates. The test retries the
# commands instead.
AFTER_A_WAIT = ("cluster init", "cluster gossip-key")
PROLOGUE = f"""
trap 'kill $(jobs -p); wait' EXIT
patiently() {{ local end=$((SECONDS + {WAIT_LIMIT})); until "$@"; do ((SECONDS < end)) || return; sleep 0.1; done; }}
"""


def outputs_of(commands, folder):
    """Runs the commands in one shell, on other ports than the manual shows."""
    # Choose ports between those of other tests' clusters.
    base = random.choice(BASE_PORTS) + 150
    commands = [f"patiently {each}" if any(part in each for part in AFTER_A_WAIT) else each for each in commands]
    script = PROLOGUE + "".join(f"{{ {command}\n}} 2>&1\nprintf '{END}'\n" for command in commands)
    script = script.replace(":740", f":{base // 10}").replace(":748", f":{base // 10 + 1}")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("STARLING_")}
    env = inherited | {"PATH": f"{PROGRAMS}{os.pathsep}{os.environ['PATH']}", "STARLING_NODES": f"127.0.0.1:{base + 1}"}
    done = subprocess.run(["bash", "-ec", script], cwd=folder, env=env, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stdout
    return done.stdout.split(END)[:-1]


def test_each_command_succeeds_and_prints_the_lines_that_the_manual_shows(tmp_path):
    steps = transcript("guide/security.md") + transcript("guide/rotation.md")
    assert len(steps) > 20
    for (command, shown), printed in zip(steps, outputs_of((command for command, _ in steps), tmp_path), strict=True):
        for line in shown.splitlines():
            assert re.sub(VARYING, "…", line) in re.sub(VARYING, "…", printed), command
