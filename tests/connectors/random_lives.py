"""Seeded pipelines get random edits, bad deploys, rollbacks, rebuilds, replays, pauses, expiring input and kills.

After each step their tables must equal DuckDB's answer. $SEEDS is the number of lives, and $FIRST_SEED the first seed.
$PLATFORM is node, cluster or workers. Workers are not killed, because they would apply their first file again.
A failure prints its steps, and the command that repeats them.

A life mostly waits, so $LIVES_AT_ONCE of them run at the same time. Nearly all CPU time is the node's: for many seeds,
take an optimised binary, and raise $SUITE_SECONDS_MAX.
"""

import json
import multiprocessing
import os
import random
import time
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from itertools import chain

import duckdb

from captured import Row
from changing_rows import builtin
from checks import IS_GATE, equal, eventually, run_tests, until_equal, until_observed
from joins import produce
from node import Node, RequestError
from platforms import Cluster, Workers
from rebuilds import edit, expire, leftovers

STEPS = 8
GROUPS = 6
LANDS = {group: f"land{group % 3}" for group in range(GROUPS)}
PHASES = ["restoring", "building", "switching"]
SETTINGS = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}
PLATFORM = os.environ.get("PLATFORM", "node")
PLATFORMS: dict[str, Callable[[], Node]] = {"node": lambda: Node(SETTINGS), "cluster": Cluster, "workers": Workers}
# The reasons for which a step may be refused: once input has expired, and once letters were replayed.
EXPIRED = ["has lost its beginning", "have expired"]
REPLAYED = "were replayed or dismissed since"
# The last group may vanish. A plugin and a query write its key in their own forms.
LAST_KEYS = {str(GROUPS - 1), f'{{"g":{GROUPS - 1}}}'}
# Each version lets this value pass.
ALWAYS_COUNTED = 50


class Life:
    """The stage `s` groups its input, and `all` adds up these results.

    Before them, `once` may write events: it drops repeated ones in the form `dedupe`, and is edited in `notices`.
    """

    def __init__(self, node: Node, seed: int) -> None:
        self.node = node
        self.name = f"life{seed}"
        self.chance = chance = random.Random(seed)
        self.form = chance.choice(["query", "join", "plugins", "plugins", "dedupe", "notices"])
        self.sends_events = self.form in ("dedupe", "notices")
        self.is_table = not self.sends_events and chance.random() < 0.5
        self.partitions = [chance.randint(1, 3) for _ in range(2)]
        self.version = self.draw_version()
        self.rows: dict[int, Row] = {}
        self.tombstones: list[str] = []
        self.unsent: set[int] = set()
        self.has_expired = False
        self.has_replayed = False
        self.duckdb = duckdb.connect(config={"threads": 1})
        self.steps: list[str] = [f"{self.form} of {'a table' if self.is_table else 'events'}, {self.partitions}"]
        self.outcomes: Counter[str] = Counter()

    def draw_version(self) -> tuple[int, int, str]:
        """Returns the least value that counts, its factor, and the function."""
        least = self.chance.randrange(0, ALWAYS_COUNTED + 1, 10)
        return least, self.chance.randint(1, 3), self.chance.choice(["sum", "max"])

    def program(self, least: int, factor: int, rejected: str = "false") -> Row:
        check = f'if (.x | type) != "number" or {rejected} then error("a bad x") else . end'
        return {"program": f"{check} | select(.x >= {least}) | .x *= {factor}"}

    def file(self, version: tuple[int, int, str]) -> Row:
        (least, factor, function), name = version, self.name
        source: Row = {"partitions": self.partitions[0], "columns": "id int, g int, x int"}
        topics = {
            f"{name}.in": source | ({"kind": "table"} if self.is_table else {}),
            f"{name}.lands": {"kind": "table", "columns": "g int primary key, land text"},
            f"{name}.once": {"partitions": 2},
            f"{name}.out": {"partitions": self.partitions[1], "kind": "table"},
            f"{name}.all": {"kind": "table"},
            f"{name}.dead": {},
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
        if self.form == "notices":
            stages["once"] = {"from": f"{name}.in", "plugin": "fix", "to": f"{name}.once"}
            stages["s"] = add | {"from": f"{name}.once"}
        stages["once" if self.form == "notices" else "s"]["on_error"] = {"dead_letter": f"{name}.dead"}
        stages["s"]["to"] = f"{name}.out"
        stages["all"] = builtin("aggregate", by=[], values={"n": {"sum": "n"}})
        stages["all"] |= {"from": f"{name}.out", "to": f"{name}.all"}
        fix = {"fix": {"file": "builtin:jq", "config": self.program(least, factor)}}
        return {"pipeline": name, "topics": topics, "stages": stages, "plugins": fix if self.has_plugins() else {}}

    def has_plugins(self) -> bool:
        return self.form not in ("query", "join")

    def begin(self) -> None:
        self.node.apply(self.file(self.version))
        produce(self.node, f"{self.name}.lands", ((g, {"g": g, "land": land}) for g, land in LANDS.items()))
        # These rows stay and pass each filter, so all versions have their groups. The last group has none.
        self.rows = {-1 - g: {"id": -1 - g, "g": g, "x": 70} for g in range(GROUPS - 1)}
        produce(self.node, f"{self.name}.in", self.rows.items())
        # Otherwise a row of another partition could come and go before them, and take its group with it.
        self.catch_up()
        self.write()

    def write(self) -> None:
        records: list[tuple[int, Row | None]] = []
        for _ in range(self.chance.randint(1, 30)):
            key = self.chance.randrange(40) if self.is_table else len(self.rows)
            if self.is_table and self.chance.random() < 0.2:
                self.rows.pop(key, None)
            # A replay would write the bad records of `dedupe` to the topic in which no event may come twice.
            elif self.form != "dedupe" and self.chance.random() < 0.05:
                # No version accepts this record. In a table, its row counts as deleted.
                self.rows.pop(key, None)
                records.append((key, {"id": key, "g": self.chance.randrange(GROUPS), "x": "bad"}))
                continue
            else:
                group = self.chance.randrange(GROUPS)
                self.rows[key] = {"id": key, "g": group, "x": self.chance.randrange(100 if group < GROUPS - 1 else 30)}
            records += [(key, self.rows.get(key))] * (2 if self.form == "dedupe" else 1)
        produce(self.node, f"{self.name}.in", records)

    def answer(self, inputs: dict[int, Row]) -> list[Row]:
        least, factor, function = self.version
        key = "land" if self.form == "join" else "g"
        rows = ", ".join(f"({row['g']}, '{LANDS[row['g']]}', {row['x']})" for row in inputs.values())
        sql = f"SELECT {key}, {function}(x * {factor}) FROM (VALUES {rows}) t(g, land, x) WHERE x >= {least} GROUP BY 1"
        return [{key: group, "n": n} for group, n in self.duckdb.sql(f"{sql} ORDER BY 1").fetchall()]

    def records(self, topic: str) -> list[Row]:
        lines = self.node.request("GET", f"topics/{self.name}.{topic}/export").splitlines()
        return [json.loads(line) for line in lines]

    def table(self, topic: str) -> list[Row]:
        latest = {record["key"]: record.get("value") for record in self.records(topic)}
        return [json.loads(latest[key]) for key in sorted(latest) if latest[key]]

    def check(self) -> None:
        answer = self.answer(self.rows)
        until_equal(lambda: self.table("out"), answer, "the result")
        until_equal(lambda: self.table("all"), [{"n": sum(row["n"] for row in answer)}], "the total behind it")
        self.tombstones = [of["key"] for of in self.records("out") + self.records("all") if not of.get("value")]
        equal(set(), set(self.tombstones) - LAST_KEYS)
        if self.sends_events:
            least = ALWAYS_COUNTED if self.form == "notices" else 0
            due = {key for key, row in self.rows.items() if row["x"] >= least} - self.unsent
            sent = until_observed(self.sent_events, due.issubset, "each event has left")
            equal([], [key for key, count in Counter(sent).items() if count > 1 or key not in self.rows])

    def has_last_group(self, inputs: dict[int, Row]) -> bool:
        return any(row.get("g") == GROUPS - 1 for row in self.answer(inputs))

    def sent_events(self) -> list[int]:
        return sorted(json.loads(record["value"])["id"] for record in self.records("once"))

    def build(self) -> Row:
        with suppress(RequestError, OSError):
            return dict(json.loads(self.node.request("GET", f"pipelines/{self.name}/build")))
        return {}

    def kill(self, phase: str) -> None:
        if not isinstance(self.node, Workers):
            self.steps.append(f"killed while {phase}")
            self.outcomes[self.steps[-1]] += 1
            self.node.kill()
            self.node.start()

    def change(self, *command: str) -> bool:
        """Runs a command while records arrive, and may kill the node during its build. False if it is refused."""
        # If the chosen phase passes unseen, the kill comes in a later one.
        phases = PHASES[self.chance.randrange(len(PHASES) + 5) :]
        self.steps.append(" ".join(command))
        earlier = self.build().get("id")
        with ThreadPoolExecutor(1) as threads:
            running = threads.submit(self.node.attempt, *command)
            self.write()
            is_killed = False
            while phases and not isinstance(self.node, Workers) and not running.done() and not is_killed:
                build = self.build()
                if is_killed := build.get("id") != earlier and build.get("phase") in phases:
                    self.kill(build["phase"])
                time.sleep(0.01)
            done = running.result()
        if is_killed:
            eventually(lambda: self.build().get("phase") in ("done", "held", "failed", "aborted"), "the build ends")
            assert self.build()["phase"] in ("done", "held"), self.build()
        elif done.returncode != 0:
            self.check_refusal(done.stderr)
        return is_killed or done.returncode == 0

    def check_refusal(self, error: str) -> None:
        is_expiry = self.has_expired and any(loss in error for loss in EXPIRED)
        assert is_expiry or (self.has_replayed and REPLAYED in error), error
        self.steps.append(f"refused: {error.strip()}")
        self.outcomes["refused"] += 1
        self.outcomes["refused for expired input" if is_expiry else "refused for a replay"] += 1

    def edit(self) -> None:
        version = self.draw_version()
        flags = ["--rebuild"] if self.has_plugins() and not self.is_table else []
        is_held = self.chance.random() < 0.3
        self.steps.append(str(version))
        is_applied = self.change("apply", edit(self.node, self.file(version)), *flags, *["--hold"] * is_held)
        if is_applied and self.build().get("phase") == "held":
            self.write()
            if self.chance.random() < 0.3:
                self.kill("held")
            self.check()
            is_applied = self.chance.random() < 0.7
            self.steps.append("promote" if is_applied else "abort")
            self.node.run("pipeline", self.steps[-1], self.name)
        if is_applied:
            self.version = version

    def deploy(self, config: Row) -> None:
        self.steps.append(f"a bad deploy: {config}")
        self.node.run("plugin", "deploy", f"{self.name}/fix", "--config", json.dumps(config))
        self.write()

    def catch_up(self) -> None:
        self.node.request("POST", f"pipelines/{self.name}/flush")

    def deploy_and_roll_back(self) -> None:
        self.deploy(self.program(0, -7))
        assert self.change("plugin", "rollback", f"{self.name}/fix", "--rebuild")

    def reject_and_replay(self) -> None:
        """A bug rejects good records. Either the rollback or the replay must count them, but not both."""
        earlier = set(self.rows)
        self.deploy(self.program(*self.version[:2], rejected=".x % 3 > 0"))
        self.catch_up()
        # The letters of a table are withheld, and those of `dedupe` would return to its events.
        if self.is_table or self.form == "dedupe" or self.chance.random() < 0.6:
            assert self.change("plugin", "rollback", f"{self.name}/fix", "--rebuild")
            # A build sends no events, not even those that the bug has kept back.
            if self.form == "notices":
                self.unsent |= {key for key, row in self.rows.items() if key not in earlier and row["x"] % 3 > 0}
        else:
            self.steps.append("a rollback without a rebuild")
            self.node.run("plugin", "rollback", f"{self.name}/fix")
        self.replay()

    def replay(self) -> None:
        self.steps.append("dlq replay")
        done = self.node.attempt("dlq", "replay", f"{self.name}.dead")
        assert done.returncode == 0, done.stderr
        self.has_replayed = True
        self.outcomes["replays"] += 1

    def rebuild(self) -> None:
        since = ["--since", str(int(time.time() * 1000))] if self.chance.random() < 0.6 else []
        self.change("pipeline", "rebuild", self.chance.choice([self.name, f"{self.name}/s"]), *since)

    def take_checkpoint(self) -> None:
        self.steps.append("a checkpoint")
        kill_after = self.chance.random() * 0.3 if self.chance.random() < 0.3 else None
        with ThreadPoolExecutor(1) as threads:
            running = threads.submit(self.node.attempt, "pipeline", "checkpoint", "take", self.name)
            self.write()
            if kill_after and not isinstance(self.node, Workers) and wait([running], kill_after).not_done:
                self.kill("taking a checkpoint")
            else:
                assert running.result().returncode == 0, running.result().stderr

    def pause(self) -> None:
        self.steps.append("pause")
        # A build is impossible while events wait between paused stages.
        if self.sends_events:
            self.catch_up()
        self.node.run("pipeline", "pause", self.name)
        self.write()
        self.chance.choice([self.write, self.rebuild, self.take_checkpoint])()
        self.node.run("pipeline", "resume", self.name)

    def lose_input(self) -> None:
        self.steps.append("the input expires")
        self.catch_up()
        if isinstance(self.node, Workers):
            # On Kafka, a replay verifies each letter by its record, and stops if that has expired.
            group, topic = f"millstream-dlq-replay.{self.name}.dead", f"{self.name}.dead"
            self.node.run("group", "reset", group, "--topic", topic, "--to", "end", "--execute")
            self.has_replayed = True
        self.node.run("pipeline", "checkpoint", "take", self.name)
        expire(self.node, f"{self.name}.in")
        self.has_expired = True

    def take_step(self, step: Callable[[], None]) -> None:
        rows, tombstones, had_last_group = dict(self.rows), len(self.tombstones), self.has_last_group(self.rows)
        step()
        self.outcomes["steps"] += 1
        self.write()
        self.check()
        # Only a table can lose a group without an edit.
        if not self.is_table and had_last_group and self.has_last_group(rows):
            assert len(self.tombstones) == tombstones, "a key that both versions have has got a tombstone"

    def remains(self) -> list[str]:
        """Returns the topics, groups, metrics and files of builds."""
        files = [name for _, *names in os.walk(self.node.directory) for name in chain(*names)]
        others = [name for name in self.node.metrics().splitlines() + files if "build-" in name]
        return leftovers(self.node, self.name) + others

    def live(self) -> None:
        steps: list[Callable[[], None]] = [self.edit, self.edit, self.edit, self.rebuild]
        steps += [self.take_checkpoint, self.pause, self.replay]
        steps += [self.deploy_and_roll_back, self.reject_and_replay] if self.has_plugins() else []
        steps += [] if self.is_table else [self.lose_input]
        self.begin()
        self.check()
        for _ in range(STEPS):
            self.take_step(self.chance.choice(steps))
        until_equal(self.remains, [], "nothing of a build remains")
        self.node.run("pipeline", "delete", self.name)


def outcomes_of(seed: int) -> Counter[str]:
    """Runs one life. If it fails, or its node does, this prints the reason."""
    life, build = None, {}
    try:
        with PLATFORMS[PLATFORM]() as node:
            life = Life(node, seed)
            try:
                life.live()
            finally:
                build = life.build()
    except Exception:
        story = [*(life.steps if life else []), f"build: {build}", traceback.format_exc()]
        command = f"FIRST_SEED={seed} SEEDS=1 PLATFORM={PLATFORM} tests/connectors/run.sh random_lives"
        print("\n  ".join([f"seed {seed} has failed. To repeat it: {command}", *story]), flush=True)
        return Counter(life.outcomes if life else {}) + Counter(failed=1)
    return life.outcomes


def test_each_life_gives_the_answer_of_its_last_version() -> None:
    first, count = int(os.environ.get("FIRST_SEED", "1")), int(os.environ.get("SEEDS", "1" if IS_GATE else "12"))
    at_once = min(count, int(os.environ.get("LIVES_AT_ONCE", "3" if PLATFORM == "node" else "1")))
    outcomes = Counter(steps=0, refused=0, failed=0)
    # Each life has its own process, because a process keeps the ports of its nodes until it ends.
    with multiprocessing.get_context("fork").Pool(at_once, maxtasksperchild=1) as pool:
        for lived, of_life in enumerate(pool.imap_unordered(outcomes_of, range(first, first + count)), 1):
            outcomes.update(of_life)
            if lived % 50 == 0 or lived == count:
                print(f"{lived} lives: {dict(sorted(outcomes.items()))}", flush=True)
        pool.close()
        pool.join()
    times = os.times()
    print(f"{(times.children_user + times.children_system) / count:.1f} s of CPU time for each life")
    equal(0, outcomes["failed"])


if __name__ == "__main__":
    run_tests([test_each_life_gives_the_answer_of_its_last_version])
