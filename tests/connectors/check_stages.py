"""A part that can't check inserts filters a compacted topic. Results behind it are right until a row changes.

$PLATFORMS chooses among `node`, `cluster` and `workers`. The gate has only the node.
"""

import itertools
import json
import subprocess

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from brokers import Brokers
from captured import Row
from checks import WAIT_MAX, chosen_platforms, equal, eventually, not_in_gate, run_tests
from inserted_rows import (
    ABOVE_0,
    CHANGED,
    COMPACTING,
    HOUR_MS,
    HOURLY,
    ROWS,
    behind,
    compacted,
    counts,
    on_rows,
    raise_level,
    sizes,
)
from joins import builtin, kept, produce, values
from lifecycle import COUNT, expect_failure, pipeline, reset, stages
from node import Node
from platforms import Cluster, Workers
from table_edges import expect
from team_slots import secure

WINDOWS = HOURLY | {"idle": "never"}
DROPPED_UPDATE = (1, {"g": 0, "at": HOUR_MS})
PASSING = sum(sizes(ROWS, 1))


def behind_view(name: str, stage: Row) -> Row:
    file = on_rows(name, stage)
    file["views"] = {f"{name}.shown": ABOVE_0 | {"from": f"{name}.in"}}
    file["stages"]["s"]["from"] = f"{name}.shown"
    return file


def writer(name: str, source: str, stage: Row) -> Row:
    return pipeline(name, source, stage) | {"topics": {source: compacted(3), name: kept(2)}}


def check_of(node: Node, name: str) -> str:
    (check,) = [f"{name}/{of['stage']}" for of in stages(node, name) if of["stage"].startswith("check-")]
    return check


def expect_wait(node: Node, name: str) -> None:
    eventually(lambda: "not checked for changes yet" in str(stages(node, name)), "the stage waits for its check")


def test_windows_count_rows_behind_an_at_least_once_stage(node: Node) -> None:
    node.apply(behind("least", ABOVE_0 | {"delivery": "at-least-once"}, WINDOWS))
    produce(node, "least.in", ROWS)
    equal(sizes(ROWS, 1), counts(node, "least"))
    node.kill()
    node.start()
    produce(node, "least.in", [DROPPED_UPDATE])
    expect_failure(node, "least", CHANGED)


def test_windows_count_rows_behind_a_view(node: Node) -> None:
    node.apply(behind_view("viewed", WINDOWS))
    produce(node, "viewed.in", ROWS)
    equal(sizes(ROWS, 1), counts(node, "viewed"))
    reset(node, "viewed")
    equal(sorted(sizes(ROWS, 1) * 2), counts(node, "viewed"))
    produce(node, "viewed.in", [(1, None)])
    assert CHANGED in node.attempt("pipeline", "flush", "viewed").stderr


def test_no_total_counts_a_change_before_the_check_stops(node: Node) -> None:
    file = behind_view("held", COUNT)
    node.apply(file)
    produce(node, "held.in", ROWS)
    expect(node, "held", {"[]": {"n": PASSING}})
    # The check keeps its keys when the stage is renamed.
    file["stages"] = {"t": file["stages"]["s"] | {"was": "s"}}
    node.apply(file)
    check = check_of(node, "held")
    node.run("pipeline", "pause", check)
    produce(node, "held.in", ROWS[1:2])
    expect_wait(node, "held")
    node.run("pipeline", "resume", check)
    expect_failure(node, "held", CHANGED)
    equal({"n": PASSING}, values(node, "held")[-1])
    file["stages"]["t"]["read"] = "events"
    node.apply(file)
    expect(node, "held", {"[]": {"n": PASSING + 1}})
    equal(["held.shown", "t", "t.by"], sorted(of["stage"] for of in stages(node, "held")))


def test_windows_count_rows_behind_other_pipelines(node: Node) -> None:
    by_key = builtin("aggregate", window="1h", values={"n": "count"}) | {"idle": "never"}
    windows = pipeline("far", "far.keyed", by_key)
    node.apply(writer("far.open", "far.in", ABOVE_0))
    node.apply(pipeline("far.keyed", "far.open", builtin("rekey", by="g")) | {"topics": {"far.keyed": kept(4)}})
    produce(node, "far.in", ROWS)
    node.apply(windows)
    equal(sizes(ROWS, 1), counts(node, "far"))
    # The rows now come from a topic that nothing checks.
    node.apply(writer("far.open", "far.new", ABOVE_0))
    expect_failure(node, "far", "apply its file again")
    node.apply(windows)
    produce(node, "far.new", [(key, row | {"at": 2 * HOUR_MS}) for key, row in ROWS])
    equal(sorted(sizes(ROWS, 1) * 2), counts(node, "far"))
    node.run("pipeline", "delete", "far.open")
    node.apply(windows)
    produce(node, "far.new", [DROPPED_UPDATE])
    expect_failure(node, "far", CHANGED)
    equal(["running"], [of["state"] for of in stages(node, "far.keyed")])


def test_a_reset_lets_no_change_pass_a_check(node: Node) -> None:
    file = behind_view("back", COUNT)
    file["topics"]["back.in"] = compacted(1)
    node.apply(file)
    produce(node, "back.in", [(key, {"g": 1}) for key in range(3)])
    expect(node, "back", {"[]": {"n": 3}})
    check = check_of(node, "back")
    node.run("pipeline", "pause", check)
    node.run("pipeline", "reset", check, "--to", "2", "--force")
    node.run("pipeline", "resume", check)
    produce(node, "back.in", [(0, {"g": 1})])
    expect_failure(node, "back", CHANGED)
    node.run("pipeline", "pause", "back")
    assert "count it as a new row" in node.attempt("pipeline", "reset", check, "--to", "end").stderr
    assert "check-" not in node.run("pipeline", "reset", "back", "--to", "end")
    node.run("pipeline", "resume", "back")
    expect_failure(node, "back", CHANGED)
    equal({"n": 3}, values(node, "back")[-1])


def test_an_edit_releases_no_change_that_a_check_holds_back(node: Node) -> None:
    total = pipeline("edit", "edit.open", COUNT)
    node.apply(writer("edit.open", "edit.in", ABOVE_0))
    node.apply(total)
    produce(node, "edit.in", [(0, {"g": 1})])
    expect(node, "edit", {"[]": {"n": 1}})
    produce(node, "edit.in", [(0, {"g": 1})])
    expect_wait(node, "edit")
    node.run("pipeline", "delete", "edit.open")
    assert "could count an update as a new row" in node.attempt("apply", node.write(total)).stderr
    equal([{"n": 1}], values(node, "edit"))
    total["stages"]["s"]["read"] = "events"
    node.apply(total)
    expect(node, "edit", {"[]": {"n": 2}})


def test_a_compacted_topic_on_the_way_is_checked_too(node: Node) -> None:
    file = writer("way.latest", "way.in", builtin("rekey", by="g"))
    file["topics"]["way.latest"] = compacted(2)
    node.apply(file)
    node.apply(pipeline("way", "way.latest", COUNT))
    produce(node, "way.in", [(key, {"g": key}) for key in range(3)])
    expect(node, "way", {"[]": {"n": 3}})
    produce(node, "way.in", [(3, {"g": 0})])
    expect_failure(node, "way", CHANGED)
    equal({"n": 3}, values(node, "way")[-1])


def test_commands_without_a_node_end_at_a_change(node: Node) -> None:
    file = behind_view("alone", COUNT)
    file["sources"] = {"lines": builtin("stdin", key_separator="=") | {"to": "alone.in"}}
    file["sinks"] = {"print": {"plugin": "builtin:stdout", "from": "alone"}}
    path = node.write(file)
    for second, is_change in [("b", False), ("a", True)]:
        keys = ("a", second)
        lines = "".join(key + '={"g":1}\n' for key in keys)
        ran = subprocess.run(
            [node.program, "run", path, "--until-end"], input=lines, capture_output=True, text=True, timeout=WAIT_MAX
        )
        assert (CHANGED in ran.stderr, '{"n":2}' in ran.stdout) == (is_change, not is_change), ran
        case = {"name": second, "input": {"alone.in": [{"key": key, "value": {"g": 1}} for key in keys]}}
        case["output"] = {"alone": [{"value": {"n": n}} for n in (1, 2)]}
        (node.directory / "alone.test.yaml").write_text(json.dumps([case]))
        tested = node.attempt("test", path)
        assert (CHANGED in tested.stdout + tested.stderr, tested.returncode != 0) == (is_change, is_change), tested


@not_in_gate
def test_a_change_stays_held_back_when_retention_deletes_it(node: Node) -> None:
    file = writer("cut.open", "cut.in", ABOVE_0)
    file["topics"]["cut.in"] = {"config": {"cleanup.policy": "compact,delete"}}
    node.apply(file)
    node.apply(pipeline("cut", "cut.open", COUNT))
    produce(node, "cut.in", [(0, {"g": 1})])
    expect(node, "cut", {"[]": {"n": 1}})
    produce(node, "cut.in", [(0, {"g": 1})])
    expect_failure(node, "cut", CHANGED)
    expect_wait(node, "cut")
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    for deleted in admin.delete_records([TopicPartition("cut.in", 0, 2)]).values():
        deleted.result()
    node.kill()
    node.start()
    expect_failure(node, "cut", "could count a row that has changed")
    expect_wait(node, "cut")
    equal([{"n": 1}], values(node, "cut"))
    node.run("pipeline", "acknowledge", "cut")
    expect(node, "cut", {"[]": {"n": 2}})


@not_in_gate
def test_a_check_stops_if_compaction_has_hidden_a_change(_: Node) -> None:
    def is_compacted() -> bool:
        # Only a new record ends the newest segment.
        produce(node, "in", [(next(new_keys), {"g": 0})])
        return [key for key, _ in node.records("in")].count("0") == 1

    new_keys = itertools.count(1)
    with Node(COMPACTING) as node:
        node.apply(writer("open", "in", ABOVE_0))
        for _version in range(2):
            produce(node, "in", [(0, {"g": 1})])
            node.run("pipeline", "flush", "open")
        eventually(is_compacted, "the first version is removed")
        node.apply(pipeline("late", "open", COUNT))
        expect_failure(node, "late", "could count a row that has changed")
        expect_wait(node, "late")
        equal([], node.records("late"))
        node.run("pipeline", "acknowledge", "late")
        expect(node, "late", {"[]": {"n": 2}})


@not_in_gate
def test_totals_from_before_plans_continue_behind_a_view(_: Node) -> None:
    file = behind_view("old", COUNT)
    with Node({"cluster.level.max": "3"}) as node:
        node.apply(file)
        produce(node, "old.in", ROWS[:100])
        expect(node, "old", {"[]": {"n": sum(sizes(ROWS[:100], 1))}})
        raise_level(node, 4)
        assert "needs cluster level 5" in node.attempt("apply", node.write(file)).stderr
        raise_level(node, 5)
        node.apply(file)
        produce(node, "old.in", ROWS[100:])
        expect(node, "old", {"[]": {"n": PASSING}})
        produce(node, "old.in", [DROPPED_UPDATE])
        expect_failure(node, "old", CHANGED)


@not_in_gate
def test_a_check_reads_no_topic_that_its_team_may_not_read(_: Node) -> None:
    def log_in(user: str) -> None:
        node.run("login", "--user", user, "--password-file", str(node.directory / "secrets" / user))

    with Brokers(1) as brokers:
        node = brokers.node
        secure(brokers)
        allow = ["acl", "add", "--allow-principal", "User:alice"]
        node.run(*allow, "--resource-pattern-type", "prefixed", "--group", "shop.")
        node.apply(writer("shop.open", "bank.secret", ABOVE_0) | {"pipeline": "bank.filter"})
        file = node.write(pipeline("shop.count", "shop.open", COUNT))
        log_in("alice")
        for command in ("validate", "plan", "apply"):
            answer = node.attempt(command, "--json", file)
            assert "bank.secret" not in answer.stdout + answer.stderr, answer
        assert "must check there that none changes" in answer.stdout + answer.stderr, answer
        log_in("admin")
        node.run(*allow, "--operation", "read", "--topic", "bank.secret")
        log_in("alice")
        node.run("apply", file)
        produce(node, "bank.secret", ROWS)
        expect(node, "shop.count", {"[]": {"n": PASSING}})


def main() -> None:
    # Workers have no views, and plan without other pipelines.
    of_workers = [test_windows_count_rows_behind_an_at_least_once_stage]
    of_cluster = [
        *of_workers,
        test_windows_count_rows_behind_a_view,
        test_no_total_counts_a_change_before_the_check_stops,
        test_windows_count_rows_behind_other_pipelines,
        test_a_reset_lets_no_change_pass_a_check,
        test_an_edit_releases_no_change_that_a_check_holds_back,
        test_a_compacted_topic_on_the_way_is_checked_too,
    ]
    of_node = [
        *of_cluster,
        test_commands_without_a_node_end_at_a_change,
        test_a_change_stays_held_back_when_retention_deletes_it,
        test_a_check_stops_if_compaction_has_hidden_a_change,
        test_totals_from_before_plans_continue_behind_a_view,
        test_a_check_reads_no_topic_that_its_team_may_not_read,
    ]
    platforms = {"node": (Node, of_node), "cluster": (Cluster, of_cluster), "workers": (Workers, of_workers)}
    for name in chosen_platforms():
        print(f"on the {name}:", flush=True)
        platform, tests = platforms[name]
        with platform() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
