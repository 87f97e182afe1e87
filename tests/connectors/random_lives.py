"""Seeded pipelines get random edits, bad deploys, rollbacks, rebuilds, pauses, expiring input and kills.

After each step their tables must equal DuckDB's answer. $SEEDS is the number of lives, and $FIRST_SEED the first seed.
$PLATFORM is node, cluster or workers. Workers are not killed, because they would apply their first file again.
A failure prints its seed and its steps.
"""

import json
import os
import random
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import duckdb

from captured import Row
from changing_rows import builtin
from checks import IS_GATE, equal, eventually, run_tests, until_equal
from joins import produce
from node import Node, RequestError
from platforms import Cluster, Workers
from rebuilds import edit, expire, leftovers

STEPS = 8
GROUPS = 6
LANDS = {group: f"land{group % 3}" for group in range(GROUPS)}
PHASES = ["restoring", "building", "switching"]
SETTINGS = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}
# The reasons for which a step may be refused, once input has expired.
LOSSES = ["has lost its beginning", "have expired"]


class Life:
    """The stage `s` groups its input, and `all` adds up these results. `once` may drop repeated events before them."""

    def __init__(self, node: Node, seed: int) -> None:
        self.node = node
        self.name = f"life{seed}"
        self.chance = chance = random.Random(seed)
        self.form = chance.choice(["query", "join", "plugins", "plugins", "dedupe"])
        self.is_table = self.form != "dedupe" and chance.random() < 0.5
        self.partitions = [chance.randint(1, 3) for _ in range(2)]
        self.version = self.draw_version()
        self.rows: dict[int, Row] = {}
        self.has_expired = False
        self.steps: list[str] = [f"{self.form} of {'a table' if self.is_table else 'events'}, {self.partitions}"]
        self.outcomes: Counter[str] = Counter()

    def draw_version(self) -> tuple[int, int, str]:
        """Returns the least value that counts, its factor, and the function."""
        return self.chance.randrange(0, 60, 10), self.chance.randint(1, 3), self.chance.choice(["sum", "max"])

    def program(self, least: int, factor: int) -> Row:
        return {"program": f"select(.x >= {least}) | .x *= {factor}"}

    def file(self, version: tuple[int, int, str]) -> Row:
        (least, factor, function), name = version, self.name
        source: Row = {"partitions": self.partitions[0], "columns": "id int, g int, x int"}
        topics = {
            f"{name}.in": source | ({"kind": "table"} if self.is_table else {}),
            f"{name}.lands": {"kind": "table", "columns": "g int primary key, land text"},
            f"{name}.once": {"partitions": 2},
            f"{name}.out": {"partitions": self.partitions[1], "kind": "table"},
            f"{name}.all": {"kind": "table"},
        }
        stages: Row = {}
        key, of = ("land", f"JOIN {name}.lands USING (g)") if self.form == "join" else ("g", "")
        if self.form in ("query", "join"):
            sql = f"SELECT {key}, {function}(x * {factor}) AS n FROM {name}.in {of} WHERE x >= {least} GROUP BY {key}"
            stages["s"] = {"sql": sql}
        else:
            add = builtin("aggregate", by="g", values={"n": {function: "x"}})
            stages["s"] = {"from": f"{name}.in", "plugins": [{"plugin": "fix"}, add]}
        if self.form == "dedupe":
            stages["once"] = builtin("dedupe", by="id", within="1d") | {"from": f"{name}.in", "to": f"{name}.once"}
            stages["s"]["from"] = f"{name}.once"
        stages["s"]["to"] = f"{name}.out"
        stages["all"] = builtin("aggregate", by=[], values={"n": {"sum": "n"}})
        stages["all"] |= {"from": f"{name}.out", "to": f"{name}.all"}
        fix = {"fix": {"file": "builtin:jq", "config": self.program(least, factor)}}
        return {"pipeline": name, "topics": topics, "stages": stages, "plugins": fix if self.has_plugins() else {}}

    def has_plugins(self) -> bool:
        return self.form in ("plugins", "dedupe")

    def begin(self) -> None:
        self.node.apply(self.file(self.version))
        produce(self.node, f"{self.name}.lands", ((g, {"g": g, "land": land}) for g, land in LANDS.items()))
        # These rows stay and pass each filter, so all versions have their groups. The last group has none.
        self.rows = {-1 - g: {"id": -1 - g, "g": g, "x": 70} for g in range(GROUPS - 1)}
        produce(self.node, f"{self.name}.in", self.rows.items())
        self.write()

    def write(self) -> None:
        records: list[tuple[int, Row | None]] = []
        for _ in range(self.chance.randint(1, 30)):
            key = self.chance.randrange(40) if self.is_table else len(self.rows)
            if self.is_table and self.chance.random() < 0.2:
                self.rows.pop(key, None)
            else:
                group = self.chance.randrange(GROUPS)
                self.rows[key] = {"id": key, "g": group, "x": self.chance.randrange(100 if group < GROUPS - 1 else 30)}
            records += [(key, self.rows.get(key))] * (2 if self.form == "dedupe" else 1)
        produce(self.node, f"{self.name}.in", records)

    def answer(self) -> list[Row]:
        least, factor, function = self.version
        key = "land" if self.form == "join" else "g"
        rows = ", ".join(f"({row['g']}, '{LANDS[row['g']]}', {row['x']})" for row in self.rows.values())
        sql = f"SELECT {key}, {function}(x * {factor}) FROM (VALUES {rows}) t(g, land, x) WHERE x >= {least} GROUP BY 1"
        return [{key: group, "n": n} for group, n in duckdb.sql(f"{sql} ORDER BY 1").fetchall()]

    def records(self, topic: str) -> list[Row]:
        lines = self.node.request("GET", f"topics/{self.name}.{topic}/export").splitlines()
        return [json.loads(line) for line in lines]

    def table(self, topic: str) -> list[Row]:
        latest = {record["key"]: record.get("value") for record in self.records(topic)}
        return [json.loads(latest[key]) for key in sorted(latest) if latest[key]]

    def check(self) -> None:
        answer = self.answer()
        until_equal(lambda: self.table("out"), answer, "the result")
        until_equal(lambda: self.table("all"), [{"n": sum(row["n"] for row in answer)}], "the total behind it")
        deleted = {record["key"] for record in self.records("out") + self.records("all") if not record.get("value")}
        # The last group may vanish. A plugin and a query write its key in their own forms.
        equal(set(), deleted - {str(GROUPS - 1), f'{{"g":{GROUPS - 1}}}'})
        if self.form == "dedupe":
            until_equal(self.sent_events, sorted(self.rows), "each event has left once")

    def sent_events(self) -> list[int]:
        return sorted(json.loads(record["value"])["id"] for record in self.records("once"))

    def build(self) -> Row:
        with suppress(RequestError, OSError):
            return dict(json.loads(self.node.request("GET", f"pipelines/{self.name}/build")))
        return {}

    def change(self, *command: str) -> bool:
        """Runs a command while records arrive, and may kill the node during its build. False if it is refused."""
        phase = self.chance.choice([*PHASES, *[None] * 5])
        self.steps.append(" ".join(command) + (f", killed while {phase}" if phase else ""))
        earlier = self.build().get("id")
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(self.node.attempt, *command)
            self.write()
            is_killed = False
            while phase and not isinstance(self.node, Workers) and not running.done() and not is_killed:
                build = self.build()
                is_killed = build.get("id") != earlier and build.get("phase") == phase
                time.sleep(0.002)
            if is_killed:
                self.outcomes[f"killed while {phase}"] += 1
                self.node.kill()
                self.node.start()
            done = running.result()
        if is_killed:
            eventually(lambda: self.build().get("phase") in ("done", "held", "failed", "aborted"), "the build ends")
            assert self.build()["phase"] in ("done", "held"), self.build()
        elif done.returncode != 0:
            assert self.has_expired, done.stderr
            assert any(loss in done.stderr for loss in LOSSES), done.stderr
            self.outcomes["refused"] += 1
            return False
        return True

    def edit(self) -> None:
        version = self.draw_version()
        flags = ["--rebuild"] if self.has_plugins() and not self.is_table else []
        is_held = self.chance.random() < 0.3
        self.steps.append(str(version))
        is_applied = self.change("apply", edit(self.node, self.file(version)), *flags, *["--hold"] * is_held)
        if is_applied and self.build().get("phase") == "held":
            self.write()
            self.check()
            is_applied = self.chance.random() < 0.7
            self.steps.append("promote" if is_applied else "abort")
            self.node.run("pipeline", self.steps[-1], self.name)
        if is_applied:
            self.version = version

    def deploy_and_roll_back(self) -> None:
        if self.has_plugins():
            self.steps.append("a bad deploy")
            self.node.run("plugin", "deploy", f"{self.name}/fix", "--config", json.dumps(self.program(0, -7)))
            self.write()
            assert self.change("plugin", "rollback", f"{self.name}/fix", "--rebuild")

    def rebuild(self) -> None:
        since = ["--since", str(int(time.time() * 1000))] if self.chance.random() < 0.6 else []
        self.change("pipeline", "rebuild", self.chance.choice([self.name, f"{self.name}/s"]), *since)

    def take_checkpoint(self) -> None:
        self.change("pipeline", "checkpoint", "take", self.name)

    def pause(self) -> None:
        self.steps.append("pause")
        self.node.run("pipeline", "pause", self.name)
        self.write()
        self.chance.choice([self.write, self.rebuild, self.take_checkpoint])()
        self.node.run("pipeline", "resume", self.name)

    def lose_input(self) -> None:
        if not self.is_table:
            self.steps.append("the input expires")
            self.node.request("POST", f"pipelines/{self.name}/flush")
            self.node.run("pipeline", "checkpoint", "take", self.name)
            expire(self.node, f"{self.name}.in")
            self.has_expired = True

    def live(self) -> None:
        steps: list[Callable[[], None]] = [self.edit, self.edit, self.edit, self.rebuild, self.deploy_and_roll_back]
        steps += [self.take_checkpoint, self.pause, self.lose_input]
        self.begin()
        self.check()
        for _ in range(STEPS):
            self.chance.choice(steps)()
            self.outcomes["steps"] += 1
            self.write()
            self.check()
        until_equal(lambda: leftovers(self.node, self.name), [], "nothing of a build remains")
        self.node.run("pipeline", "delete", self.name)


def test_each_life_gives_the_answer_of_its_last_version() -> None:
    first, count = int(os.environ.get("FIRST_SEED", "1")), int(os.environ.get("SEEDS", "1" if IS_GATE else "12"))
    platforms: dict[str, Callable[[], Node]] = {"node": lambda: Node(SETTINGS), "cluster": Cluster, "workers": Workers}
    outcomes: Counter[str] = Counter()
    for seed in range(first, first + count):
        with platforms[os.environ.get("PLATFORM", "node")]() as node:
            life = Life(node, seed)
            try:
                life.live()
            except Exception as error:
                outcomes["failed"] += 1
                print(f"seed {seed}: {error!r:.2000}", *life.steps, f"build: {life.build()}", sep="\n  ", flush=True)
            outcomes += life.outcomes
    print(f"{count} lives: {dict(outcomes)}")
    equal(0, outcomes["failed"])


if __name__ == "__main__":
    run_tests([test_each_life_gives_the_answer_of_its_last_version])
