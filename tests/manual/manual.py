"""The tests of the manual."""

import json
import os
import re
import subprocess
import tempfile
from functools import cache
from pathlib import Path

import admin_routes
import plugin_options
from checks import equal, run_tests
from node import Node
from transcript import follow

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"


def git(*arguments):
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()


def prose(page):
    return re.sub(r"^ *```.*?^ *```", "", page.read_text("utf-8"), flags=re.MULTILINE | re.DOTALL)


def links(page):
    return re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", re.sub(r"`[^`\n]*`", "", prose(page)))


@cache
def anchors(page):
    headings = re.findall(r"^#+ (.*)", prose(page), re.MULTILINE)
    names = [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]
    return {f"{name}-{names[:at].count(name)}".removesuffix("-0") for at, name in enumerate(names)}


def test_the_generated_pages_are_current():
    with Node() as node:
        routes = admin_routes.page(json.loads(node.request("GET", "openapi.json")))
    for name, text in [("admin-routes", routes), ("plugin-options", plugin_options.page(node.program))]:
        page = DOCS / f"reference/{name}.md"
        if os.environ.get("MILLSTREAM_UPDATE"):
            page.write_text(text, "utf-8")
        assert page.read_text("utf-8") == text, f"{page.name} has drifted: run this test with MILLSTREAM_UPDATE=1"


def test_all_links_have_a_target():
    broken = []
    # The second page is a part of CONFORMANCE.md.
    for name in git("ls-files", "*.md", ":!tests/clients/conformance/expected.md"):
        page = ROOT / name
        for path, anchor in links(page):
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{name}: {path}#{anchor}")
    mentions = git("grep", "-IoE", r"\bdocs/[A-Za-z0-9/-]+\.md")
    broken += [mention for mention in mentions if not (ROOT / mention.partition(":")[2]).exists()]
    assert not broken, "\n".join(broken)


def test_the_index_has_each_page_once():
    pages = sorted(str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.name != "SUMMARY.md")
    equal(pages, sorted(path for path, _ in links(DOCS / "SUMMARY.md") if path))
    equal([], [page for page in pages if not re.fullmatch(r"[a-z0-9/-]+\.md", page)])


def test_the_site_has_search_and_all_linked_files():
    with tempfile.TemporaryDirectory() as site:
        built = subprocess.run(["mdbook", "build", "-d", site], cwd=ROOT, capture_output=True, text=True)
        assert built.returncode == 0 and "WARN" not in built.stderr, built.stderr
        assert "tutorial.html#5-roll-back" in next(Path(site).glob("searchindex*.js")).read_text("utf-8")
        for page in Path(site).rglob("*.html"):
            paths = re.findall(r'<(?:a href|img src)="(?!\w+:)([^"#]+)', page.read_text("utf-8"))
            equal([], [f"{page.name}: {path}" for path in paths if not (page.parent / path).exists()])


def test_troubleshooting_quotes_real_messages():
    messages = re.findall(r"^\| `(.*?)` \|", prose(DOCS / "guides/troubleshooting.md"), re.MULTILINE)
    source = "".join((ROOT / name).read_text("utf-8") for name in git("ls-files", "*.rs", ":!*tests*"))
    assert len(messages) > 20
    equal([], [message for message in messages if not all(part.strip() in source for part in message.split("…"))])


def test_the_tutorial_prints_what_it_shows():
    assert follow(DOCS / "tutorial.md") > 20


def test_the_concepts_print_what_they_show():
    for name in ("events-and-tables", "keys", "time-and-state"):
        assert follow(DOCS / f"concepts/{name}.md") > 3, name


def test_the_readme_prints_what_it_shows():
    assert follow(ROOT / "README.md") > 0


if __name__ == "__main__":
    run_tests([test for name, test in globals().items() if name.startswith("test_")])
