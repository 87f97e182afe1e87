"""Joins by time, foreign keys and lookups with keys in different forms. Plain Python computes the results."""

import json
import time
from collections import Counter

from confluent_kafka import Producer

from changing_rows import builtin
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from key_columns import COLUMNS, SALES, TABLE, query, rows, send, sums, totals
from node import Node
from platforms import Cluster, Workers

EVENTS = {"partitions": 3}


def pipeline(name, stages, topics=(), edition=1):
    """Each stage reads `in` unless it says otherwise, and writes the topic with its name. `@` stands for `NAME.`."""
    stages = {one: ({} if "sql" in of else {"from": "@in"}) | of | {"to": f"@{one}"} for one, of in stages.items()}
    topics = {f"@{one}": EVENTS for one in ["in", *stages]} | dict(topics)
    file = json.dumps({"pipeline": name, "edition": edition, "topics": topics, "stages": stages})
    return json.loads(file.replace("@", f"{name}."))


def apply(node, *arguments, **options):
    node.apply(pipeline(*arguments, **options))


def join(a, b, **config):
    return builtin("join", topics={"a": f"@{a}", "b": f"@{b}"}, **config) | {"from": [f"@{a}", f"@{b}"]}


def by_time(a, b, by=None, **config):
    keys = {"by": {f"@{a}": by[0], f"@{b}": by[1]}} if by else {}
    return join(a, b, **(config or {"within": "1h"})) | {"read": "events"} | keys


def results(node, topic):
    return [(key, json.loads(value)) for key, value in node.records(topic)]


def expect_stop(node, reason):
    def reasons():
        stages = json.loads(node.attempt("status", "--json").stdout)["stages"]
        return " ".join(stage["reason"] for stage in stages if stage["state"] == "failed")

    eventually(lambda: reason in reasons(), reason)


def pairs(node, topic):
    return Counter((key, row["a"]["total"], row["b"]["total"]) for key, row in results(node, topic))


@not_in_gate
def test_a_join_by_time_pairs_columns_by_name(node):
    objects = builtin("jq", program="emit({key: {day, shop}})")
    stages = {
        "a": {"by": ["shop", "day"]},
        "b": {"by": ["day", "shop"]},
        "c": objects,
        "keys": by_time("a", "b"),
        "objects": by_time("a", "c"),
        "listed": by_time("in", "b", (["shop", "day"], "$key")),
        "crossed": by_time("in", "b", (["day", "shop"], ["shop", "day"])),
    }
    apply(node, "time", stages, edition=2)
    send(node, "time.in", SALES.items())

    def expected(a_by, b_by):
        keyed = [(a, b, [a[field] for field in a_by]) for a in SALES.values() for b in SALES.values()]
        matching = [(a, b, key) for a, b, key in keyed if key == [b[field] for field in b_by]]
        return Counter(("[{},{}]".format(*key), a["total"], b["total"]) for a, b, key in matching)

    for name in ("keys", "objects", "listed"):
        until_equal(lambda name=name: pairs(node, f"time.{name}"), expected(["shop", "day"], ["shop", "day"]), name)
    until_equal(lambda: pairs(node, "time.crossed"), expected(["day", "shop"], ["shop", "day"]), "two lists")


@not_in_gate
def test_a_foreign_key_pairs_columns_by_name_or_else_by_position(node):
    stages = {
        "totals": totals(["day", "shop"]),
        "query": {"sql": query("day, shop").replace("sales", '"@in"')},
        "renamed": builtin("jq", program="{store: .shop, date: .day, total}"),
        "a": join("in", "totals", by={"a": ["shop", "day"]}),
        "b": join("in", "query", by={"a": ["shop", "day"]}),
        "c": join("renamed", "totals", by={"a": ["date", "store"]}),
    }
    apply(node, "fk", stages, {"@in": TABLE | {"columns": COLUMNS}, "@query": TABLE}, edition=2)
    changes = {n: None if sale["shop"] == 1 else sale | {"day": 3} for n, sale in SALES.items() if sale["shop"] < 2}
    for sent in (SALES, changes):
        send(node, "fk.in", sent.items())
        sales = {n: sale for n, sale in (SALES | sent).items() if sale}
        expected = {str(n): sums(sales)[sale["shop"], sale["day"]] for n, sale in sales.items()}
        for topic in ("fk.a", "fk.b", "fk.c"):
            until_equal(lambda of=topic: {n: row["b"]["total"] for n, row in rows(node, of).items()}, expected, topic)


@not_in_gate
def test_the_first_edition_keeps_the_order_of_listed_fields(node):
    back = ["to", "from"]
    stages = {
        "totals": totals(["from", "to"]),
        "foreign": join("totals", "copy", by={"a": back}),
        "copy": {"from": "@totals"},
        "timed": by_time("later", "totals", (back, "$key")),
        "lookup": builtin("enrich", table="b") | {"from": "@later", "by": back, "tables": {"b": "@totals"}},
        "turned": {"from": "@later", "by": back},
        "timed_later": by_time("turned", "totals"),
        "lookup_later": builtin("enrich", table="b") | {"from": "@turned", "tables": {"b": "@totals"}},
    }
    apply(node, "back", stages, {"@later": EVENTS})
    trips = [{"from": "a", "to": "b", "total": 1}, {"from": "b", "to": "a", "total": 2}]
    send(node, "back.in", enumerate(trips))
    until_equal(lambda: len(rows(node, "back.totals")), 2, "the lookups can find the totals")
    send(node, "back.later", enumerate(trips))
    node.run("pipeline", "flush", "back")
    for name in ("foreign", "timed", "lookup", "timed_later", "lookup_later"):
        found = [(row.get("a", row)["total"], row["b"]["total"]) for row in rows(node, f"back.{name}").values()]
        equal((name, [(1, 2), (2, 1)]), (name, sorted(found)))


@not_in_gate
def test_a_list_meets_a_query_in_the_order_of_its_select(node):
    """The key of a query has its columns in the order of the input, so `shop` comes first."""

    def totals_in(topic):
        return {(row["shop"], row["day"]): row["total"] for row in rows(node, topic).values()}

    for edition, fields in ((1, ["day", "shop"]), (1, ["shop", "day"]), (1, ["date", "shop"]), (2, ["date", "store"])):
        name = f"select{edition}{fields[0]}"
        stages = {
            "query": {"sql": query("day, shop").replace("sales", '"@in"')},
            "foreign": join("later", "query", by={"a": fields}),
            "timed": by_time("later", "query", (fields, "$key")),
            "lookup": builtin("enrich", table="b", missing="drop")
            | {"from": "@later", "read": "events", "by": fields, "tables": {"b": "@query"}},
        }
        topics = {"@in": TABLE | {"columns": COLUMNS}, "@query": TABLE, "@later": TABLE}
        apply(node, name, stages, topics, edition=edition)
        send(node, f"{name}.in", SALES.items())
        expected = {group: total for group, total in sums(SALES).items() if group[0] < group[1]}
        # A flush would make the next records late for the join by time.
        until_equal(lambda of=f"{name}.query": totals_in(of), dict(sums(SALES)), f"{name}.query")
        later = [{"shop": shop, "store": shop, "day": day, "date": day} for shop, day in expected]
        send(node, f"{name}.later", enumerate(later))

        def found(topic):
            pairs = [(row.get("a", row), row["b"]) for row in rows(node, topic).values()]
            return {(a["shop"], a["day"]): (b["shop"], b["day"]) for a, b in pairs}

        for stage in ("foreign", "timed", "lookup"):
            until_equal(lambda of=f"{name}.{stage}": found(of), {group: group for group in expected}, f"{name}.{stage}")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_keys_that_can_never_match_are_refused_or_stop(node):
    stages = {"a": totals(["shop", "day"]), "b": totals(["shop"])}
    apply(node, "never", stages)
    for timed in (by_time("a", "b"), by_time("in", "b", (["shop", "day"], "$key"))):
        done = node.attempt("validate", node.write(pipeline("never", stages | {"join": timed})))
        assert done.returncode != 0 and "does not match the key (shop, day)" in done.stdout + done.stderr, done
    for name, joined, reason in (
        ("one", join("b", "a", by={"a": "shop"}), "which has 2 columns"),
        ("two", join("a", "b", by={"a": ["shop", "day"]}), "can never match the foreign key"),
        ("field", by_time("in", "a", ("shop", "$key")), "can never match the key (shop, day)"),
    ):
        apply(node, name, stages | {"join": joined})
        send(node, f"{name}.in", SALES.items())
        expect_stop(node, reason)
        equal([], node.records(f"{name}.join"))
        node.run("pipeline", "delete", name)


@not_in_gate
def test_the_first_edition_joins_keys_by_value_and_keeps_their_bytes(node):
    stages = {"within": by_time("in", "b", within="1h", unmatched="a"), "as_of": by_time("in", "b", as_of="b")}
    apply(node, "bytes", stages, {"@b": EVENTS})
    # The key of each side, and that of their pair.
    keys = [
        ("EUR", '"EUR"', "EUR"),
        ('{"id": 7}', "7", "7"),
        *[[same] * 3 for same in ('"USD"', '"\\"USD\\""', '{"id": 8}', "[1, 2]")],
    ]
    send(node, "bytes.b", [(b, at) for at, (_, b, _) in enumerate(keys)])
    send(node, "bytes.in", [*[(a, at) for at, (a, _, _) in enumerate(keys)], ('"alone"', 9)])
    node.run("pipeline", "flush", "bytes")
    paired = {key: {"a": at, "b": at} for at, (_, _, key) in enumerate(keys)}
    equal(paired | {'"alone"': {"a": 9, "b": None}}, rows(node, "bytes.within"))
    equal({a: {"a": at, "b": at} for at, (a, _, _) in enumerate(keys)}, rows(node, "bytes.as_of"))
    for name in stages:
        assert_no_shuffle_headers(node, f"bytes.{name}")


@not_in_gate
def test_keys_keep_their_columns_behind_plugins_that_could_convert_them(node):
    node.secret("pseudonyms", "0123456789abcdef")
    schema = {"schema": {"format": "json", "text": json.dumps({"type": "object"})}}
    codec = [builtin(name, subject="any-value") for name in ("encode", "decode")]
    hide = [{"plugin": "hide", "config": {"fields": ["name"]}}]
    sales = [{"shop": 1, "day": 2, "k": "x", "total": 10}, {"shop": 2, "day": 1, "k": '"x"', "total": 50}]
    for name, edition, plugins in (("codec1", 1, codec), ("codec2", 2, codec), ("hidden", 2, hide)):
        stages = {"texts": totals("k"), "own": totals("k"), "listed": {"by": ["day", "shop"]}}
        stages["sums"] = totals(["shop", "day"])
        for table in ("texts", "listed"):
            stages[f"{table}2"] = {"from": f"@{table}", "plugins": plugins}
        stages |= {"by_text": join("texts2", "own"), "by_name": join("listed2", "sums")}
        file = pipeline(name, stages, {"any": schema, "@listed": TABLE}, edition=edition)
        if plugins is hide:
            file["plugins"] = {"hide": {"file": "builtin:pseudonymize", "grants": {"secrets": "pseudonyms"}}}
        node.apply(file)
        send(node, f"{name}.in", enumerate(sales))
        for topic in ["by_text", "by_name"][:edition]:

            def found(topic=f"{name}.{topic}"):
                return sorted((row["a"]["total"], row["b"]["total"]) for row in rows(node, topic).values())

            until_equal(found, [(10, 10), (50, 50)], f"{name}.{topic}")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_groups_that_look_like_json_stay_apart_in_a_join(node):
    groups = ["x", '"x"', "7", '{"id":7}', '["1"]']
    for edition in (1, 2):
        name = f"texts{edition}"
        stages = {"a": totals("k"), "b": totals("k"), "tables": join("a", "b"), "timed": by_time("a", "b")}
        stages["foreign"] = join("a", "b", by={"a": "k"})
        apply(node, name, stages, edition=edition)
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in groups))
        for topic in ("tables", "timed", "foreign"):

            def found(topic=f"{name}.{topic}"):
                return {key: (row["a"]["k"], row["b"]["k"]) for key, row in rows(node, topic).items()}

            until_equal(found, {k: (k, k) for k in groups}, topic)
    apply(node, "mixed", {"a": totals("k"), "join": join("a", "b")}, {"@b": TABLE})
    send(node, "mixed.in", enumerate({"k": k, "total": 1} for k in groups[:2]))
    expect_stop(node, "are one key beside those of a producer")
    node.run("pipeline", "delete", "mixed")


@not_in_gate
def test_totals_stop_before_two_groups_get_one_key(node):
    cases = [({}, EVENTS, [None, "null", '["null"]']), ({}, TABLE, ['["404"]', 404, "404"])]
    cases += [({"window": "1h"}, EVENTS, ['["true"]', True, "true"]), ({}, EVENTS, ["2", '["2"]', 2])]
    for at, (window, topic, groups) in enumerate(cases):
        name, stage = f"twins{at}", builtin("aggregate", by="k", values={"n": "count"}, **window)
        apply(node, name, {"out": stage}, {"@in": topic})
        send(node, f"{name}.in", enumerate({"k": k} for k in groups[:2]))
        if not window:
            until_equal(lambda name=name: len(rows(node, f"{name}.out")), 2, "two of the groups have their own keys")
        send(node, f"{name}.in", [(2, {"k": groups[2]})])
        node.attempt("pipeline", "flush", name)
        expect_stop(node, "would have the same key as another one")
        node.run("pipeline", "delete", name)


def test_a_number_and_its_text_are_one_value_in_edition_2(node):
    values = {"d": {"distinct": "k"}, "t": {"top": 3, "of": "k"}, "z": {"top": 1, "of": "zip"}}
    stages = {"rows": builtin("aggregate", by=[], values=values)}
    stages["events"] = stages["rows"] | {"read": "events"}
    apply(node, "values", stages, {"@in": {"partitions": 1, "kind": "table"}}, edition=2)
    send(node, "values.in", enumerate({"k": k, "zip": "11"} for k in (7, "7", "07", 7.0, [7], [7])))
    top = [{"value": 7, "count": 3}, {"value": [7], "count": 2}, {"value": "07", "count": 1}]
    expected = {"[]": {"d": 3, "t": top, "z": [{"value": "11", "count": 6}]}}
    for name in stages:
        until_equal(lambda name=name: rows(node, f"values.{name}"), expected, name)


@not_in_gate
def test_a_lookup_finds_a_key_however_it_is_written(node):
    look = {"tables": {"t": "@t"}}
    stages = {"field": builtin("enrich", table="t", by="k") | look, "key": builtin("enrich", table="t") | look}
    apply(node, "look", stages, {"@t": TABLE})
    table = ["1", "12.0", '{"id":7}', '{"id":8 }', "1.10", '[1, "a"]', '{"b":2, "a":1.0}', "13.0", "13.00", "14.0"]
    send(node, "look.t", [*[(key, key) for key in table], ("13.0", None), ("14.0", None)])
    fields = [(12, "12.0"), (8, '{"id":8 }'), ("8", '{"id":8 }'), ("1.1", None), (13, "13.00"), (14, None)]
    keys = {'[1,"a"]': '[1, "a"]', '["a",1]': None, '{"a":1,"b":2}': '{"b":2, "a":1.0}', '{"a":2,"b":1}': None}
    keys |= {'{"id": 8}': '{"id":8 }', '{"no":8}': None}
    send(node, "look.in", [(key, {"k": k}) for key, (k, _) in zip(keys, fields, strict=True)])
    by_field = {key: row for key, (_, row) in zip(keys, fields, strict=True)}
    for name, expected in (("key", keys), ("field", by_field)):
        until_equal(lambda of=f"look.{name}": {key: row["t"] for key, row in rows(node, of).items()}, expected, name)


@not_in_gate
def test_a_lookup_finds_plain_keys_by_other_spellings(node):
    apply(node, "plain", {"key": builtin("enrich", table="t") | {"tables": {"t": "@t"}}}, {"@t": TABLE}, edition=2)
    send(node, "plain.t", [(key, key) for key in ("12", '[7,"a"]')])
    keys = {'["7","a"]': '[7,"a"]', '[7, "a"]': '[7,"a"]', '{"id":12}': "12", '"12"': "12", '[8, "a"]': None}
    send(node, "plain.in", [(key, {}) for key in keys])
    until_equal(lambda: {key: row["t"] for key, row in rows(node, "plain.key").items()}, keys, "the rows")


@not_in_gate
def test_a_lookup_by_key_finds_a_whole_number_with_a_fraction(node):
    for edition in (1, 2):
        name, look = f"zeros{edition}", builtin("enrich", table="t") | {"tables": {"t": "@t"}}
        apply(node, name, {"key": look, "field": look | {"by": "k"}}, {"@t": TABLE}, edition=edition)
        send(node, f"{name}.t", [(key, key) for key in ("12.0", "13", "14", "14.0", "1.10", "1e2")])
        send(node, f"{name}.in", [(key, {"k": float(key)}) for key in ("12", "13.0", "14.0", "100", "2.5")])
        both = {"12": "12.0", "2.5": None}
        by_key, by_field = {"13.0": "13", "14.0": "14.0", "100": None}, {"13": "13", "14": "14", "100": "1e2"}
        for stage, expected in (("key", by_key), ("field", by_field)):
            topic = f"{name}.{stage}"
            until_equal(lambda of=topic: {key: row["t"] for key, row in rows(node, of).items()}, both | expected, topic)
        send(node, f"{name}.in", [("1.1", {"k": 1.1})])
        until_equal(lambda of=f"{name}.field": rows(node, of).get("1.1"), {"k": 1.1, "t": "1.10"}, "it is a number")
    until_equal(lambda: rows(node, "zeros1.key").get("1.1"), {"k": 1.1, "t": None}, "edition 1 compares texts")
    expect_stop(node, "has the key 1.1 only with other zeros")
    equal(5, len(rows(node, "zeros2.key")))
    node.run("pipeline", "delete", "zeros2")


# A field, and the producer's key among these that it equals.
SPELLED = [(1.1, "1.10"), ("1.1", None), ("1.10", "1.10"), (12.0, "12.0"), ("12", None), (1e16, "1e+16")]
SPELLED += [("1e2", "1e2"), (7, "7"), ("7", "7"), ("7.0", None), (8, None), ("008", "008")]


def assert_no_shuffle_headers(node, topic):
    headers = node.run("consume", "-t", topic, "--from", "beginning", "--until-end", "-f", r"%h\n")
    assert "__by" not in headers, headers


def test_the_by_of_a_stage_keeps_the_type_of_its_field(node):
    look = {"tables": {"t": "@t"}}
    stages = {
        "config": builtin("enrich", table="t", by="k") | look,
        "stage": {"plugins": [builtin("jq", program="."), builtin("enrich", table="t")], "by": "k"} | look,
        "within": by_time("in", "t", ("k", "$key"), within="1h", unmatched="a"),
        "as_of": by_time("in", "t", ("k", "$key"), as_of="b", unmatched="a"),
        "of_fields": by_time("late", "in", ("$key", "k"), as_of="b"),
    }
    keys = sorted({key for _, key in SPELLED if key})
    expected = {n: key for n, (_, key) in enumerate(SPELLED)}
    for edition in (1, 2):
        name = f"typed{edition}"
        apply(node, name, stages, {"@t": TABLE, "@late": EVENTS}, edition=edition)
        send(node, f"{name}.t", [(key, key) for key in keys])
        # The versions of one key have no order if their times are equal.
        for n, (k, _) in enumerate(SPELLED):
            send(node, f"{name}.in", [(0, {"n": n, "k": k})])
        send(node, f"{name}.late", [(key, key) for key in keys])
        node.run("pipeline", "flush", name)
        for stage in ("config", "stage"):
            equal((stage, expected), (stage, {row["n"]: row["t"] for _, row in results(node, f"{name}.{stage}")}))
        for stage in ("within", "as_of"):
            found = sorted((row["a"]["n"], row["b"], key) for key, row in results(node, f"{name}.{stage}"))
            shown = [k if isinstance(k, str) else str(int(k) if k % 1 == 0 else k) for k, _ in SPELLED]
            equal((stage, [(n, key, shown[n]) for n, key in expected.items()]), (stage, found))
        # The text "12" has replaced the version of the number.
        latest = {key: n for n, key in expected.items() if key not in (None, "12.0")}
        equal(latest, {key: row["b"]["n"] for key, row in results(node, f"{name}.of_fields")})
        for stage in stages:
            assert_no_shuffle_headers(node, f"{name}.{stage}")


# A field, and the group among these that it equals.
GROUPS = [None, "7.0", "1.10", 1.5, 8, '"x"', '{"id":9}', "y", True]
WANTED = [(7, None), (7.0, None), ("7.0", "7.0"), (1.1, None), ("1.10", "1.10"), (1.5, 1.5), ("1.50", None)]
WANTED += [("8", 8), ("null", None), ("x", None), ('"x"', '"x"'), ('"y"', None), ("y", "y"), ("true", True)]


def readers_of(table):
    look = {"from": "@later", "read": "events", "tables": {"t": f"@{table}"}}
    return {
        f"config_{table}": builtin("enrich", table="t", by="k", **{"as": "b"}) | look,
        f"stage_{table}": builtin("enrich", table="t", **{"as": "b"}) | look | {"by": "k"},
        f"foreign_{table}": join("later", table, by={"a": "k"}, unmatched="a"),
    }


def found_groups(node, topic):
    """Returns the group that each record has found, in a list, so that no row differs from the group null."""
    all_rows = rows(node, topic).values() if "foreign" in topic else [row for _, row in results(node, topic)]
    return {row.get("a", row)["n"]: row["b"] and [row["b"].get("k")] for row in all_rows}


def test_a_field_finds_only_its_own_value_among_the_keys_of_a_stage(node):
    text_query = 'SELECT k, count(*) AS n FROM "@texts" GROUP BY k'
    writers = {"totals": totals("k"), "query": {"sql": text_query}, "keyed": {"from": "@some", "by": "k"}}
    writers["filtered"] = {"sql": 'SELECT k FROM "@totals" WHERE total > 0'}
    texts = [k for k in GROUPS if k is None or isinstance(k, str)]
    groups_in = {"totals": GROUPS, "query": texts, "keyed": GROUPS[1:], "filtered": GROUPS}
    topics = {"@later": TABLE, "@some": EVENTS, "@texts": EVENTS | {"columns": "k text"}}
    topics |= {f"@{table}": TABLE for table in writers} | {"@totals": TABLE | {"columns": "k jsonb, total int"}}
    for edition in (1, 2):
        name, readers = f"own{edition}", {one: of for table in writers for one, of in readers_of(table).items()}
        apply(node, name, writers | readers, topics, edition=edition)
        for topic, table in (("in", "totals"), ("texts", "query"), ("some", "keyed")):
            send(node, f"{name}.{topic}", enumerate({"k": k, "total": 1} for k in groups_in[table]))
        node.run("pipeline", "flush", name)
        # A stage's `by` writes an object like its text, so only totals and queries can tell them apart.
        wanted = [*WANTED, (9, None)]
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, (k, _) in enumerate(wanted)))
        for reader in readers:
            table = reader.split("_")[1]
            expected = {n: [k] if k is not None and k in groups_in[table] else None for n, (_, k) in enumerate(wanted)}
            if table == "keyed":
                del expected[len(WANTED)]

            def found(topic=f"{name}.{reader}", expected=expected):
                return {n: group for n, group in found_groups(node, topic).items() if n in expected}

            until_equal(found, expected, f"{name}.{reader}")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_text_finds_its_own_group_beside_its_twin(node):
    readers = readers_of("totals")
    del readers["foreign_totals"]
    apply(node, "twin", {"totals": totals("k")} | readers, {"@later": TABLE, "@totals": TABLE})
    send(node, "twin.in", enumerate({"k": k, "total": 1} for k in (None, "null", 7, "7", '["8"]')))
    node.run("pipeline", "flush", "twin")
    wanted = [("null", ["null"]), (7, [7]), ("7", ["7"]), ("8", None), ('["8"]', ['["8"]']), ('["7"]', None)]
    send(node, "twin.later", enumerate({"n": n, "k": k} for n, (k, _) in enumerate(wanted)))
    for reader in readers:
        until_equal(lambda of=f"twin.{reader}": found_groups(node, of), dict(enumerate(k for _, k in wanted)), reader)


@not_in_gate
def test_a_reader_stops_at_a_row_that_does_not_show_what_its_key_means(node):
    counts = {"plugins": [totals("k"), builtin("jq", program="{total}")]}
    cases = [(reader, doubtful) for reader in readers_of("totals").items() for doubtful in ("null", 1.1)]
    for at, ((reader, stage), doubtful) in enumerate(cases):
        name = f"hidden{at}"
        apply(node, name, {"totals": counts, reader: stage}, {"@later": TABLE, "@totals": TABLE}, edition=2)
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in (None, "1.10")))
        node.run("pipeline", "flush", name)
        send(node, f"{name}.later", [(0, {"n": 0, "k": "1.10"})])
        until_equal(lambda of=f"{name}.{reader}": found_groups(node, of), {0: [None]}, "the text finds its row")
        send(node, f"{name}.later", [(1, {"n": 1, "k": doubtful})])
        expect_stop(node, "its row does not show which")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_producer_may_write_to_the_table_of_a_stage(node):
    seeded = [('{"k":7}', {"k": 7}), ('"EUR"', {"k": "EUR"}), ("1.50", {"k": 1.5})]
    for edition in (1, 2):
        name, readers = f"both{edition}", readers_of("totals")
        stages = {"totals": totals("k"), "others": totals("k") | {"from": "@later"}, "keys": join("totals", "others")}
        # The producer has another partitioner than the totals.
        apply(node, name, stages | readers, {"@later": TABLE, "@totals": TABLE | {"partitions": 1}}, edition=edition)
        send(node, f"{name}.totals", seeded)
        send(node, f"{name}.in", [(0, {"k": '"x"', "total": 1}), (1, {"k": "x", "total": 1})])
        node.run("pipeline", "flush", name)
        groups = [7, "EUR", 1.5, '"x"', "x"]
        send(node, f"{name}.later", enumerate({"n": n, "k": k, "total": 1} for n, k in enumerate(groups)))

        def by_key(topic=f"{name}.keys"):
            return {key: (row["a"]["k"], row["b"]["k"]) for key, row in rows(node, topic).items()}

        expected = {n: [k] for n, k in enumerate(groups)}
        for reader in readers:
            until_equal(lambda of=f"{name}.{reader}": found_groups(node, of), expected, reader)
        until_equal(by_key, {str(k): (k, k) for k in groups if k != 1.5}, "the join by key")
        # A tombstone does not show if its key is JSON.
        send(node, f"{name}.totals", [('{"k":7}', None), ('"x"', None)])
        left = expected | {0: None, 3: None}
        until_equal(lambda of=f"{name}.foreign_totals": found_groups(node, of), left, "the foreign key")
        until_equal(by_key, {k: (k, k) for k in ("EUR", "x")}, "the join by key")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_join_by_time_pairs_no_text_with_the_group_null(node):
    writers = {"totals": totals("k"), "query": {"sql": 'SELECT k, count(*) AS n FROM "@in" GROUP BY k'}}
    topics = {"@in": EVENTS | {"columns": "k text, total int"}, "@later": EVENTS, "@totals": TABLE, "@query": TABLE}
    readers = {}
    for table in writers:
        readers[f"within_{table}"] = by_time("later", table, ("k", "$key"), within="1h", unmatched="a")
        readers[f"as_of_{table}"] = by_time("later", table, ("k", "$key"), as_of="b", unmatched="a")
    for edition, group in ((1, None), (2, None), (2, "null")):
        name = f"null{edition}{group}".lower()
        apply(node, name, writers | readers, topics, edition=edition)
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in (group, "y")))
        until_equal(lambda name=name: [len(rows(node, f"{name}.{table}")) for table in writers], [2, 2], "the totals")
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate(("null", "y"))))
        node.run("pipeline", "flush", name)
        for reader in readers:
            equal((reader, {0: group and [group], 1: ["y"]}), (reader, found_groups(node, f"{name}.{reader}")))
        node.run("pipeline", "delete", name)


def timed_readers():
    return {
        "within": by_time("later", "totals", ("k", "$key"), within="1h", unmatched="a"),
        "as_of": by_time("later", "totals", ("k", "$key"), as_of="b", unmatched="a"),
    }


@not_in_gate
def test_a_join_by_time_reads_a_key_as_its_row_shows_it(node):
    topics = {"@later": EVENTS, "@totals": TABLE}
    for name, writer, is_late in (
        ("summed", totals("k"), False),
        ("keyed", {"by": "k"}, False),
        ("late_summed", totals("k"), True),
        ("late_keyed", {"by": "k"}, True),
    ):
        apply(node, name, timed_readers() | ({} if is_late else {"totals": writer}), topics)
        send(node, f"{name}.totals", [("1.50", {"k": 1.5}), ('"EUR"', {"k": "EUR"})])
        if is_late:
            stage = writer | {"from": f"{name}.in", "to": f"{name}.totals"}
            node.apply_beside({"pipeline": f"{name}_writer", "stages": {"totals": stage}})
        send(node, f"{name}.in", [(0, {"k": "7.0", "total": 1})])
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), 3, "the table")
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate((1.5, 7, "7.0", "EUR"))))
        node.run("pipeline", "flush", name)
        for reader in timed_readers():
            equal((name, {0: [1.5], 1: None, 2: ["7.0"], 3: ["EUR"]}), (name, found_groups(node, f"{name}.{reader}")))
            assert_no_shuffle_headers(node, f"{name}.{reader}")
        if is_late:
            node.delete_beside(f"{name}_writer")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_join_by_time_stops_only_at_a_pair_that_is_in_doubt(node):
    counts = {"plugins": [totals("k"), builtin("jq", program="{total}")]}
    for name, reader, doubtful in (("doubt1", "within", "null"), ("doubt2", "as_of", 1.1)):
        stages = {"totals": counts, reader: timed_readers()[reader]}
        apply(node, name, stages, {"@later": EVENTS, "@totals": TABLE}, edition=2)
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in (None, "1.10")))
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), 2, "the totals")
        send(node, f"{name}.later", [(0, {"n": 0, "k": "1.10"})])
        if reader == "as_of":
            node.run("pipeline", "flush", name)
        until_equal(lambda of=f"{name}.{reader}": found_groups(node, of), {0: [None]}, "the text finds its row")
        send(node, f"{name}.later", [(1, {"n": 1, "k": doubtful})])
        if reader == "as_of":
            node.attempt("pipeline", "flush", name)
        expect_stop(node, "its row does not show which")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_foreign_key_prefers_its_own_group_if_rows_lack_their_field(node):
    stages = {"totals": {"plugins": [totals("k"), builtin("jq", program="{k2: .k}")]}}
    stages["foreign"] = join("later", "totals", by={"a": "k"}, unmatched="a")
    apply(node, "lacking", stages, {"@later": TABLE, "@totals": TABLE})
    send(node, "lacking.totals", [('"EUR"', {"k2": "EUR"})])
    send(node, "lacking.in", enumerate({"k": k, "total": 1} for k in ("x", '"x"')))
    send(node, "lacking.later", enumerate({"k": k} for k in ("x", '"x"', "EUR")))

    def found():
        return {row["a"]["k"]: row["b"] and row["b"]["k2"] for row in rows(node, "lacking.foreign").values()}

    until_equal(found, {k: k for k in ("x", '"x"', "EUR")}, "the foreign keys")
    node.run("pipeline", "delete", "lacking")


@not_in_gate
def test_a_reader_knows_two_writers_and_continues_with_one(node):
    readers = readers_of("totals")
    readers["foreign_totals"] |= {"read": "table"}
    query = {"sql": "SELECT k, count(*) AS n FROM \"duo.in\" WHERE k = 'y' GROUP BY k"}
    topics = {"duo.in": EVENTS | {"columns": "k text"}, "duo.totals": TABLE}
    for name, writer in (("duo_a", {"from": "duo.in", "by": "k"}), ("duo_b", query)):
        node.apply_beside({"pipeline": name, "topics": topics, "stages": {"write": writer | {"to": "duo.totals"}}})
    apply(node, "duo", readers, {"@later": TABLE, "@totals": TABLE})
    send(node, "duo.in", enumerate({"k": k} for k in ("7.0", "8")))
    until_equal(lambda: len(rows(node, "duo.totals")), 2, "the table")
    expected = {}
    for first in (0, 2):
        send(node, "duo.later", [(n, {"n": n, "k": k}) for n, k in enumerate((7, 8), first)])
        expected |= {first: None, first + 1: ["8"]}
        for reader in readers:
            until_equal(lambda of=f"duo.{reader}": found_groups(node, of), expected, reader)
        node.delete_beside("duo_a" if first else "duo_b")
    node.run("pipeline", "delete", "duo")


@not_in_gate
def test_a_reader_learns_the_key_of_a_later_writer(node):
    readers = readers_of("totals")
    for edition in (1, 2):
        name = f"first{edition}"
        file = pipeline(name, readers, {"@later": TABLE, "@totals": TABLE}, edition=edition)
        node.apply(file)
        send(node, f"{name}.totals", [('"EUR"', {"k": "EUR"})])
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in ("7.0", 8, None)))
        stage = totals("k") | {"from": f"{name}.in", "to": f"{name}.totals"}
        node.apply_beside({"pipeline": f"writer{edition}", "edition": edition, "stages": {"totals": stage}})
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), 4, "the table")
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate((7, 8, "null", "EUR"))))
        expected = {0: None, 1: [8], 2: None, 3: ["EUR"]}
        for reader in readers:
            until_equal(lambda of=f"{name}.{reader}": found_groups(node, of), expected, reader)
        send(node, f"{name}.totals", [('"EUR"', None)])
        until_equal(lambda of=f"{name}.foreign_totals": found_groups(node, of), expected | {3: None}, "a deleted row")
        node.delete_beside(f"writer{edition}")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_the_order_of_applies_changes_no_result(node):
    readers, groups = readers_of("totals") | timed_readers(), ("1.10", None, "A", '"B"')
    wanted = [(1.1, None), ("null", None), ("1.10", ["1.10"]), ("A", ["A"]), ('"A"', None)]
    wanted += [("B", None), ('"B"', ['"B"'])]
    for edition, order in [(1, "late"), (1, "seeded"), (2, "late"), (2, "seeded"), (2, "early"), (2, "deleted")]:
        name = f"order_{order}{edition}"
        topics = {f"{name}.in": EVENTS, f"{name}.totals": TABLE | {"partitions": 1}}
        stage = totals("k") | {"from": f"{name}.in", "to": f"{name}.totals"}
        file = pipeline(name, readers, topics | {"@later": TABLE}, edition=edition)
        if order in ("late", "seeded"):
            node.apply(file)
        # The readers store these rows before their table has a writer.
        if order == "seeded":
            send(node, f"{name}.totals", [(k or "null", {"k": k}) for k in groups])
            send(node, f"{name}.later", [(-1, {"n": -1, "k": "A"})])
            for reader in ("foreign_totals", "within"):
                until_equal(lambda of=f"{name}.{reader}": found_groups(node, of), {-1: ["A"]}, reader)
        writer = {"pipeline": f"{name}_writer", "edition": edition, "topics": topics, "stages": {"totals": stage}}
        node.apply_beside(writer)
        written = ["C"] if order == "seeded" else [*groups, "C"]
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in written))
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), len(groups) + 1, "the table")
        if order == "deleted":
            node.delete_beside(f"{name}_writer")
        if order in ("early", "deleted"):
            node.apply(file)
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, (k, _) in enumerate(wanted)))
        node.run("pipeline", "flush", name)
        expected = dict(enumerate(group for _, group in wanted)) | ({-1: ["A"]} if order == "seeded" else {})
        for reader in readers:
            until_equal(lambda of=f"{name}.{reader}": found_groups(node, of), expected, f"{name}.{reader}")
            assert_no_shuffle_headers(node, f"{name}.{reader}")
        if order != "deleted":
            node.delete_beside(f"{name}_writer")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_tombstone_ends_the_version_with_its_bytes(node):
    """`"EUR"` is a producer's JSON, and `"x"` a text. Their tombstones don't show that."""
    seeded = [('"EUR"', "EUR"), ('"CHF"', "CHF"), ('{"k":7}', 7), ('"1.50"', "1.50")]
    texts = ["x", '"x"', "y", '"y"']
    fields = [*[k for _, k in seeded], *texts]
    for edition, is_late in ((1, False), (1, True), (2, False), (2, True)):
        name = f"ends{edition}{is_late}".lower()
        writer = {"totals": totals("k") | {"from": f"{name}.in", "to": f"{name}.totals"}}
        stages = {"as_of": timed_readers()["as_of"]} | ({} if is_late else writer)
        apply(node, name, stages, {"@later": EVENTS, "@totals": TABLE | {"partitions": 1}}, edition=edition)
        send(node, f"{name}.totals", [(key, {"k": k}) for key, k in seeded])
        if is_late:
            node.run("pipeline", "flush", name)
            node.apply_beside({"pipeline": f"{name}_writer", "stages": writer})
        send(node, f"{name}.in", enumerate({"k": k, "total": 1} for k in texts))
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), len(fields), "the table")
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate(fields)))
        deleted = {'"EUR"': "EUR", '{"k":7}': 7, '"1.50"': "1.50", '"x"': '"x"', "y": "y"}
        send(node, f"{name}.totals", [(key, None) for key in deleted])
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate(fields, len(fields))))
        node.run("pipeline", "flush", name)
        expected = [[k] for k in fields] + [None if k in deleted.values() else [k] for k in fields]
        equal((name, dict(enumerate(expected))), (name, found_groups(node, f"{name}.as_of")))
        if is_late:
            node.delete_beside(f"{name}_writer")
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_text_with_quotes_finds_only_its_bytes_among_the_keys_of_a_producer(node):
    stages = timed_readers() | {"foreign": join("later", "totals", by={"a": "k"}, unmatched="a")}
    for edition in (1, 2):
        name = f"quoted{edition}"
        apply(node, name, stages, {"@later": TABLE, "@totals": TABLE}, edition=edition)
        send(node, f"{name}.totals", [(key, {"k": at}) for at, key in enumerate(("x", '"y"'))])
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate(("x", '"x"', "y", '"y"'))))
        node.run("pipeline", "flush", name)
        for stage in stages:
            equal((stage, {0: [0], 1: None, 2: [1], 3: [1]}), (stage, found_groups(node, f"{name}.{stage}")))
        node.run("pipeline", "delete", name)


@not_in_gate
def test_a_tombstone_that_overtakes_its_version_ends_it(node):
    stages = {"totals": totals("k"), "as_of": timed_readers()["as_of"]}
    apply(node, "overtaken", stages, {"@later": EVENTS, "@totals": TABLE | {"partitions": 1}})
    now, producer = int(time.time() * 1000), Producer({"bootstrap.servers": node.bootstrap})
    for topic, key, value, age in (
        ("totals", '"EUR"', None, 20),
        ("totals", '"EUR"', {"k": "EUR"}, 40),
        ("later", "0", {"n": 0, "k": "EUR"}, 30),
        ("later", "0", {"n": 1, "k": "EUR"}, 10),
    ):
        producer.produce(f"overtaken.{topic}", value and json.dumps(value), key, timestamp=now - age)
        equal(0, producer.flush(PATIENCE))
    node.run("pipeline", "flush", "overtaken")
    equal({0: ["EUR"], 1: None}, found_groups(node, "overtaken.as_of"))
    node.run("pipeline", "delete", "overtaken")


@not_in_gate
def test_two_writers_may_make_their_keys_of_other_fields(node):
    query = {"sql": 'SELECT code, count(*) AS n FROM "@codes" GROUP BY code'}
    readers = readers_of("totals") | timed_readers()
    readers["foreign_totals"] |= {"read": "table"}
    topics = {"@later": TABLE, "@totals": TABLE | {"partitions": 1}, "@codes": EVENTS | {"columns": "code int"}}
    for edition in (1, 2):
        name = f"fields{edition}"
        file = pipeline(name, {"totals": totals("k"), "query": query} | readers, topics, edition=edition)
        file["stages"]["query"]["to"] = f"{name}.totals"
        node.apply(file)
        send(node, f"{name}.in", [(0, {"k": "7.0", "total": 1})])
        send(node, f"{name}.codes", [(0, {"code": 8})])
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), 2, "the table")
        send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate((7, "7.0", 8))))
        node.run("pipeline", "flush", name)
        for reader in readers:
            equal((reader, {0: None, 1: ["7.0"], 2: [None]}), (reader, found_groups(node, f"{name}.{reader}")))
        node.run("pipeline", "delete", name)


@not_in_gate
def test_the_first_edition_runs_on_when_a_composite_key_gets_a_writer(node):
    back = ["to", "from"]
    stages = {"foreign": join("later", "t", by={"a": back}), "timed": by_time("later", "t", (back, "$key"))}
    apply(node, "trips", stages, {"@later": TABLE, "@t": TABLE})
    writer = {"from": "trips.in", "by": ["from", "to"], "to": "trips.t"}
    node.apply_beside({"pipeline": "trips_writer", "stages": {"keyed": writer}})
    trips = [{"from": "a", "to": "b", "total": 1}, {"from": "b", "to": "a", "total": 2}]
    send(node, "trips.in", enumerate(trips))
    until_equal(lambda: len(rows(node, "trips.t")), 2, "the table")
    send(node, "trips.later", enumerate(trips))
    for name in stages:
        until_equal(lambda of=f"trips.{name}": sorted(pair[1:] for pair in pairs(node, of)), [(1, 2), (2, 1)], name)
    node.delete_beside("trips_writer")
    node.run("pipeline", "delete", "trips")


@not_in_gate
def test_edition_2_rejects_json_keys_in_a_join_by_the_keys_of_two_stages(node):
    stages = {"a": totals("k"), "b": totals("k"), "timed": by_time("a", "b", as_of="b")}
    apply(node, "bare", stages, {"@b": TABLE}, edition=2)
    send(node, "bare.b", [('"EUR"', {"k": "EUR"})])
    expect_stop(node, "a join by time would miss it")
    node.run("pipeline", "delete", "bare")


@not_in_gate
def test_a_paused_reader_passes_the_rows_of_an_edit_that_was_rolled_back(node):
    topics = {"edited.in": EVENTS, "edited.totals": TABLE}

    def write_by(field, groups):
        stage = totals(field) | {"from": "edited.in", "to": "edited.totals"}
        node.apply_beside({"pipeline": "edited_writer", "edition": 2, "topics": topics, "stages": {"totals": stage}})
        until_equal(lambda: sorted(rows(node, "edited.totals")), sorted(groups), f"the totals by {field}")

    readers = readers_of("totals")
    apply(node, "edited", readers, topics | {"@later": TABLE}, edition=2)
    groups, codes = ["a", "1.10"], ["2.50", '"x"']
    send(node, "edited.in", [(n, {"k": groups[n], "code": codes[n], "total": 1}) for n in (0, 1)])
    write_by("k", groups)
    node.run("pipeline", "pause", "edited")
    write_by("code", codes)
    write_by("k", groups)
    send(node, "edited.later", enumerate({"n": n, "k": k} for n, k in enumerate((2.5, '"x"', 1.1, "1.10", "a"))))
    node.run("pipeline", "resume", "edited")
    expected = {0: None, 1: None, 2: None, 3: ["1.10"], 4: ["a"]}
    for reader in readers:
        until_equal(lambda of=f"edited.{reader}": found_groups(node, of), expected, reader)
    node.delete_beside("edited_writer")
    node.run("pipeline", "delete", "edited")


@not_in_gate
def test_a_later_writer_hides_no_text_with_quotes(node):
    stages = timed_readers() | {
        "foreign": readers_of("totals")["foreign_totals"],
        "keys": join("later", "totals", unmatched="a"),
    }
    for reader, edition in (("foreign", 2), ("keys", 2), ("as_of", 1), ("as_of", 2)):
        name, topics = f"hides_{reader}{edition}", {"@later": TABLE, "@totals": TABLE | {"partitions": 1}}
        apply(node, name, {reader: stages[reader]}, topics, edition=edition)
        # A tombstone with the same bytes is no other key.
        seeded = [('"x"', {"k": '"x"'}), ('"x"', None), ('"x"', {"k": '"x"'}), ('"y"', {"k": '"y"'}), ('"y"', None)]
        send(node, f"{name}.totals", [*seeded, ('"z"', {"k": "z", "raw": '"z"'})])
        node.run("pipeline", "flush", name)
        writer = totals("k") | {"from": f"{name}.in", "to": f"{name}.totals"}
        node.apply_beside({"pipeline": f"{name}_writer", "edition": edition, "stages": {"totals": writer}})
        send(node, f"{name}.in", [(0, {"k": "x", "total": 1})])
        until_equal(lambda name=name: len(rows(node, f"{name}.totals")), 3, "the table")
        if reader != "as_of":
            expect_stop(node, "would replace the row of a text with quotes")
        if reader == "foreign":
            node.run("pipeline", "rebuild", name)
        if reader != "keys":
            send(node, f"{name}.later", enumerate({"n": n, "k": k} for n, k in enumerate(("x", '"x"', '"y"', "z"))))
            node.run("pipeline", "flush", name)
            equal({0: ["x"], 1: ['"x"'], 2: None, 3: ["z"]}, found_groups(node, f"{name}.{reader}"))
        node.delete_beside(f"{name}_writer")
        node.run("pipeline", "delete", name)


def test_a_plugin_before_a_join_gets_the_key_as_it_was_written(node):
    timed = by_time("in", "b", ("k", "$key"))
    plugins = [builtin("jq", program=". + {key: $key}"), {key: timed.pop(key) for key in ("plugin", "config")}]
    apply(node, "seen", {"pairs": timed | {"plugins": plugins}}, {"@b": EVENTS})
    send(node, "seen.b", [(key, {}) for key in ("1.10", '{"id": 7}', '"2.50"')])
    send(node, "seen.in", enumerate({"k": k} for k in (1.1, "1.1", "1.10", 7, 2.5)))
    node.run("pipeline", "flush", "seen")
    found = sorted((key, row["a"]["key"], row["b"]["key"]) for key, row in results(node, "seen.pairs"))
    equal([("1.1", "1.1", "1.10"), ("1.10", "1.10", "1.10"), ("2.5", "2.5", '"2.50"'), ("7", "7", '{"id": 7}')], found)
    assert_no_shuffle_headers(node, "seen.pairs")


@not_in_gate
def test_a_lookup_pairs_columns_by_name(node):
    stages = {"totals": totals(["day", "shop"]), "query": {"sql": query("day, shop").replace("sales", '"@in"')}}
    for name in ("totals", "query"):
        look = {"from": "@events", "by": ["shop", "day"], "tables": {"t": {"topic": f"@{name}", "partitioned": True}}}
        stages[f"of_{name}"] = builtin("enrich", table="t") | look
    topics = {"@in": EVENTS | {"columns": COLUMNS}, "@events": EVENTS, "@query": TABLE, "@totals": TABLE}
    apply(node, "names", stages, topics, edition=2)
    send(node, "names.in", SALES.items())
    node.run("pipeline", "flush", "names")
    send(node, "names.events", SALES.items())
    expected = {"[{},{}]".format(*group): total for group, total in sums(SALES).items()}
    for topic in ("names.of_totals", "names.of_query"):
        until_equal(lambda of=topic: {key: row["t"]["total"] for key, row in rows(node, of).items()}, expected, topic)


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
