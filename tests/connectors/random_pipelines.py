"""Seeded pipelines of all transforms. Each must give the answer of SQLite, or be refused.

$SEEDS is the number of pipelines, and $FIRST_SEED the first seed. $NODES nodes run at a time.
A failure prints its seed and its file.
"""

import hmac
import json
import os
import re
import sqlite3
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Semaphore
from typing import Any

from service import Request, Service

from captured import Row
from changing_rows import builtin
from checks import IS_GATE, equal, eventually, run_tests
from node import Node, RequestError
from partitioners import PARTITIONERS, sha256
from plugin_files import PluginFiles
from random_draws import draw

# With more, each pipeline costs more CPU time; with fewer, loading the plugins does.
PIPELINES_OF_A_NODE = 12
KEYS = 24
CHANGES = 80
PAST = 1_700_000_000_000
# Each turn of changes begins long after the windows that the last flush has closed.
TURN_MS = 60_000
SECRET = "the key of the pseudonyms"
SETTINGS = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
SCHEMA = {"type": "record", "name": "Row", "fields": [{"name": name, "type": ["null", "long"]} for name in "ghx"]}
COLUMNS = "k TEXT, t INT, n INT, g, h INT, x INT"
# A node refuses a fifth export at a time.
EXPORTS = Semaphore(4)


async def negate(request: Request) -> None:
    number = json.loads(request.target[1:])
    request.reply(-number, 200 if number % 5 else 404)


SERVICE = Service(negate)


def pseudonym(text: str | None) -> str | None:
    return hmac.new(SECRET.encode(), text.encode(), "sha256").hexdigest() if text else None


def export(node: Node, topic: str) -> list[Row]:
    with EXPORTS:
        return [json.loads(line) for line in node.request("GET", f"topics/{topic}/export").splitlines()]


def sampled_values(node: Node) -> list[int]:
    """The manual does not name the hash of `sample`, but promises that it keeps the same values everywhere."""
    stage = builtin("sample", share="70%", by="x") | {"from": "all", "to": "some"}
    node.apply({"pipeline": "sample", "topics": {"all": {}, "some": {}}, "stages": {"s": stage}})
    node.request("POST", "topics/all/records?split=true", [{"x": x} for x in range(20)])
    node.request("POST", "pipelines/sample/flush")
    values = [json.loads(record["value"])["x"] for record in export(node, "some")]
    assert 10 <= len(values) < 20, values
    return values


class Case:
    """A pipeline on a node, with the log of its inputs. `outcome` is set when it has ended."""

    def __init__(self, seed: int, node: Node, files: PluginFiles, sampled: list[int]) -> None:
        self.node = node
        self.sampled = sampled
        self.draft = draft = draw(seed)
        self.log: list[tuple[Any, ...]] = []
        self.turn = 0
        self.outcome = ""
        self.has_had_results = False
        self.has_had_state = False
        # A stop at the first tombstone could hide a wrong result of updates.
        self.share_of_deletes = 0 if draft.doubts and draft.happens(0.5) else 0.2
        # Only a step that keeps rows turns the envelopes of deletes and TRUNCATEs into tombstones.
        keeps_rows = draft.has_envelopes and not draft.has_known_times and not draft.doubts
        self.omits_tombstones = keeps_rows and draft.happens(0.5)
        self.truncates = keeps_rows and "kind" in draft.topics[f"{draft.name}.input"]
        self.hashes_of_keys = {name: draft.chance.choice(PARTITIONERS) for name in draft.inputs}
        self.grows = not draft.doubts and draft.happens(0.3)
        self.changes_partitioner = not draft.doubts and draft.happens(0.3)
        stages = {f"s{number}": stage for number, stage in enumerate(draft.stages)}
        declared: Row = {}
        pipeline: Row = {"pipeline": draft.name, "topics": draft.topics, "plugins": declared, "stages": stages}
        pipeline["edition"] = draft.edition
        for plugin in (plugin for stage in draft.stages for plugin in stage.get("plugins", [])):
            if plugin["plugin"] == "builtin:pseudonymize":
                declared["keyed"] = {"file": plugin["plugin"], "grants": {"secrets": "pseudonyms"}}
                plugin["plugin"] = "keyed"
            elif plugin["plugin"] == "builtin:http":
                declared["ask"] = {"file": plugin["plugin"], "grants": {"http": [SERVICE.url]}}
                plugin["config"]["url"] = SERVICE.url + plugin["config"]["url"]
                plugin["plugin"] = "ask"
        share_of_files = draft.chance.choice([0, 0.5, 1])
        self.text = json.dumps(files.rewrite(pipeline, lambda: draft.happens(share_of_files)))
        self.hashes = {path: digest for path, digest in files.hashes.items() if path in self.text}
        partitioners = {name: function.__name__ for name, function in self.hashes_of_keys.items()}
        self.description = (
            f"with {share_of_files:.0%} files, doubts {draft.doubts}, partitioners {partitioners}, "
            f"grows: {self.grows}, changes the partitioner: {self.changes_partitioner}\n{json.dumps(pipeline)}"
        )

    def attempt(self, action: Callable[[Case], None]) -> None:
        try:
            if not self.outcome:
                action(self)
        except Exception as error:
            self.outcome = "wrong"
            print(
                f"{self.draft.name}, turn {self.turn}: {type(error).__name__}: {error}\n{self.description}\n",
                flush=True,
            )

    def apply(self) -> None:
        try:
            self.node.request("POST", "pipelines", {"file": "random.yaml", "text": self.text, "plugins": self.hashes})
        except RequestError as error:
            if error.status != 422 or not self.draft.doubts:
                raise
            assert all(problem["line"] for problem in json.loads(error.body)["problems"]), error.body
            self.outcome = "refused"
            return
        # A look-up may see later changes or miss them, so its table changes only before the first record.
        if "fixed" in self.draft.inputs:
            self.send("fixed", self.draw_changes("fixed"))

    def partition(self, name: str, key: int) -> int:
        partitions: int = self.draft.topics[f"{self.draft.name}.{name}"]["partitions"]
        return self.hashes_of_keys[name](str(key).encode()) % partitions

    def draw_changes(self, name: str) -> list[tuple[int, int, Row | None]]:
        """Returns keys, times and rows. Key 0 is hot, and so is group 1."""
        chance = self.draft.chance
        domains = {"g": [1, 1, 1, *range(5)], "h": range(3), "x": range(-9, 14)}
        changes = []
        for _ in range(CHANGES):
            key = chance.choice([0, chance.randrange(5), chance.randrange(KEYS), chance.randrange(KEYS)])
            time = 100 * chance.randrange(15) + (
                0 if self.draft.has_ties_between_partitions else self.partition(name, key)
            )
            row = {name: None if self.draft.happens(0.15) else chance.choice(of) for name, of in domains.items()}
            is_delete = self.draft.inputs[name] != "events" and self.draft.happens(self.share_of_deletes)
            changes.append((key, time, None if is_delete else row))
        return sorted(changes, key=lambda change: change[1] + chance.random() * self.draft.disorder_ms)

    def send(self, name: str, changes: list[tuple[int, int, Row | None]]) -> None:
        topic = f"{self.draft.name}.{name}"
        records = []
        for key, time, row in changes:
            record = {"key": str(key), "timestamp": PAST + self.turn * TURN_MS + time, "value": row}
            self.log.append((name, row is None, key, record["timestamp"], len(self.log), *map((row or {}).get, "ghx")))
            record["partition"] = self.partition(name, key)
            if name == "input" and self.draft.has_envelopes:
                envelope = {"op": "u" if row else "d", "before": None, "after": row, "source": {"table": name}}
                records += [record | {"value": envelope}] + ([] if row or self.omits_tombstones else [record])
            elif name == "input" and row and "time" in self.draft.stages[0]:
                records.append(record | {"value": row | {"at": record["timestamp"]}, "timestamp": PAST})
            else:
                records.append(record)
        self.node.request("POST", f"topics/{topic}/records?format=records", records)

    def truncate(self) -> None:
        envelope = {"op": "t", "before": None, "after": None, "source": {"table": "input"}}
        record = {"value": envelope, "timestamp": PAST + self.turn * TURN_MS - 1, "partition": 0}
        self.node.request("POST", f"topics/{self.draft.name}.input/records?format=records", record)
        self.log += [("input", True, key, None, len(self.log) + key, None, None, None) for key in range(KEYS)]

    def add_partitions(self) -> None:
        for topic in (f"{self.draft.name}.{name}" for name in self.draft.inputs.keys() - {"fixed"}):
            self.draft.topics[topic]["partitions"] += 2
            self.node.run("topic", "alter", topic, "--partitions", str(self.draft.topics[topic]["partitions"]))

    def change(self) -> None:
        self.turn += 1
        if self.grows and self.turn == 2:
            self.add_partitions()
        if self.truncates and self.turn == 2:
            self.truncate()
        for name, kind in self.draft.inputs.items():
            if self.changes_partitioner and self.turn == 2 and kind == "events":
                self.hashes_of_keys[name] = self.draft.chance.choice(PARTITIONERS)
            if name != "fixed":
                self.send(name, self.draw_changes(name))

    def expected(self) -> list[tuple[Any, ...]]:
        with closing(sqlite3.connect(":memory:")) as judge:
            judge.create_function("pseudonym", 1, pseudonym)
            judge.execute("CREATE TABLE sampled AS SELECT value FROM json_each(?)", [json.dumps(self.sampled)])
            judge.execute(f"CREATE TABLE log (topic, is_delete, {COLUMNS})")
            judge.executemany("INSERT INTO log VALUES (?, ?, ?, ?, ?, ?, ?, ?)", self.log)
            for name, kind in self.draft.inputs.items():
                latest = "AND n IN (SELECT max(n) FROM log GROUP BY topic, k)" if kind == "table" else ""
                rows = f"SELECT k, t, n, g, h, x FROM log WHERE topic = '{name}' AND NOT is_delete {latest}"
                judge.execute(f"CREATE TABLE {name} AS {rows}")
            judge.execute("ALTER TABLE input RENAME TO rows")
            for query in self.draft.queries:
                judge.executescript(f"CREATE TABLE next ({COLUMNS}); INSERT INTO next {query}")
                judge.executescript("DROP TABLE rows; ALTER TABLE next RENAME TO rows")
            time = "t" if self.draft.has_known_times else "NULL"
            return judge.execute(f"SELECT k, {time}, g, h, x FROM rows").fetchall()

    def results(self) -> list[tuple[Any, ...]]:
        records = export(self.node, self.draft.output)
        if self.draft.kind == "table":
            places = {(record["partition"], record["key"]): record for record in records}
            records = [record for record in places.values() if record["value"] is not None]
        rows = []
        for record in records:
            value = json.loads(record["value"] or "null")
            assert isinstance(value, dict), f"this result is not a row: {record}"
            time = record["timestamp"] if self.draft.has_known_times else None
            key = record["key"]
            if self.draft.has_mixed_types and key.startswith("["):
                # Each partition writes such a field with the type that it has seen first.
                key = re.sub(r'"(-?[1-9]\d*|0)"', r"\1", key)
            rows.append((key, time, *(value.get(name, "missing") for name in "ghx")))
        return rows

    def may_stop(self, status: str) -> bool:
        """Returns true if the draft has a mistake, or if the manual names this stop for its keys or their moves."""
        if self.draft.has_texts_with_quotes and "are one key beside those of a producer" in status:
            return True
        has_moved = self.turn > 1
        has_events = bool({"events", "versions"} & set(self.draft.inputs.values()))
        stops = {
            "so keys have moved to other partitions": self.grows and has_events,
            "no known partitioner has placed them": self.grows and sha256 in self.hashes_of_keys.values(),
            "would not meet in one state": has_events and (self.grows or self.changes_partitioner),
        }
        return bool(self.draft.doubts) or any(has_moved and is_due and text in status for text, is_due in stops.items())

    def compare(self) -> None:
        try:
            self.node.request("POST", f"pipelines/{self.draft.name}/flush")
        except RequestError:
            stages = json.loads(self.node.request("GET", "status"))["stages"]
            failed = [stage for stage in stages if (stage["pipeline"], stage["state"]) == (self.draft.name, "failed")]
            if not failed or not all(self.may_stop(json.dumps(stage)) for stage in failed):
                raise
            self.outcome = "stopped"
            return
        expected = Counter(self.expected())
        results = Counter(self.results())
        assert results == expected, (
            f"of {expected.total()} rows (key, time, g, h, x), these are missing: {expected - results!s:.500}\n"
            f"and these are too many: {results - expected!s:.500}"
        )
        self.has_had_results |= bool(results)

    def keys_of_state(self) -> int:
        state = json.loads(self.node.request("GET", f"state?pipeline={self.draft.name}"))
        keys = sum(partition["keys"] for partition in state["partitions"])
        # A partition must remember the last TRUNCATE, because older rows can still arrive from other partitions.
        # It also remembers the types of its groups, so that they return with their old keys.
        lasting = ("types", ".truncate") if self.truncates else ("types",)
        for store in (store for store in state.get("stores", []) if store.endswith(lasting)):
            for stage in {partition["stage"] for partition in state["partitions"]}:
                marks = self.node.request("GET", f"pipelines/{self.draft.name}/stages/{stage}/state/{store}")
                places = [mark["partition"] for mark in json.loads(marks)["entries"]]
                keys -= len(places if store == "types" else set(places))
        return keys

    def finish(self) -> None:
        self.compare()
        if not self.outcome and set(self.draft.inputs.values()) == {"table"}:
            self.has_had_state = not self.grows and self.keys_of_state() > 0
            self.turn += 1
            for name in self.draft.inputs:
                self.send(name, [(key, 0, None) for key in range(KEYS)])
            self.compare()
            # The old partition of a moved key never sees its tombstone.
            eventually(lambda: self.outcome or self.grows or self.keys_of_state() == 0, "the state is empty")
        self.outcome = self.outcome or "exact"


def run_on_a_node(seeds: range, files: PluginFiles, sampled: list[int]) -> list[Case]:
    with ThreadPoolExecutor(len(seeds)) as threads, Node(SETTINGS) as node:
        node.secret("pseudonyms", SECRET)
        topics = {"row": {"schema": {"format": "avro", "text": json.dumps(SCHEMA)}}, "copy": {}}
        cases = [Case(seed, node, files, sampled) for seed in seeds]
        paths = {path for case in cases for path in case.hashes}
        plugins = {f"p{number}": path for number, path in enumerate(paths)}
        stages = {"s": {"from": "row", "to": "copy"}}
        # This registers the schema, and uploads the files.
        node.apply({"pipeline": "setup", "topics": topics, "plugins": plugins, "stages": stages})

        def each(action: Callable[[Case], None]) -> None:
            list(threads.map(lambda case: case.attempt(action), cases))

        for action in (Case.apply, Case.change, Case.compare, Case.change):
            each(action)
        # The second changes are on their way.
        node.kill()
        node.start()
        each(Case.finish)
        assert "panicked" not in node.log(), node.log()[-3000:]
        return cases


def test_all_transforms_are_drawn(_: Node, files: PluginFiles) -> None:
    drawn = {name for seed in range(1000) for name in draw(seed).transforms}
    equal(sorted(name for name, role in files.roles.items() if role == "transform"), sorted(drawn))


def test_each_pipeline_is_exact_or_refused(node: Node, files: PluginFiles) -> None:
    first = int(os.environ.get("FIRST_SEED", "0"))
    seeds = range(first, first + int(os.environ.get("SEEDS", "12" if IS_GATE else "48")))
    sampled = sampled_values(node)
    batches = [seeds[start : start + PIPELINES_OF_A_NODE] for start in range(0, len(seeds), PIPELINES_OF_A_NODE)]
    cases: list[Case] = []
    with ThreadPoolExecutor(int(os.environ.get("NODES", "2"))) as nodes:
        for batch in nodes.map(lambda batch: run_on_a_node(batch, files, sampled), batches):
            cases += batch
            if len(cases) % (10 * PIPELINES_OF_A_NODE) == 0:
                print(dict(Counter(case.outcome for case in cases)), flush=True)
    outcomes = Counter(case.outcome for case in cases)
    exact = [case for case in cases if case.outcome == "exact"]
    with_results = sum(case.has_had_results for case in exact)
    emptied = sum(case.has_had_state for case in exact)
    print(
        f"{len(cases)} pipelines: {len(exact)} exact ({with_results} with results, {emptied} emptied their state), "
        f"{outcomes['refused']} refused, {outcomes['stopped']} stopped with an error, {outcomes['wrong']} wrong"
    )
    ended = (case for case in cases if case.outcome in ("refused", "stopped"))
    reasons = Counter(next(iter(case.draft.doubts), "its keys") for case in ended)
    print("refused or stopped:", ", ".join(f"{count} for {reason}" for reason, count in reasons.most_common()))
    equal([], [case.draft.name for case in cases if case.outcome == "wrong"])
    assert first or len(cases) < PIPELINES_OF_A_NODE or (with_results and emptied), "the seeds have tested nothing"


def main() -> None:
    with Node(SETTINGS) as node:
        run_tests([test_all_transforms_are_drawn, test_each_pipeline_is_exact_or_refused], node, PluginFiles(node))


if __name__ == "__main__":
    main()
