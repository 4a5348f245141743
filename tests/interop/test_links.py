"""The links of the Markdown pages lead somewhere, and the pages and crates that are named exist."""

import os
import re
from pathlib import Path

from cluster import ROOT

GENERATED = {"target", "node_modules", "build", "__pycache__", "starling-data"}
SOURCES = {".rs", ".py", ".js", ".ts", ".html", ".json", ".toml", ".yml", ".yaml", ".txt", ".service", ""}


def files(suffixes: set[str]) -> list[Path]:
    """The files of the project. Walks the tree, because a source archive has no git repository."""
    found = []
    for directory, subdirectories, names in os.walk(ROOT):
        subdirectories[:] = [name for name in subdirectories if name not in GENERATED and not name.startswith(".")]
        found += [Path(directory, name) for name in names if Path(name).suffix in suffixes]
    return [path for path in found if path.is_file()]


def prose(page: Path) -> str:
    return re.sub(r"^ *```.*?^ *```$", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    """The anchors that GitHub makes of the headings."""
    headings = re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def exists(target: Path, anchor: str) -> bool:
    return target.exists() and (not anchor or anchor in anchors(target))


def links(page: Path) -> list[tuple[Path, str]]:
    """The relative links of a page, each as a file and an anchor."""
    found = re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", prose(page))
    return [((page.parent / path).resolve() if path else page, anchor) for path, anchor in found]


def test_every_relative_link_and_its_anchor_exist():
    found = [(page, *link) for page in files({".md"}) for link in links(page)]
    assert len(found) > 100
    assert [f"{page}: {target}#{anchor}" for page, target, anchor in found if not exists(target, anchor)] == []


def test_every_page_that_code_names_exists():
    named = re.compile(r"\b(docs/[\w/-]+\.md)#?([\w-]*)")
    found = [(file, *page) for file in files(SOURCES) for page in named.findall(file.read_text(errors="ignore"))]
    assert len(found) > 10
    assert [f"{file}: {path}#{anchor}" for file, path, anchor in found if not exists(ROOT / path, anchor)] == []


def test_the_index_lists_every_page():
    index = ROOT / "docs" / "README.md"
    pages = {page.resolve() for page in (ROOT / "docs").glob("*/*.md")}
    assert pages - {target for target, _ in links(index)} == set()


def test_the_architecture_lists_the_dependencies_of_each_crate():
    table = (ROOT / "ARCHITECTURE.md").read_text().split("| depends on |\n")[1].split("\n\n")[0]
    rows = re.findall(r"^\| `(\w+)` \|.*\|(.*)\|$", table, re.MULTILINE)
    assert len(rows) > 5
    for crate, listed in rows:
        section = (ROOT / crate / "Cargo.toml").read_text().split("\n[dependencies]\n")[1].split("\n[")[0]
        assert re.findall(r"\w+", listed) == sorted(re.findall(r"^starling-(\w+)", section, re.MULTILINE)), crate


def test_each_rule_stands_once_on_the_page_that_the_architecture_names():
    listed = []
    for spans, page in re.findall(r"\[(R\d[^]]*)\]\((\S+)#rules\)", (ROOT / "ARCHITECTURE.md").read_text()):
        ends = re.findall(r"R(\d+)(?: to R(\d+))?", spans)
        numbers = [number for first, last in ends for number in range(int(first), int(last or first) + 1)]
        assert re.findall(r"^\| R(\d+) \|", (ROOT / page).read_text(), re.MULTILINE) == list(map(str, numbers)), page
        listed += numbers
    assert len(listed) > 50
    assert sorted(listed) == list(range(1, len(listed) + 1))
