"""The guide to regions works as typed."""

import random
import re
import subprocess

from cluster import BASE_PORTS, ROOT, Cluster


def test_each_command_succeeds_and_prints_what_its_comment_says(tmp_path):
    # `Cluster` starts at even hundreds, and a few nodes use only the first ports after its offsets 0 and 79.
    base = random.choice(BASE_PORTS[:-1]) + 30
    guide = (ROOT / "docs" / "guide" / "regions.md").read_text()
    guide = re.sub(r"\b7[456]01\b", lambda port: str(int(port[0]) - 7401 + base), guide)
    script = "\n".join(re.findall(r"^    (.+)$", guide, re.MULTILINE))
    script, checks = re.subn(r"# prints (\w+)", r"| grep -x \1", script)
    assert checks
    stop = "trap 'set +e; eu local down; us local down; new local down' EXIT\n"
    subprocess.run(["bash", "-exc", stop + script], cwd=tmp_path, env=Cluster(0).env, timeout=600, check=True)
