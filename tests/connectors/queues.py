"""Sinks whose records the host schedules. The judge is the log of the mock service.

$LANGUAGES names the languages of `test_random_faults`, such as `builtin`. $SEED chooses its faults.
"""

import asyncio
import contextlib
import json
import os
import random
import time
from collections import Counter

from languages import build, project
from service import Service

from checks import IS_GATE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, kept, produce, values
from node import Node
from platforms import Cluster, Workers
from rebuilds import build_plugin, edit, run_json
from sql_lifecycle import refused

CHOOSY = """
import { Reject, Retry, send, sink } from "millstream-sdk";

export default sink({ config: { url: "string" } }, async (record, { url }) => {
  const { n } = record.json();
  if (n === 1 && record.attempt < 3) throw new Retry("not yet", { after: "1500ms" });
  while (n === 2) {}
  try {
    await fetch(url, { method: "POST", body: record.text() });
  } catch (error) {
    throw new Reject(`${error.response.status} ${await error.response.text()}`);
  }
  send({ json: { n, attempt: record.attempt } });
});
"""


class Judge:
    """A service that answers with `status_of` a record's field `n`, and notes its successes."""

    def __init__(self, status_of=lambda _: 200, seconds=lambda: 0.0):
        self.status_of = status_of
        self.seconds = seconds
        self.successes = []
        self.attempts = Counter()
        self.keys = set()
        self.service = Service(self.answer)

    async def answer(self, request):
        n = json.loads(request.body)["n"]
        self.attempts[n] += 1
        self.keys.add((request.target, n, request.headers["idempotency-key"]))
        await asyncio.sleep(self.seconds())
        status = self.status_of(n)
        if status == 200:
            self.successes.append(n)
        request.reply("why", status)

    def expect(self, numbers):
        expected = set(numbers)
        until_equal(lambda: set(self.successes) ^ expected, set(), "the difference of the successes")

    def check_order(self, keys):
        for key in range(keys):
            own = [n for n in self.successes if n % keys == key]
            equal(sorted(set(own)), list(dict.fromkeys(own)))
            equal(own[-1:], sorted(own)[-1:])

    def check_once(self):
        equal([], [n for n, count in Counter(self.successes).items() if count > 1])


def pipeline(name, judge, file="builtin:http-sink", **keys):
    url = judge.service.url
    return {
        "pipeline": name,
        "topics": {f"{name}.in": kept(3), f"{name}.dead": kept(1), f"{name}.out": kept(1)},
        "plugins": {"post": {"file": file, "config": {"url": url}, "grants": {"http": [url]}}},
        "sinks": {"s": {"from": f"{name}.in", "plugin": "post", "on_error": {"dead_letter": f"{name}.dead"}} | keys},
    }


def send(node, name, numbers, keys):
    produce(node, f"{name}.in", ((n % keys, {"n": n}) for n in numbers))


def letters(node, name):
    return sorted(row["n"] for row in values(node, f"{name}.dead"))


def waiting(node, name):
    listed = node.attempt("queue", "list", f"{name}/s", "--limit", "5000", "--json")
    return json.loads(listed.stdout) if listed.returncode == 0 else None


def order(node, *arguments):
    """An order fails while its partition moves. One that is accepted must be carried out."""
    eventually(lambda: node.attempt("queue", *arguments).returncode == 0, "the order is accepted")


def until_waiting(node, name, count):
    until_equal(lambda: (found := waiting(node, name)) is not None and [len(found)], [count], "the waiting records")


def test_a_failing_record_repeats_no_success_without_a_queue(node):
    judge = Judge(lambda n: 500 if n == 7 else 200, lambda: random.uniform(0.01, 0.05))
    node.apply(pipeline("plain", judge) | {"topics": {"plain.in": kept(1), "plain.dead": kept(1)}})
    send(node, "plain", range(600), 200)
    eventually(lambda: "waits for its record at offset 7" in json.dumps(node.status()), "the status names the record")
    node.run("pipeline", "pause", "plain")
    judge.status_of = lambda _: 200
    node.run("pipeline", "resume", "plain")
    judge.expect(range(600))
    judge.check_order(200)
    judge.check_once()


def test_only_the_key_of_a_failing_record_waits(node):
    judge = Judge(lambda n: 500 if n in (7, 8) else 200)
    file = pipeline("one", judge, queue={"retry": "1h"})
    node.apply(file)
    send(node, "one", range(900), 300)
    judge.expect(n for n in range(900) if n % 300 not in (7, 8))
    until_waiting(node, "one", 6)
    failed = [of for of in waiting(node, "one") if of["error"]]
    equal([("7", 1, True), ("8", 1, True)], sorted((of["key"], of["attempts"], "500" in of["error"]) for of in failed))
    if not isinstance(node, Workers):
        refused(node, "waiting records", "apply", edit(node, pipeline("one", judge)))
    node.kill()
    node.start()
    until_waiting(node, "one", 6)
    judge.status_of = lambda _: 200
    order(node, "reject", "one/s", "-p", str(failed[0]["partition"]), "--offset", str(failed[0]["offset"]))
    order(node, "retry", "one/s", "--key", failed[1]["key"])
    judge.expect(n for n in range(900) if n != int(failed[0]["key"]))
    until_waiting(node, "one", 0)
    until_equal(lambda: letters(node, "one"), [int(failed[0]["key"])], "the letters")
    judge.check_order(300)
    judge.check_once()


def test_an_order_outlasts_a_pause(node):
    judge = Judge(lambda n: 500 if n == 0 else 200)
    node.apply(pipeline("told", judge, queue={"retry": "1h"}))
    send(node, "told", range(3), 1)
    until_waiting(node, "told", 3)
    order(node, "reject", "told/s", "--all")
    node.run("pipeline", "pause", "told")
    node.run("pipeline", "resume", "told")
    until_equal(lambda: letters(node, "told"), [0, 1, 2], "the letters")


def test_an_outage_uses_no_attempts_and_a_bad_record_uses_all(node):
    judge = Judge(lambda _: 500)
    node.apply(pipeline("down", judge, queue={"retry": "100ms", "attempts": 3}))
    send(node, "down", range(2000), 2000)
    eventually(lambda: "all records fail" in json.dumps(node.status()), "the status names the outage")
    eventually(lambda: max(judge.attempts.values()) > 5, "more failures than attempts")
    assert len(judge.attempts) < 500, len(judge.attempts)
    judge.status_of = lambda n: 500 if n == 1999 else 200
    judge.expect(range(1999))
    until_equal(lambda: letters(node, "down"), [1999], "the letters")
    equal(3, judge.attempts[1999])
    judge.check_once()


def test_a_sink_starts_at_the_end_and_waits_for_the_time_of_a_record(node):
    judge = Judge()
    node.run("topic", "create", "due.in", "--partitions", "3", "--config", "retention.ms=-1")
    send(node, "due", range(10), 10)
    node.apply(pipeline("due", judge, start="end", queue={"not_before": "send_at"}))
    soon = time.time() + 3
    times = {10: int(soon * 1000), 11: "9999-12-31T23:59:59Z", 12: None, 13: "never"}
    produce(node, "due.in", ((n, {"n": n, "send_at": at}) for n, at in times.items()))
    judge.expect([10, 12])
    assert time.time() >= soon - 0.01
    until_waiting(node, "due", 1)
    until_equal(lambda: letters(node, "due"), [13], "the letters")
    node.run("pipeline", "pause", "due")
    run_json(node, "pipeline", "reset", "due", "--to", "end")
    node.run("pipeline", "resume", "due")
    until_waiting(node, "due", 0)


@not_in_gate
def test_a_sink_starts_at_a_time(node):
    judge = Judge()
    node.run("topic", "create", "since.in", "--partitions", "3", "--config", "retention.ms=-1")
    produce(node, "since.in", ((n, {"n": n, "at": 1000 * n}) for n in range(10)))
    file = pipeline("since", judge, start=f"@{PAST + 6000}")
    if not isinstance(node, Workers):
        refused(node, "is in the future", "apply", edit(node, pipeline("since", judge, start="2999-01-01T00:00Z")))
        assert f"from `start: @{PAST + 6000}`, 4 before its end" in node.run("plan", edit(node, file))
    node.apply(file)
    judge.expect(range(6, 10))


@not_in_gate
def test_a_handler_chooses_its_delay_reads_a_failure_and_crashes_alone(node):
    judge = Judge(lambda n: 500 if n == 3 else 200, lambda: 0.05)
    name = f"choosy-{type(node).__name__.lower()}"
    file = pipeline("own", judge, build_plugin(node, name, CHOOSY), queue={"attempts": 5}, to="own.out")
    file["plugins"]["post"]["limits"] = {"call_timeout_ms": 500}
    node.apply(file)
    send(node, "own", range(40), 40)
    until_equal(lambda: letters(node, "own"), [2, 3], "the letters")
    expected = [(n, 3 if n == 1 else 1) for n in range(40) if n not in (2, 3)]
    until_equal(lambda: sorted((of["n"], of["attempt"]) for of in values(node, "own.out")), expected, "the outputs")
    shown = node.run("dlq", "show", "own.dead")
    assert '500 "why"' in shown, shown


def test_a_partition_that_waits_does_not_stop_the_others(node):
    judge = Judge(lambda n: 500 if n == 0 else 200)
    node.apply(pipeline("held", judge))
    node.run("produce", "-t", "held.in", "-p", "0", stdin='{"n": 0}\n' + '{"n": -1}\n' * 40_000)
    eventually(lambda: judge.attempts[0] > 3, "the record fails")
    node.run("produce", "-t", "held.in", "-p", "1", stdin='{"n": 1}\n')
    eventually(lambda: 1 in judge.successes, "the other partition is read")
    node.run("pipeline", "pause", "held")


@not_in_gate
def test_a_partition_goes_on_after_its_queue_was_full(node):
    judge = Judge(lambda n: 500 if n == 0 else 200)
    node.apply(pipeline("full", judge, queue={"retry": "200ms", "bytes_max": "10KiB"}))
    send(node, "full", range(3000), 2)
    eventually(lambda: "bytes_max" in json.dumps(node.status()), "the status names the limit")
    judge.status_of = lambda _: 200
    judge.expect(range(3000))
    judge.check_order(2)
    judge.check_once()


def test_a_new_queue_has_no_old_records_and_takes_more_partitions(node):
    if isinstance(node, Workers):
        return
    judge = Judge(lambda n: 500 if n == 0 else 200)
    queued = pipeline("anew", judge, queue={"retry": "1500ms"})
    node.apply(queued)
    send(node, "anew", [0], 1)
    until_waiting(node, "anew", 1)
    node.run("apply", "--force", edit(node, pipeline("anew", judge)))
    judge.status_of = lambda _: 200
    node.run("topic", "alter", "anew.in", "--partitions", "5", "--force")
    queued["topics"]["anew.in"] = kept(5)
    node.apply(queued)
    send(node, "anew", range(1, 50), 50)
    until_waiting(node, "anew", 0)
    judge.expect(range(1, 50))


def test_webhook_posts_single_records(node):
    judge = Judge(lambda n: {3: 422, 4: 500}.get(n, 200))
    file = pipeline("hook", judge, "builtin:webhook", queue={"retry": "1h"})
    file["plugins"]["post"]["config"]["format"] = "value"
    node.apply(file)
    send(node, "hook", range(40), 20)
    judge.expect(set(range(40)) - {3, 4, 24})
    until_waiting(node, "hook", 2)
    until_equal(lambda: letters(node, "hook"), [3], "the letters")
    judge.check_once()


def test_a_case_lets_attempts_fail_and_time_pass(node):
    url = "https://hooks.example.com"
    case = {"name": "case", "config": {"url": url}, "http": [url], "output": []}
    case["queue"] = {"retry": ["1m", "1h"], "attempts": 3, "not_before": "at"}
    case["calls"] = [
        {"url": "*", "request_contains": "bad", "status": 500},
        {"url": "*", "status": 500, "times": 2},
        {"url": "*", "status": 200},
    ]
    values = [{"is": "good"}, {"is": "bad"}, {"at": "2035-01-02T00:00:00Z"}]
    case["input"] = [{"key": key, "value": value} for key, value in zip("abc", values, strict=True)]
    rejected = {"rejected": [{"index": 1, "reason": "3 attempt(s) have failed"}]}
    cases = [{"after": "1h", "waiting": 3}, {"after": "2h", "waiting": 1} | rejected, {"after": "1d"} | rejected]
    file = node.directory / "cases.json"
    file.write_text(json.dumps([case | more for more in [*cases, {"after": "1h"}]]))
    reports = json.loads(node.attempt("plugin", "test", "builtin:http-sink", str(file), "--json").stdout)
    wrong = "3 records wait, not 0; the last error is: the service answers 500 Internal Server Error"
    equal([[], [], [], [wrong]], [report.get("problems", []) for report in reports])


def live(node, language, file, has_kills):
    seed = int(os.environ.get("SEED", "1"))
    dice = random.Random(seed)
    name = f"{language}-{'killed' if has_kills else 'moved'}"
    bad = set(dice.sample(range(1200), 5))
    judge = Judge(lambda n: 400 if n in bad else dice.choice([200] * 8 + [500, 503]), lambda: dice.uniform(0, 0.02))
    applied = pipeline(name, judge, file, queue={"retry": ["100ms", "1500ms"]})
    node.apply(applied)
    for step, change in enumerate(["deploy", "rebalance", "kill", "deploy", "kill", "rebalance"]):
        send(node, name, range(200 * step, 200 * step + 200), 50)
        begun = len(judge.successes) + 40
        eventually(lambda begun=begun: len(judge.successes) >= begun, "the sink works")
        if change == "kill" and has_kills:
            node.kill()
            node.start()
        elif change == "rebalance":
            applied["sinks"]["s"]["parallelism"] = 2 + step // 5
        else:
            applied["plugins"]["post"]["config"]["url"] = f"{judge.service.url}/{step}"
        node.apply(applied)
    judge.expect(set(range(1200)) - bad)
    until_equal(lambda: letters(node, name), sorted(bad), "the letters")
    until_waiting(node, name, 0)
    judge.check_order(50)
    # All attempts at one request have the same idempotency key.
    equal(len({(target, n) for target, n, _ in judge.keys}), len(judge.keys))
    if not has_kills:
        judge.check_once()
    if not isinstance(node, Workers):
        node.run("pipeline", "pause", name)


def test_random_faults(node):
    for language in os.environ.get("LANGUAGES", "builtin" if IS_GATE else "builtin rust js python go").split():
        job = "queue" if language == "rust" else "posts"
        file = "builtin:http-sink" if language == "builtin" else build(node, project(node, language, job))
        for has_kills in (False, True):
            live(node, language, file, has_kills)


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    if not IS_GATE:
        for variable in ("CARGO_TARGET_DIR", "RUSTC_WORKSPACE_WRAPPER", "RUSTFLAGS"):
            os.environ.pop(variable, None)
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        # `project` enters the directory of the node, which is deleted afterwards.
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node, contextlib.chdir("."):
            run_tests(tests, node)


if __name__ == "__main__":
    main()
