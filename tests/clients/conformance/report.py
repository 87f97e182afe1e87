#!/usr/bin/env python3
"""Reads what test suites report, and writes CONFORMANCE.md.

report.py collect SUITE VERSION FORMAT FILE ...
    prints the results as JSON. FORMAT is go, junit, librdkafka or shell.
report.py left-out SUITE
    prints the tests that expected.md leaves out.
report.py write [--page PAGE] DIRECTORY SUITE ...
    sums up the results in the directory, and replaces the parts of these suites on the page. Fails if a test failed
    that expected.md does not have, or if no test of a suite passed.
"""

import argparse
import datetime
import json
import re
import sys
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable, Iterable, Iterator
from dataclasses import asdict, dataclass
from fnmatch import fnmatchcase
from pathlib import Path

HERE = Path(__file__).resolve().parent
INTRODUCTION = """# Conformance

These are the test suites that other projects wrote for their own clients, run against Millstream. `java-consumer`,
`kafka-tools` and `kafka-connect` are exceptions: Millstream's scripts drive Apache Kafka's programs there.
confluent-kafka-python is missing, because no package registry has its integration tests;
[our own tests](tests/clients/README.md) use it.

[tests/clients/conformance/run.sh](tests/clients/conformance/run.sh) writes this page. A run of one suite changes only
its part.
"""
HEADER = """| suite | version | passed | failed | left out | date |
| --- | --- | --- | --- | --- | --- |
"""


@dataclass
class Test:
    name: str
    result: str  # passed, failed or skipped
    reason: str = ""


@dataclass
class Expectation:
    suite: str
    test: str
    result: str  # fails or left out
    reason: str


def expectations(suite: str) -> list[Expectation]:
    """The rows of expected.md for a suite."""
    rows = []
    for line in (HERE / "expected.md").read_text().splitlines():
        cells = [cell.strip().strip("`") for cell in line.strip("|").split(" | ")]
        if line.startswith("| ") and cells[0] == suite:
            rows.append(Expectation(*cells))
    return rows


def read_go(log: str) -> Iterator[Test]:
    """Reads the output of `go test -v`. A test with subtests counts as these."""
    results: dict[str, Test] = {}
    messages: dict[str, str] = {}
    current = ""
    for line in log.splitlines():
        if started := re.match(r"=== (RUN|CONT|NAME)\s+(\S+)", line):
            current = started[2]
            results.setdefault(current, Test(current, "failed", "did not end"))
        elif ended := re.match(r"\s*--- (PASS|FAIL|SKIP): (\S+)", line):
            result = {"PASS": "passed", "FAIL": "failed", "SKIP": "skipped"}[ended[1]]
            results[ended[2]] = Test(ended[2], result, messages.get(ended[2], ""))
        # The last log lines of a test are not the reason for its failure.
        elif message := re.match(r"\s+\w+\.go:\d+: (?!deleting (?:topic|group) |\S+ completed in )(.*)", line):
            messages[current] = message[1]
    parents = {name.rpartition("/")[0] for name in results}
    return (test for name, test in results.items() if name not in parents or test.reason == "did not end")


def read_junit(report: str) -> Iterator[Test]:
    for case in ElementTree.fromstring(report).iter("testcase"):
        name = f"{case.get('classname', '').rpartition('.')[2]}::{case.get('name')}"
        result, reason = "passed", ""
        for child in case:
            if child.tag in ("failure", "error", "skipped"):
                result = "skipped" if child.tag == "skipped" else "failed"
                reason = child.get("message", "")
        yield Test(name, result, reason)


def read_librdkafka(log: str) -> Iterator[Test]:
    """Reads the last summary of a test-runner, which ran the tests of one number."""
    log = re.sub(r"\033\[[\d;]*m", "", log)
    rows = re.findall(r"^\|\s*(\d\S+)\s*\|\s*(\w+)\s*\|\s*[\d.]+s\s*\|(.*)$", log, re.MULTILINE)
    if not rows and (started := re.findall(r"Running test (\S+) =", log)):
        # A runner that aborts has no summary.
        failure = re.search(r'^### Test "\d.*\n(.*)', log, re.MULTILINE)
        reason = failure[1] if failure else log.strip().splitlines()[-1]
        rows = [(name, "FAILED", reason) for name in started]
    for name, (state, reason) in {name: (state, reason) for name, state, reason in rows}.items():
        # These use mock clusters.
        if "negative test flags" not in reason:
            result = {"PASSED": "passed", "SKIPPED": "skipped"}.get(state, "failed")
            # The runner gives no reason if a test is for another scenario, and there is only this one.
            if result == "skipped" and not reason.strip():
                reason = "It needs a broker that does not create topics on first use."
            yield Test(name, result, reason.strip())


def read_shell(log: str) -> Iterator[Test]:
    """Reads the output of `run_tests` in tests/clients/lib.sh."""
    for result, name, output in re.findall(r"^(ok  |FAIL) (\S+)\n((?: {5}.*\n)*)", log, re.MULTILINE):
        lines = output.strip().splitlines() or [""]
        yield Test(name, "passed" if result != "FAIL" else "failed", lines[-1].strip())


FORMATS: dict[str, Callable[[str], Iterable[Test]]] = {
    "go": read_go,
    "junit": read_junit,
    "librdkafka": read_librdkafka,
    "shell": read_shell,
}


def collect(suite: str, version: str, form: str, files: list[Path]) -> None:
    left_out = [row for row in expectations(suite) if row.result == "left out"]
    tests = [Test(row.test, "skipped", row.reason) for row in left_out]
    for file in files:
        for test in FORMATS[form](file.read_text(errors="replace")):
            if not any(fnmatchcase(test.name, row.test) for row in left_out):
                tests.append(test)
    json.dump({"version": version, "tests": [asdict(test) for test in tests]}, sys.stdout)


def cell(text: str) -> str:
    """Text as one cell of a table, cut where it gets long."""
    text = " ".join(text.split()).replace("|", "\\|")
    return text if len(text) <= 300 else text[:300] + " …"


def description(suite: str) -> str:
    """The first comment of a suite's script."""
    lines = (HERE / suite).read_text().splitlines()[1:]
    end = next(number for number, line in enumerate(lines) if not line.startswith("#"))
    return "\n".join(line[2:] for line in lines[:end])


class Results:
    """The results of one suite."""

    def __init__(self, suite: str, file: Path) -> None:
        self.suite = suite
        self.expected = [row for row in expectations(suite) if row.result == "fails"]
        content = json.loads(file.read_text()) if file.exists() and file.stat().st_size else {}
        self.version: str = content.get("version", "")
        self.tests = [Test(**test) for test in content.get("tests", [])]

    def having(self, result: str) -> list[Test]:
        return [test for test in self.tests if test.result == result]

    def known(self, test: Test) -> str | None:
        """Why a test is known to fail."""
        return next((row.reason for row in self.expected if fnmatchcase(test.name, row.test)), None)

    def row(self) -> str:
        counts = " | ".join(str(len(self.having(result))) for result in ("passed", "failed", "skipped"))
        today = datetime.datetime.now(datetime.UTC).date()
        return f"| [{self.suite}](#{self.suite}) | {self.version} | {counts} | {today} |\n"

    def section(self) -> str:
        text = f"## {self.suite}\n\n{description(self.suite)}\n\n"
        text += f"```sh\ntests/clients/conformance/run.sh {self.suite}\n```\n"
        if failed := self.having("failed"):
            text += "\n| failed | reason |\n| --- | --- |\n"
            for test in failed:
                text += f"| `{cell(test.name)}` | {self.known(test) or 'Not explained yet: ' + cell(test.reason)} |\n"
        if skipped := self.having("skipped"):
            text += "\n| left out | reason |\n| --- | --- |\n"
            for test in skipped:
                text += f"| `{cell(test.name)}` | {cell(test.reason)} |\n"
        return text


def write_page(page: Path, results: list[Results]) -> None:
    """Writes the page with these results, and with what it has of other suites."""
    old = page.read_text() if page.exists() else ""
    rows = {match[1]: match[0] for match in re.finditer(r"^\| \[(\S+)\]\(#.*\n", old, re.MULTILINE)}
    sections = {part.split("\n", 1)[0]: f"## {part.rstrip()}\n" for part in old.split("\n## ")[1:]}
    for result in results:
        rows[result.suite] = result.row()
        sections[result.suite] = result.section()
    page.write_text("\n".join([INTRODUCTION, HEADER + "".join(rows.values()), *sections.values()]))


def write(page: Path | None, directory: Path, suites: list[str]) -> int:
    results = [Results(suite, directory / f"{suite}.json") for suite in suites]
    passed = unexpected = 0
    for result in results:
        passed += len(result.having("passed"))
        for test in result.having("failed"):
            if result.known(test) is None:
                unexpected += 1
                print(f"{result.suite}: {test.name} failed: {cell(test.reason)}")
        if not result.having("passed"):
            unexpected += 1
            print(f"{result.suite}: no test passed")
    if page:
        # A suite that could not run says nothing about the broker.
        write_page(page, [result for result in results if result.tests])
    print(f"{passed} passed, {unexpected} failed")
    return int(unexpected > 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    command = commands.add_parser("collect")
    command.add_argument("suite")
    command.add_argument("version")
    command.add_argument("format", choices=FORMATS)
    command.add_argument("files", type=Path, nargs="+")
    command = commands.add_parser("left-out")
    command.add_argument("suite")
    command = commands.add_parser("write")
    command.add_argument("--page", type=Path)
    command.add_argument("directory", type=Path)
    command.add_argument("suites", nargs="+")
    arguments = parser.parse_args()
    if arguments.command == "collect":
        collect(arguments.suite, arguments.version, arguments.format, arguments.files)
    elif arguments.command == "left-out":
        print("\n".join(row.test for row in expectations(arguments.suite) if row.result == "left out"))
    else:
        return write(arguments.page, arguments.directory, arguments.suites)
    return 0


if __name__ == "__main__":
    sys.exit(main())
