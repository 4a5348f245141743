"""`scripts/lint-scripts` checks new files, and leaves the exempt ones alone."""

import shutil
import subprocess

from cluster import ROOT

BAD_SHELL = "#!/bin/sh\nrm $1\n"
BAD_JAVASCRIPT = "export const twice = (number) => number * tow;\n"


def test_only_new_files_are_checked_and_git_is_not_needed(tmp_path):
    files = {
        ".config/lint-exempt.txt": "old\nold.js\ngone.js\n",
        "old": BAD_SHELL,
        "old.js": BAD_JAVASCRIPT,
        ".ci/new": BAD_SHELL,
        "sourced.sh": "rm $1\n",
        "test/misspelt.js": BAD_JAVASCRIPT,
        "test/untyped.js": "export const same = (value) => value;\n",
        "untyped.js": 'import { twice } from "./old.js";\nexport const double = (value) => twice(value);\n',
        "mistyped.js": 'import { statSync } from "node:fs";\nstatSync(1);\n',
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "scripts").mkdir()
    for name in ["scripts/lint-scripts", ".eslintrc.json"]:
        shutil.copy(ROOT / name, tmp_path / name)
    done = subprocess.run(tmp_path / "scripts/lint-scripts", capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 1, done.stderr
    for finding in ["In .ci/new ", "In sourced.sh ", "misspelt.js:1", "\nuntyped.js(2", "mistyped.js(2", "gone.js no"]:
        assert finding in done.stdout, done.stdout + done.stderr
    for spared in ["In old ", "old.js", "test/untyped.js"]:
        assert spared not in done.stdout
