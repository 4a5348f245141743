"""The first example of the README runs as printed, and gives the same result the second time."""

import subprocess

from cluster import Cluster, transcript


def test_the_example_reads_the_same_value_when_it_is_run_twice(tmp_path):
    steps = transcript("../README.md")
    assert any(shown for _, shown in steps)
    with Cluster(5) as cluster:
        for command, shown in steps * 2:
            command = command.replace("http://127.0.0.1:7480", cluster.urls[0])
            done = subprocess.run(
                ["sh", "-c", command], cwd=tmp_path, env=cluster.env, capture_output=True, text=True, timeout=600
            )
            assert done.returncode == 0, done.stderr
            assert not shown or done.stdout.strip() == shown.strip(), command
