"""A table's stage is edited, replaced or deleted, or loses its topics. Plain Python computes the results."""

import json

from changing_rows import builtin
from checks import chosen_platforms, equal, eventually, not_in_gate, run_tests, skip, until_equal
from key_columns import COLUMNS, SALES, TABLE, rows, send, sums, totals
from key_edits import KEY, candidate
from key_forms import EVENTS, expect_stop, pipeline
from node import Node
from platforms import Cluster, Workers

LATER = {n: {"shop": 9, "day": n % 2, "total": n} for n in range(100, 104)}
QUERY = {"sql": 'SELECT shop, day, sum(total) AS total FROM "@in" GROUP BY shop, day'}


class StartedWorkers(Workers):
    """A worker is ready before it applies its file. A late apply would create what a test has just deleted."""

    def __init__(self):
        super().__init__()
        self.variables["MILLSTREAM_LOG"] = "warn,millstream::audit=info"

    def start_worker(self, admin):
        super().start_worker(admin)
        self.workers[-1].wait_until_ready('path="/v1/pipelines" outcome="done"')


def at_least(total):
    return builtin("jq", program=f"select(.total >= {total})")


def selected(total, sales=SALES):
    return {n: sale for n, sale in sales.items() if sale["total"] >= total}


def expect_rows(node, topic, sales):
    until_equal(lambda: rows(node, topic), {str(n): sale for n, sale in sales.items()}, topic)


def expect_sums(node, topic, sales):
    def found():
        return {(row["shop"], row["day"]): row["total"] for row in rows(node, topic).values()}

    until_equal(found, dict(sums(sales)), topic)


def needs_force(node, file):
    done = node.attempt("plan", "--json", candidate(node, file))
    is_forced = json.loads(done.stdout)["pipelines"][0]["needs_force"]
    assert "table would be wrong" in done.stdout or not is_forced, done
    return is_forced


def filtered_totals(name, least, edition=2, **of_totals):
    stages = {"some": at_least(least), "totals": totals(KEY) | {"from": "@some"} | of_totals}
    return pipeline(name, stages, dict.fromkeys(["@in", "@other", "@some", "@totals"], TABLE), edition=edition)


def test_a_stage_that_becomes_a_copy_is_built(node):
    file = pipeline(
        "plain", {"out": at_least(900)}, dict.fromkeys(["@in", "@other", "@out", "@next"], TABLE), edition=2
    )
    node.apply(file)
    send(node, "plain.in", SALES.items())
    send(node, "plain.other", LATER.items())
    expect_rows(node, "plain.out", selected(900))
    for source, table, sales in (("in", "out", SALES), ("other", "out", LATER), ("other", "next", LATER)):
        file["stages"]["out"] = {"from": f"plain.{source}", "to": f"plain.{table}"}
        node.apply(file)
        expect_rows(node, f"plain.{table}", sales)
    node.run("pipeline", "delete", "plain")


@not_in_gate
def test_a_stage_stops_if_its_table_or_its_state_was_deleted(node):
    file, sales = filtered_totals("lost", 0), dict(SALES)
    node.apply(file)
    send(node, "lost.in", sales.items())
    expect_sums(node, "lost.totals", sales)
    for n, topic in zip(LATER, ["lost.totals", "__state.lost.totals", "lost.some"], strict=False):
        node.run("pipeline", "delete", "lost")
        node.run("topic", "delete", topic)
        node.apply(file)
        sales[n] = LATER[n]
        send(node, "lost.in", [(n, sales[n])])
        expect_stop(node, f"topic {topic} was deleted")
        before = {} if topic == "lost.totals" else {at: sale for at, sale in sales.items() if at != n}
        expect_sums(node, "lost.totals", before)
        node.run("pipeline", "rebuild", "lost" if topic == "lost.some" else "lost/totals")
        expect_rows(node, "lost.some", sales)
        expect_sums(node, "lost.totals", sales)
    node.run("pipeline", "delete", "lost")
    for topic in ("lost.in", "lost.some", "__state.lost.totals", "__state.lost.totals.by"):
        node.run("topic", "delete", topic)
    node.apply(file)
    send(node, "lost.in", LATER.items())
    expect_rows(node, "lost.some", LATER)
    expect_stop(node, "its state in topic __state.lost.totals was deleted")
    node.run("pipeline", "rebuild", "lost/totals")
    expect_sums(node, "lost.totals", LATER)
    node.run("pipeline", "delete", "lost")


@not_in_gate
def test_a_running_stage_stops_if_its_table_is_created_again(node):
    for name, stage, remedy in (
        ("anew1", totals(KEY), "rebuild"),
        ("anew2", totals(KEY), "reset"),
        ("anew3", totals(KEY), "acknowledge"),
        ("anew4", QUERY, "apply"),
    ):
        file = pipeline(name, {"totals": stage}, {"@in": EVENTS | {"columns": COLUMNS}, "@totals": TABLE}, edition=2)
        node.apply(file)
        send(node, f"{name}.in", SALES.items())
        expect_sums(node, f"{name}.totals", SALES)
        node.run("topic", "delete", f"{name}.totals")
        node.run("topic", "create", f"{name}.totals", "--partitions", "3", "--config", "cleanup.policy=compact")
        expect_stop(node, "was deleted with the rows that it has written")
        assert "must be computed again" in node.attempt("pipeline", "checkpoint", "take", name).stderr
        if remedy == "apply":
            node.apply(file)
        elif remedy == "reset":
            for words in (["pause"], ["reset", "--to", "beginning"], ["resume"]):
                node.run("pipeline", *words, name)
        else:
            node.run("pipeline", remedy, f"{name}/totals")
        send(node, f"{name}.in", LATER.items())
        expect_sums(node, f"{name}.totals", LATER if remedy == "acknowledge" else SALES | LATER)
        assert "build" not in node.run("plan", candidate(node, file)), "the next apply would build again"
        node.run("pipeline", "delete", name)


@not_in_gate
def test_totals_start_over_with_new_topics_only_if_their_pipeline_was_deleted(node):
    file = pipeline("over", {"totals": totals(["shop"])}, {"@totals": TABLE}, edition=2)

    def begin_again(sales):
        for topic in ("over.in", "over.totals"):
            node.run("topic", "delete", topic)
        node.apply(file)
        send(node, "over.in", sales.items())

    node.apply(file)
    send(node, "over.in", SALES.items())
    node.run("pipeline", "flush", "over")
    node.run("pipeline", "delete", "over")
    eventually(lambda: node.attempt("topic", "describe", "__by.over.totals").returncode, "its shuffle is deleted")
    file["stages"]["totals"] |= totals(KEY)
    begin_again(SALES)
    expect_sums(node, "over.totals", SALES)
    begin_again(LATER)
    expect_stop(node, "was deleted with the rows that it has written")
    node.run("pipeline", "rebuild", "--force", "over")
    expect_sums(node, "over.totals", LATER)
    node.run("pipeline", "delete", "over")


@not_in_gate
def test_a_stage_stops_if_its_shuffle_was_deleted_with_records(node):
    file = pipeline("waits", {"totals": totals(KEY)}, {"@totals": TABLE}, edition=2)
    node.apply(file)
    send(node, "waits.in", SALES.items())
    expect_sums(node, "waits.totals", SALES)
    node.run("pipeline", "pause", "waits/totals")
    send(node, "waits.in", LATER.items())

    def lag():
        return next(of["lag"] for of in node.status()["stages"] if (of["pipeline"], of["stage"]) == ("waits", "totals"))

    eventually(lag, "records wait in the shuffle")
    node.run("pipeline", "delete", "waits")
    node.run("topic", "delete", "__by.waits.totals")
    node.apply(file)
    expect_stop(node, "perhaps with records that it had not processed")
    node.run("pipeline", "rebuild", "waits")
    expect_sums(node, "waits.totals", SALES | LATER)
    node.run("pipeline", "delete", "waits")


@not_in_gate
def test_a_query_stops_if_its_state_is_deleted_behind_its_workers(node):
    if not isinstance(node, Workers):
        skip("a state that is deleted under an applied pipeline", "Millstream's brokers refuse that")
        return
    file = pipeline("behind", {"totals": QUERY}, {"@in": EVENTS | {"columns": COLUMNS}, "@totals": TABLE}, edition=2)
    node.apply(file)
    send(node, "behind.in", SALES.items())
    expect_sums(node, "behind.totals", SALES)
    node.stop()
    node.run("topic", "delete", "__state.behind.totals")
    node.apply(file)
    send(node, "behind.in", [(100, SALES[1])])
    expect_stop(node, "its state in topic __state.behind.totals was deleted")
    node.run("pipeline", "rebuild", "behind")
    expect_sums(node, "behind.totals", SALES | {100: SALES[1]})
    node.run("pipeline", "delete", "behind")


@not_in_gate
def test_totals_of_events_take_their_rows_along_and_do_not_return_with_an_edit(node):
    file = pipeline("event", {"totals": totals(KEY)}, {"@totals": TABLE, "@next": TABLE}, edition=2)
    node.apply(file)
    send(node, "event.in", SALES.items())
    expect_sums(node, "event.totals", SALES)
    stage = file["stages"]["totals"]
    stage["to"] = "event.next"
    node.apply(file)
    expect_sums(node, "event.next", SALES)
    node.run("pipeline", "delete", "event")
    other_sum = {"config": stage["config"] | {"values": {"n": "count", "total": {"sum": "day"}}}}
    edits = [file | {"stages": {"totals": stage | edit}} for edit in ({}, other_sum, {"to": "event.totals"})]
    equal([False, True, True], [needs_force(node, edit) for edit in edits])


@not_in_gate
def test_a_join_stops_if_its_input_got_other_columns_while_it_was_deleted(node):
    def write(by):
        stages = {"a": totals(by), "b": totals(by[::-1])}
        node.apply_beside(pipeline("sides", stages, dict.fromkeys(["@a", "@b"], TABLE), edition=2))

    def expect(by):
        def found():
            pairs = [(row["a"], row["b"]) for row in rows(node, "gone.both").values()]
            return sorted((a["shop"], a.get("day"), a["total"], a == b) for a, b in pairs)

        groups = sums({n: sale | {"day": sale["day"] if "day" in by else None} for n, sale in SALES.items()})
        until_equal(found, sorted((*group, total, True) for group, total in groups.items()), f"the pairs by {by}")

    both = builtin("join", topics={"a": "sides.a", "b": "sides.b"}) | {"from": ["sides.a", "sides.b"]}
    file = pipeline("gone", {"both": both}, {"@both": TABLE}, edition=2)
    write(KEY)
    send(node, "sides.in", SALES.items())
    for _ in range(2):
        node.apply(file)
        expect(KEY)
        node.run("pipeline", "flush", "gone")
        node.run("pipeline", "delete", "gone")
    write(["shop"])
    until_equal(lambda: [len(rows(node, f"sides.{side}")) for side in "ab"], [4, 4], "the totals by shop")
    node.apply(file)
    expect_stop(node, "to inputs with other keys")
    expect(KEY)
    node.run("pipeline", "rebuild", "gone/both")
    expect(["shop"])
    node.run("pipeline", "delete", "gone")
    node.delete_beside("sides")


@not_in_gate
def test_a_table_does_not_mix_the_rows_of_a_removed_stage_with_new_ones(node):
    def renamed(least, name):
        file = filtered_totals("mixed", least)
        file["stages"][name] = file["stages"].pop("some")
        return file

    node.apply(filtered_totals("mixed", 0))
    send(node, "mixed.in", SALES.items())
    expect_sums(node, "mixed.totals", SALES)
    heir = filtered_totals("mixed", 0)
    heir["stages"]["heir"] = heir["stages"].pop("totals") | {"from": "mixed.other"}
    assert needs_force(node, heir)
    few = renamed(900, "few")
    assert needs_force(node, few)
    few["stages"]["few"]["was"] = "some"
    assert not needs_force(node, few)
    node.run("pipeline", "delete", "mixed")
    copy = filtered_totals("mixed", 0)
    copy["stages"]["totals"] = {"from": "mixed.some", "to": "mixed.totals"}
    edits = [filtered_totals("mixed", 0), filtered_totals("mixed", 900, edition=1), filtered_totals("mixed", 900)]
    edits += [filtered_totals("mixed", 0, **{"from": "@other"}), copy]
    equal([False, False, True, True, True], [needs_force(node, edit) for edit in edits])
    node.run("apply", "--force", candidate(node, filtered_totals("mixed", 900)))
    node.run("pipeline", "rebuild", "mixed")
    expect_sums(node, "mixed.totals", selected(900))
    node.run("apply", "--force", candidate(node, renamed(0, "all")))
    assert needs_force(node, filtered_totals("mixed", 900)), "it returns to a table that another stage has written"
    node.run("pipeline", "delete", "mixed")


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": StartedWorkers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
