"""Each example gives the same answer when its built-in plugins are files under other names."""

import json
import re
import shutil
import subprocess
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import yaml

from checks import PATIENCE, WAIT_MAX, equal, eventually, not_in_gate, run_tests
from node import Node
from object_store import Store
from plugin_files import PluginFiles
from postgres_example import check_example
from servers import Postgres
from sql_example import check_revenue

EXAMPLES = Path(__file__).parents[2] / "examples"
LOG = EXAMPLES / "access-log/access.log"
CATALOGUE = EXAMPLES / "earthquakes/earthquakes.csv"


def pipelines(directory: Path) -> list[Path]:
    """Returns the files that name a built-in plugin."""
    return sorted(path for path in directory.glob("*/*.yaml") if "builtin:" in path.read_text())


class Copies:
    """Two copies of the examples: `original` is unchanged, and `renamed` has files for plugins."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.original = node.directory / "original"
        self.renamed = node.directory / "renamed"
        for copy in (self.original, self.renamed):
            shutil.copytree(EXAMPLES, copy, ignore=shutil.ignore_patterns("out", "build", "target"))
        files = PluginFiles(node)
        for path in pipelines(self.renamed):
            text = yaml.safe_dump(files.rewrite(yaml.safe_load(path.read_text())), sort_keys=False)
            equal([], re.findall("builtin:(?!stdin|stdout).*", text))
            path.write_text(text)

    def compare(self, answer: Callable[..., object], *arguments: object) -> None:
        expected = answer(self.original, *arguments)
        assert expected, f"{arguments} gives no answer"
        equal((arguments, expected), (arguments, answer(self.renamed, *arguments)))


def written_lines(directory: Path) -> list[str]:
    return sorted(line for path in directory.glob("out/*.csv") for line in path.read_text().splitlines()[1:])


def test_no_example_is_left_out(_: Copies) -> None:
    found = {path.parent.name for path in pipelines(EXAMPLES)}
    equal({"access-log", "calls", "earthquakes", "jobs", "postgres", "sql"}, found)


def test_jobs_print_post_and_write_the_same(copies: Copies) -> None:
    posts: list[str] = []

    class Hook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            posts.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response_only(204)
            self.end_headers()

    def answer(copy: Path, job: str) -> list[str]:
        posts.clear()
        shutil.rmtree(copy / "jobs/out", ignore_errors=True)
        hook = [f"--set=HOST=http://127.0.0.1:{server.server_port}", "--set=THRESHOLD=0"] if job == "alert" else []
        lines = (CATALOGUE if job == "quakes-by-month" else LOG).read_text()
        command = [copies.node.program, "run", copy / f"jobs/{job}.yaml", "--until-end", *hook]
        done = subprocess.run(command, input=lines, capture_output=True, text=True, timeout=WAIT_MAX)
        assert done.returncode == 0, done.stderr
        return sorted(done.stdout.splitlines()) + posts + written_lines(copy / "jobs")

    with ThreadingHTTPServer(("127.0.0.1", 0), Hook) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for path in pipelines(EXAMPLES):
            if path.parent.name == "jobs":
                copies.compare(answer, path.stem)
        server.shutdown()


@not_in_gate
def test_jobs_pass_their_test_cases(copies: Copies) -> None:
    copies.node.run("test", str(copies.renamed / "jobs"))
    copies.node.run("test", str(copies.renamed / "calls"))


@not_in_gate
def test_the_access_log_has_the_same_counts(copies: Copies) -> None:
    def answer(copy: Path) -> list[object]:
        with Node() as node:
            node.run("apply", str(copy / "access-log/pipeline.yaml"))
            node.run("produce", "-t", "access-log", "-p", "0", stdin=LOG.read_text())
            node.run("pipeline", "flush", "access-log")
            events = [sorted(node.records(f"access-log.{topic}")) for topic in ("parsed", "rejected", "per-hour")]
            # The other fields are those of the error that arrives last from three partitions.
            errors = {key: json.loads(value)["count"] for key, value in node.records("access-log.errors")}
            results = [*events, errors, dict(node.records("access-log.per-minute"))]
            assert all(results)
            return results

    copies.compare(answer)


@not_in_gate
def test_the_earthquakes_reach_the_same_topics_and_files(copies: Copies) -> None:
    def answer(copy: Path) -> list[object]:
        home = copy / "earthquakes"
        with Node({"plugin.files.dirs": str(home), "plugin.write.dirs": str(home)}) as node:
            node.run("apply", str(home / "pipeline.yaml"))
            assert node.attempt("produce", "-t", "quakes.reports", stdin="the house shook\n").returncode == 1

            def is_done() -> bool:
                days = dict(node.records("quakes.per-day")).values()
                return sum(json.loads(day)["earthquakes"] for day in days) == 300 and len(written_lines(home)) == 5

            eventually(is_done, "all earthquakes are counted, and the strong ones are saved")
            topics = ["small", "light", "strong", "strong.public", "rejected"]
            events = [sorted(node.records(f"quakes.{topic}")) for topic in topics]
            return [events, dict(node.records("quakes.per-day")), written_lines(home)]

    copies.compare(answer)


def test_a_run_until_the_end_refuses_a_source_that_never_ends(copies: Copies) -> None:
    for copy in (copies.original, copies.renamed):
        command = [copies.node.program, "run", copy / "earthquakes/pipeline.yaml", "--until-end"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == 1 and "catalogue" in done.stderr and "--until-end" in done.stderr, done.stderr


@not_in_gate
def test_the_copies_of_a_postgres_table_are_equal_to_it(copies: Copies) -> None:
    with Postgres() as server, Store() as store, Node() as node:
        check_example(node, server, store, copies.renamed / "postgres/pipeline.yaml", kills=1)


@not_in_gate
def test_the_revenue_equals_its_query(copies: Copies) -> None:
    with Postgres() as server, Node() as node:
        check_revenue(node, server, copies.renamed / "sql/pipeline.yaml", kills=1)


def main() -> None:
    tests = [
        test_the_access_log_has_the_same_counts,
        test_jobs_pass_their_test_cases,
        test_the_earthquakes_reach_the_same_topics_and_files,
        test_the_copies_of_a_postgres_table_are_equal_to_it,
        test_the_revenue_equals_its_query,
        test_no_example_is_left_out,
        test_jobs_print_post_and_write_the_same,
        test_a_run_until_the_end_refuses_a_source_that_never_ends,
    ]
    with Node() as node:
        run_tests(tests, Copies(node))


if __name__ == "__main__":
    main()
