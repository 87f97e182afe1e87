"""Seeded SQL queries over random changes, with kills. Each must give the rows that PostgreSQL gives.

$SEEDS is the number of queries, and $FIRST_SEED the first seed. $NODES nodes run at a time.
A seed alone decides its query, its changes and its partitions, so a failed seed can run again by itself.
"""

import itertools
import json
import os
import re
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from decimal import Decimal
from typing import Any

from captured import Row, parse
from checks import IS_GATE, WAIT_MAX, equal, eventually, run_tests
from node import Node, RequestError
from random_pipelines import SETTINGS, export
from servers import Postgres
from sql_inputs import GRACE_MS, TABLES, Inputs
from sql_queries import Query

# These share their inputs. With more, each query costs more CPU time; with fewer, starting the node does.
QUERIES_OF_A_NODE = 10
ROWS_MAX = 300
NODE_SETTINGS = SETTINGS | {"log.retention.ms": "-1"}
# The refusals that are right, each with a pattern of the queries that may get it. The seed then draws another query.
LIMITS = {
    "with DISTINCT is not supported": r"(var|stddev)\w*\(DISTINCT",
    "needs events and their event time on its left": r"SELECT t\d+\.k, .*JOIN",
    # The key is always null.
    "this join has no key": r"nullif\(0, 0\)",
}
UNITS = {"D": 86400, "H": 3600, "M": 60, "S": 1}


def live_rows(node: Node, topic: str, is_table: bool) -> list[Row]:
    records = export(node, topic)
    if is_table:
        latest = {record["key"]: record for record in records}
        assert None not in latest, f"a row of a table has no key: {latest[None]}"
        assert all(of["partition"] == latest[of["key"]]["partition"] for of in records), "a key is in two partitions"
        records = [record for record in latest.values() if record["value"] is not None]
    assert all(record["value"] for record in records), "there is a tombstone among events"
    return [parse(record["value"]) for record in records]


def state_entries(node: Node, pipeline: str) -> list[Row]:
    """Returns the first entries of each store, with the fields `stage` and `store`."""
    entries = []
    for stage in {of["stage"] for of in parse(node.request("GET", f"state?pipeline={pipeline}"))["partitions"]}:
        for store in parse(node.request("GET", f"state?pipeline={pipeline}&stage={stage}")).get("stores", []):
            page = parse(node.request("GET", f"pipelines/{pipeline}/stages/{stage}/state/{store}"))
            equal([], page["missing"])
            entries += [entry | {"stage": stage, "store": store} for entry in page["entries"]]
    return entries


def wait_until_caught_up(node: Node) -> list[Row]:
    """Returns the stages, once none lags or has worked since the last look. Unlike a flush, this fires no timers."""
    looks = []

    def calm_stages() -> list[Row] | None:
        time.sleep(0.3)
        stages = parse(node.request("GET", "status"))["stages"]
        looks.append([(of["records_in"], of["records_out"]) for of in stages])
        are_done = all(of["state"] == "failed" or (of["state"], of["lag"]) == ("running", 0) for of in stages)
        return stages if are_done and looks[-2:-1] == looks[-1:] else None

    return eventually(calm_stages, "the stages catch up", WAIT_MAX)


def patiently(check: Callable[[], None]) -> None:
    """Repeats a check that fails. Work that continues by timers, as after a TRUNCATE, does not show as lag."""
    for pause in (0.5, 1, 2, 4, 8, 16):
        with suppress(AssertionError):
            return check()
        time.sleep(pause)
    return check()


def comparable(value: Any, of: str) -> str:
    """Returns one text for all forms of a value that are right."""
    if value is not None and of == "interval":
        assert re.fullmatch(r"P(-?\d+D)?(T.+)?", value), value
        return comparable(sum(Decimal(n) * UNITS[unit] for n, unit in re.findall(r"([-\d.]+)(\w)", value)), "loose")
    if type(value) not in (int, Decimal):
        return json.dumps(value, sort_keys=True, ensure_ascii=False)
    digits = format(Decimal(value), "f")
    if of not in ("loose", "float"):
        return digits
    return re.sub(r"\.0*$|(\.\d*?)0+$", r"\1", digits) if value else "0"


class Case:
    """A query in a pipeline of its own."""

    def __init__(self, seed: int, inputs: Inputs) -> None:
        self.seed = seed
        self.name = f"q{seed}"
        self.inputs = inputs
        self.node = inputs.node
        self.is_table = True
        self.has_failed = False
        self.has_had_results = False
        self.has_emptied_state = False
        self.refusals = 0
        self.attempts = itertools.count()

    def draw(self) -> None:
        """Prefers a query that has results."""
        for attempt in self.attempts:
            self.query = Query(f"{self.seed}.{attempt}")
            try:
                rows = len(self.expected())
            except AssertionError as error:
                # PostgreSQL flattens `(a OR b) OR c`, and then misses the group `a OR b`.
                if "must appear in the GROUP BY clause" in str(error):
                    continue
                raise
            if rows <= ROWS_MAX and (rows or attempt):
                break

    def attempt(self, action: Callable[[Case], None], when: str) -> None:
        try:
            if not self.has_failed:
                action(self)
        except Exception as error:
            self.has_failed = True
            setting = f"{self.inputs.topic['partitions']} partitions, zone {self.query.zone}, {when}"
            problem = f"{type(error).__name__}: {error!s:.2000}"
            print(f"FIRST_SEED={self.seed} SEEDS=1 ({setting})\n{self.query.text}\n{problem}\n", flush=True)

    def pipeline(self) -> Row:
        query = self.query
        stage: Row = {"sql": query.text, "to": self.name, "zone": query.zone}
        if query.has_time:
            timed = sorted(query.inputs - set(TABLES))
            times = {name: "_timestamp" if name == "rates" and self.seed % 2 else "at" for name in timed}
            stage |= {"time": times, "grace": f"{GRACE_MS}ms"} if timed else {}
        topics = {name: topic for name, topic in self.inputs.topics.items() if name in query.inputs}
        return {"pipeline": self.name, "topics": topics | {self.name: {"partitions": 2}}, "stages": {"s": stage}}

    def apply(self) -> None:
        self.draw()
        file = {"file": "random.yaml", "text": json.dumps(self.pipeline()), "plugins": {}}
        try:
            self.node.request("POST", "pipelines", file)
        except RequestError as error:
            if not any(limit in error.body and re.search(of, self.query.text, re.S) for limit, of in LIMITS.items()):
                raise
            self.refusals += 1
            self.apply()
            return
        graph = parse(self.node.request("GET", f"pipelines/{self.name}/graph"))
        self.is_table = any((of["name"], of.get("records")) == (self.name, "table") for of in graph["nodes"])

    def expected(self) -> list[Row]:
        in_utc = "(to_jsonb({0} AT TIME ZONE 'UTC') #>> '{{}}') || 'Z' AS {0}"
        columns = ", ".join(in_utc.format(name) if of == "timestamptz" else name for name, of in self.query.columns)
        rows = f"SELECT to_jsonb(found) FROM (SELECT {columns} FROM ({self.query.plain_text}) query) found"
        return [parse(line) for line in self.inputs.sql(f"SET TIME ZONE '{self.query.zone}'; {rows}").splitlines()]

    def counted(self, rows: list[Row]) -> Counter[str]:
        return Counter(" | ".join(comparable(row[name], of) for name, of in self.query.columns) for row in rows)

    def compare(self) -> None:
        if self.query.has_time:
            self.node.request("POST", f"pipelines/{self.name}/flush")
            self.check_rows()
        else:
            patiently(self.check_rows)

    def check_running(self, stages: list[Row]) -> None:
        equal([], [of["reason"] for of in stages if (of["pipeline"], of["state"]) == (self.name, "failed")])

    def check_rows(self) -> None:
        rows = live_rows(self.node, self.name, self.is_table)
        for row in rows:
            equal([name for name, _ in self.query.columns], list(row))
        expected = self.counted(self.expected())
        results = self.counted(rows)
        assert results == expected, (
            f"of {expected.total()} rows, these are missing: {sorted((expected - results).elements())!s:.700}\n"
            f"and these are too many: {sorted((results - expected).elements())!s:.700}"
        )
        self.has_had_results |= bool(rows)

    def check_state(self) -> None:
        if not self.query.inputs <= set(TABLES):
            return
        entries = state_entries(self.node, self.name)
        in_use = {(of["stage"], of["partition"]) for of in entries if of["store"] != "meta"}
        equal([], [of for of in entries if (of["stage"], of["partition"]) not in in_use])
        # A partition remembers the last TRUNCATE, because older rows can still arrive.
        rows = [of for of in entries if of["store"] != "meta" and not of["store"].endswith(".truncate")]
        # Later operators also keep the row of an aggregate without GROUP BY, and each of its extremes.
        most = max(Counter((of["stage"], of["store"]) for of in rows).values(), default=0)
        assert most <= (4 if self.query.has_global_aggregate else 0), rows
        self.has_emptied_state = True


def run_on_a_node(server: Postgres, seeds: list[int]) -> list[Case]:
    batch = seeds[0] // QUERIES_OF_A_NODE
    with ThreadPoolExecutor(len(seeds)) as threads, Node(NODE_SETTINGS) as node:
        inputs = Inputs(node, server, batch, partitions=(3, 1, 7)[batch % 3])

        def each(action: Callable[[Case], None], when: str) -> None:
            list(threads.map(lambda case: case.attempt(action, when), cases))

        def compare(when: str) -> None:
            inputs.send()
            inputs.catch_up()
            stages = wait_until_caught_up(node)
            each(lambda case: case.check_running(stages), when)
            each(Case.compare, when)
            inputs.skip_closed_windows()

        # The first round is in the snapshot of the captured tables.
        inputs.change()
        inputs.capture()
        inputs.catch_up()
        inputs.change()
        inputs.send()
        cases = [Case(seed, inputs) for seed in seeds]
        each(Case.apply, "at apply")
        compare("after the backlog")
        for _ in range(2):
            inputs.change()
            inputs.send()
            time.sleep(inputs.chance.random() / 4)
        node.kill()
        inputs.change()
        node.start()
        compare("after the kill")
        inputs.delete_all()
        compare("after all rows were deleted")
        each(lambda case: patiently(case.check_state), "in the state that is left")
        assert "panicked" not in node.log(), node.log()[-3000:]
    inputs.drop()
    return cases


def test_each_query_gives_the_rows_of_postgres(server: Postgres) -> None:
    first = int(os.environ.get("FIRST_SEED", "0"))
    # The gate takes some queries of each number of partitions.
    seeds = range(first, first + int(os.environ.get("SEEDS", "30" if IS_GATE else "60")), 3 if IS_GATE else 1)
    batches = [list(batch) for _, batch in itertools.groupby(seeds, lambda seed: seed // QUERIES_OF_A_NODE)]
    cases: list[Case] = []
    with ThreadPoolExecutor(int(os.environ.get("NODES", "2"))) as nodes:
        for batch in nodes.map(lambda batch: run_on_a_node(server, batch), batches):
            cases += batch
            if len(cases) % 100 == 0:
                print(f"{len(cases)} queries so far, {sum(case.has_failed for case in cases)} failed", flush=True)
    exact = [case for case in cases if not case.has_failed]
    with_results = sum(case.has_had_results for case in exact)
    emptied = sum(case.has_emptied_state for case in exact)
    print(f"{len(cases)} queries: {len(exact)} exact ({with_results} with results, {emptied} emptied their state)")
    print(f"{sum(case.refusals for case in cases)} more were refused at a known limit")
    equal([], [case.seed for case in cases if case.has_failed])
    assert len(cases) < 10 or with_results > len(cases) / 2, "the seeds have tested too little"


def main() -> None:
    with Postgres(fsync="off", jit="off", intervalstyle="iso_8601") as server:
        run_tests([test_each_query_gives_the_rows_of_postgres], server)


if __name__ == "__main__":
    main()
