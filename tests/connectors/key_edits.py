"""A writer changes the columns of its key while joins read its table. Plain Python computes the results."""

from collections import Counter

from checks import chosen_platforms, equal, not_in_gate, run_tests, until_equal
from key_columns import SALES, TABLE, rows, send, sums, totals
from key_forms import EVENTS, apply, by_time, join, pipeline
from node import Node
from platforms import Cluster, Workers

KEY = ["shop", "day"]


def writer(name, by, edition):
    topics = {f"{name}.in": EVENTS, f"{name}.totals": TABLE}
    stage = totals(by) | {"from": f"{name}.in", "to": f"{name}.totals"}
    return {"pipeline": f"{name}_writer", "edition": edition, "topics": topics, "stages": {"totals": stage}}


def write_by(node, name, by, edition):
    """Applies the writer, and waits until its table has the totals of all sales."""
    expected = Counter()
    for sale in SALES.values():
        expected[tuple(sale[field] for field in by)] += sale["total"]

    def found():
        values = rows(node, f"{name}.totals").values()
        return sorted(((tuple(row.get(field) for field in by), row["total"]) for row in values), key=str)

    node.apply_beside(writer(name, by, edition))
    if not node.records(f"{name}.in"):
        send(node, f"{name}.in", SALES.items())
    until_equal(found, sorted(expected.items(), key=str), f"the totals by {by}")


def test_edition_2_refuses_another_order_of_the_columns(node):
    def refusal(by, edition=2):
        file = pipeline("moved", {"totals": totals(by)}, {"@totals": TABLE}, edition=edition)
        done = node.attempt("validate", node.write(file))
        assert done.returncode == 0 or "has had the key (shop, day)" in done.stdout + done.stderr, done
        return done.returncode != 0

    for by in (KEY, ["shop"]):
        apply(node, "moved", {"totals": totals(by)}, {"@totals": TABLE}, edition=2)
        equal([True, False, False], [refusal(KEY[::-1]), refusal(KEY), refusal(KEY[::-1], edition=1)])
    node.run("pipeline", "delete", "moved")


@not_in_gate
def test_a_join_passes_the_rows_that_had_other_columns(node):
    stages = {
        "own": totals(KEY),
        "keys": join("own", "totals"),
        "foreign": join("later", "totals", by={"a": KEY}),
        "timed": by_time("later", "totals", (KEY, "$key"), within="1h"),
    }
    for edition in (1, 2):
        name = f"columns{edition}"
        for by in (["shop"], KEY):
            write_by(node, name, by, edition)
        apply(node, name, stages, {"@later": TABLE, "@totals": TABLE}, edition=edition)
        send(node, f"{name}.later", SALES.items())

        def found(topic):
            pairs = [(row["a"], row["b"]) for row in rows(node, topic).values()]
            return {(a["shop"], a["day"]): (b["shop"], b["day"], b["total"]) for a, b in pairs}

        expected = {group: (*group, total) for group, total in sums(SALES).items()}
        for stage in ("keys", "foreign", "timed"):
            until_equal(lambda of=f"{name}.{stage}": found(of), expected, stage)
        node.delete_beside(f"{name}_writer")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_foreign_key_passes_the_rows_that_had_more_columns(node):
    for by in (KEY, ["shop"]):
        write_by(node, "fewer", by, 2)
    stages = {"foreign": join("later", "totals", by={"a": "shop"})}
    apply(node, "fewer", stages, {"@later": TABLE, "@totals": TABLE}, edition=2)
    send(node, "fewer.later", SALES.items())
    of_shop = {row["shop"]: row for row in rows(node, "fewer.totals").values()}
    expected = {str(n): {"a": sale, "b": of_shop[sale["shop"]]} for n, sale in SALES.items()}
    until_equal(lambda: rows(node, "fewer.foreign"), expected, "the foreign keys")
    node.delete_beside("fewer_writer")
    node.run("pipeline", "delete", "fewer")


@not_in_gate
def test_a_reader_knows_of_other_columns_before_their_rows_are_written(node):
    write_by(node, "told", KEY, 2)
    apply(node, "told", {"own": totals(KEY), "keys": join("own", "totals")}, {"@totals": TABLE}, edition=2)
    until_equal(lambda: len(rows(node, "told.keys")), len(sums(SALES)), "the pairs")
    write_by(node, "told", ["shop"], 2)
    status = node.attempt("status").stdout
    assert "has other columns now" in status, status
    node.delete_beside("told_writer")
    node.run("pipeline", "delete", "told")


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
