"""A writer changes the columns of its key while joins and lookups read its table. Plain Python computes the results."""

import json
from collections import Counter

from changing_rows import builtin
from checks import chosen_platforms, equal, not_in_gate, run_tests, until_equal
from key_columns import COLUMNS, SALES, TABLE, rows, send, sums, totals
from key_forms import EVENTS, apply, by_time, expect_stop, join, pipeline, results
from node import Node
from platforms import Cluster, Workers

KEY = ["shop", "day"]


def writer(name, by, edition):
    topics = {f"{name}.in": EVENTS, f"{name}.totals": TABLE}
    stage = totals(by) | {"from": f"{name}.in", "to": f"{name}.totals"}
    return {"pipeline": f"{name}_writer", "edition": edition, "topics": topics, "stages": {"totals": stage}}


def candidate(node, file):
    """Writes a file under another name than the applied one, which workers would apply as soon as it changes."""
    path = node.directory / "candidate.yaml"
    path.write_text(json.dumps(file))
    return str(path)


def write_by(node, name, by, edition):
    """Applies the writer, and waits until its table has the totals of all sales."""
    expected = Counter()
    for sale in SALES.values():
        expected[tuple(sale.get(field) for field in by)] += sale["total"]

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
        done = node.attempt("validate", candidate(node, file))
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


@not_in_gate
def test_a_pipeline_keeps_the_order_of_the_one_whose_topic_it_takes_over(node):
    write_by(node, "heir", KEY, 2)
    node.delete_beside("heir_writer")
    apply(node, "heir", {"copy": {}}, {"@totals": TABLE}, edition=2)
    file = pipeline("heir", {"totals": totals(KEY[::-1])}, {"@totals": TABLE}, edition=2)
    done = node.attempt("validate", candidate(node, file))
    assert done.returncode != 0 and "has had the key (shop, day)" in done.stdout + done.stderr, done
    node.run("pipeline", "delete", "heir")


def lookup(by=None):
    stage = builtin("enrich", table="t") | {"from": "@later", "tables": {"t": "@totals"}}
    return stage | ({"by": by} if by else {})


BY_SHOP = lookup() | {"config": {"table": "t", "by": "shop"}}


def found_totals(node, name):
    return Counter((row["shop"], row["day"], row["t"] and row["t"]["total"]) for _, row in results(node, f"{name}.out"))


@not_in_gate
def test_a_lookup_stops_while_its_table_has_other_columns(node):
    absent = {"shop": 99, "day": 99}
    once = Counter((sale["shop"], sale["day"], sums(SALES).get((sale["shop"], sale["day"]))) for sale in SALES.values())
    once[99, 99, None] += 1
    for edition in (1, 2):
        name, topics = f"look{edition}", {"@later": EVENTS, "@totals": TABLE}
        write_by(node, name, KEY, edition)
        apply(node, name, {"out": lookup(KEY)}, topics, edition=edition)
        send(node, f"{name}.later", [*SALES.items(), (99, absent)])
        until_equal(lambda name=name: found_totals(node, name), once, "the lookups")
        write_by(node, name, ["shop"], edition)
        send(node, f"{name}.later", [*SALES.items(), (99, absent)])
        expect_stop(node, "has other columns now")
        equal(once, found_totals(node, name))
        write_by(node, name, KEY, edition)
        apply(node, name, {"out": lookup(KEY)}, topics, edition=edition)
        until_equal(lambda name=name: found_totals(node, name), once + once, "the lookups after the rollback")
        node.delete_beside(f"{name}_writer")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_lookup_stops_at_a_key_that_can_never_match(node):
    query = {"sql": 'SELECT shop, day, sum(total) AS total FROM "@in" GROUP BY shop, day'}
    cases = [(1, totals("shop"), lookup(KEY)), (1, totals(KEY), lookup([*KEY, "total"]))]
    cases += [(2, totals(KEY), lookup("shop")), (2, query, lookup("shop")), (2, query, lookup())]
    cases += [(2, totals(KEY), BY_SHOP), (1, {"by": "shop"}, lookup(KEY))]
    for at, (edition, writer, reader) in enumerate(cases):
        name = f"unfit{at}"
        topics = {"@in": EVENTS | {"columns": COLUMNS}, "@later": EVENTS, "@totals": TABLE}
        apply(node, name, {"totals": writer, "out": reader}, topics, edition=edition)
        send(node, f"{name}.in", SALES.items())
        node.run("pipeline", "flush", name)
        send(node, f"{name}.later", SALES.items())
        expect_stop(node, "can never match the key (shop")
        equal([], node.records(f"{name}.out"))
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_lookup_passes_the_keys_that_may_be_meant(node):
    """Its input has older rows with fewer columns, its table holds whole keys, or it looks a field up."""
    for edition in (1, 2):
        name = f"meant{edition}"
        for by in (["shop"], KEY):
            write_by(node, name, by, edition)
        stages = {
            "days": totals(KEY),
            "shops": totals("shop"),
            "pairs": builtin("jq", program="select(.shop > 0) | {pair: [.shop, .day]}"),
            "whole": {"from": "@pairs", "by": "pair"},
        }
        topics = {f"@{table}": TABLE for table in ("totals", "days", "shops", "whole")}
        apply(node, name, stages, topics, edition=edition)
        node.run("pipeline", "flush", name)
        readers = {"key": (lookup(), "days"), "field": (BY_SHOP, "shops"), "of_whole": (lookup(), "whole")}
        for reader, (stage, table) in readers.items():
            stages[reader] = stage | {"from": "@totals", "tables": {"t": f"@{table}"}}
        apply(node, name, stages, topics | {f"@{reader}": TABLE for reader in readers}, edition=edition)
        node.delete_beside(f"{name}_writer")
        node.run("pipeline", "flush", name)
        for reader in readers:
            found = {(row["shop"], row["day"]): bool(row["t"]) for row in rows(node, f"{name}.{reader}").values()}
            equal({group: reader != "of_whole" or group[0] > 0 for group in sums(SALES)}, found)
        node.run("pipeline", "delete", name)


def refusal_of(node, file):
    done = node.attempt("validate", candidate(node, file))
    return done.stdout + done.stderr if done.returncode else ""


@not_in_gate
def test_a_new_reader_knows_the_columns_of_a_deleted_writer(node):
    keyed = writer("left", KEY, 2)
    keyed["stages"]["totals"] = {"from": "left.in", "by": KEY, "to": "left.totals"}
    node.apply_beside(keyed)
    sales = [{"shop": 1, "day": 2, "total": 10}, {"shop": 2, "day": 1, "total": 50}]
    send(node, "left.in", enumerate(sales))
    until_equal(lambda: len(rows(node, "left.totals")), 2, "the table")
    node.delete_beside("left_writer")
    stages = {"out": lookup(KEY[::-1]) | {"read": "events"}, "foreign": join("later", "totals", by={"a": KEY[::-1]})}
    apply(node, "left", stages, {"@later": TABLE, "@totals": TABLE}, edition=2)
    send(node, "left.later", enumerate(sales))
    until_equal(lambda: found_totals(node, "left"), Counter([(1, 2, 10), (2, 1, 50)]), "the lookups")
    pairs = {str(n): {"a": sale, "b": sale} for n, sale in enumerate(sales)}
    until_equal(lambda: rows(node, "left.foreign"), pairs, "the foreign keys")
    node.run("pipeline", "delete", "left")


@not_in_gate
def test_a_join_of_a_deleted_writers_table_keeps_its_key_for_its_readers(node):
    for edition in (1, 2):
        name = f"orphan{edition}"
        write_by(node, name, KEY, edition)
        stages = {"own": totals(KEY[::-1]), "both": join("totals", "own"), "all": join("both", "own")}
        apply(node, name, stages, {"@totals": TABLE}, edition=edition)
        node.delete_beside(f"{name}_writer")
        stages["again"] = join("both", "own")
        for _ in range(2):
            apply(node, name, stages, {"@totals": TABLE}, edition=edition)
        expected = sorted([total] * 3 for total in sums(SALES).values())

        def found(topic):
            return sorted(
                [of["a"]["a"]["total"], of["a"]["b"]["total"], of["b"]["total"]] for of in rows(node, topic).values()
            )

        for stage in ("all", "again"):
            until_equal(lambda of=f"{name}.{stage}": found(of), expected, stage)
        assert "has other columns now" not in node.attempt("status").stdout
        node.run("pipeline", "delete", name)


@not_in_gate
def test_edition_2_pairs_no_column_with_another_one_than_its_namesake(node):
    unclear, topics = ["day", "store"], {"@later": TABLE, "@totals": TABLE}
    for name, reader, reason in (
        ("unclear1", join("later", "totals", by={"a": unclear}), "at another position"),
        ("unclear2", by_time("later", "totals", (unclear, "$key")), "can never match the key"),
    ):
        apply(node, name, {"totals": totals(KEY), "out": reader}, topics, edition=2)
        send(node, f"{name}.later", [(0, {"store": 1, "day": 2})])
        send(node, f"{name}.in", SALES.items())
        expect_stop(node, reason)
        equal([], node.records(f"{name}.out"))
        for by, expected in ((unclear, True), (unclear[::-1], False)):
            stages = {"totals": totals(KEY), "look": lookup(by) | {"read": "events"}}
            refusal = refusal_of(node, pipeline(name, stages, topics, edition=2))
            equal((expected, expected), (bool(refusal), "at another position" in refusal))
        node.run("pipeline", "delete", name)


@not_in_gate
def test_readers_stop_if_a_column_is_replaced_in_edition_2(node):
    write_by(node, "other", KEY, 2)
    stages = {"out": lookup(KEY) | {"read": "events"}, "foreign": join("later", "totals", by={"a": KEY})}
    apply(node, "other", stages, {"@later": TABLE, "@totals": TABLE}, edition=2)
    write_by(node, "other", ["shop", "item"], 2)
    send(node, "other.later", SALES.items())

    def stopped():
        all_stages = json.loads(node.attempt("status", "--json").stdout)["stages"]
        return {of["stage"].split(".")[0] for of in all_stages if "has other columns now" in of.get("reason", "")}

    until_equal(stopped, set(stages), "both readers have stopped")
    node.delete_beside("other_writer")
    assert "has other columns now" in node.attempt("status").stdout
    equal([[], []], [node.records(f"other.{stage}") for stage in stages])
    node.run("pipeline", "delete", "other")


@not_in_gate
def test_edition_2_refuses_the_versions_of_computed_rows(node):
    """Totals of several partitions write their last version with the timestamp of any record."""
    as_of = join("later", "totals", as_of="b") | {"by": {"@later": "shop", "@totals": "$key"}}
    query = 'SELECT t.total FROM "@later" e JOIN "@totals" FOR SYSTEM_TIME AS OF e._timestamp AS t ON t.shop = e.shop'
    of_query = {"sql": 'SELECT shop, sum(total) AS total FROM "@in" GROUP BY shop'}
    topics = {"@in": EVENTS | {"columns": COLUMNS}, "@later": EVENTS | {"columns": COLUMNS}, "@totals": EVENTS}
    hourly = builtin("aggregate", by="shop", window="1h", values={"n": "count"})

    def is_refused(stages, edition=2):
        refusal = refusal_of(node, pipeline("past", stages, topics, edition=edition))
        assert not refusal or "can have an earlier timestamp" in refusal, refusal
        return bool(refusal)

    apply(node, "past", {"out": as_of}, topics, edition=2)
    assert is_refused({"totals": totals("shop"), "out": as_of})
    assert is_refused({"sums": totals("shop"), "totals": {"from": "@sums"}, "out": as_of})
    assert is_refused({"totals": of_query, "out": as_of})
    assert is_refused({"totals": of_query, "out": {"sql": query}})
    assert not is_refused({"totals": totals("shop"), "out": as_of}, edition=1)
    assert not is_refused({"totals": totals("shop"), "out": as_of | {"read": "events"}})
    assert not is_refused({"totals": hourly, "out": as_of})
    assert not is_refused({"totals": {"by": "shop"}, "out": as_of})
    late = writer("past", ["shop"], 2)
    del late["topics"]
    node.apply_beside(late)
    expect_stop(node, "can have an earlier timestamp")
    node.delete_beside("past_writer")
    assert is_refused({"out": as_of})
    node.run("pipeline", "delete", "past")


@not_in_gate
def test_a_paused_lookup_pairs_by_name_after_an_edit_was_rolled_back(node):
    write_by(node, "back", KEY, 2)
    apply(node, "back", {"out": lookup(KEY[::-1])}, {"@later": EVENTS, "@totals": TABLE}, edition=2)
    node.run("pipeline", "pause", "back")
    for by in (["shop"], KEY):
        write_by(node, "back", by, 2)
    node.run("pipeline", "resume", "back")
    send(node, "back.later", SALES.items())
    expected = Counter((sale["shop"], sale["day"], sums(SALES)[sale["shop"], sale["day"]]) for sale in SALES.values())
    until_equal(lambda: found_totals(node, "back"), expected, "the lookups")
    node.delete_beside("back_writer")
    node.run("pipeline", "delete", "back")


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
