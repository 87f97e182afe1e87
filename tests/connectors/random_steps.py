"""The steps of random pipelines. Each is written twice: as plugins, and as SQL.

A query reads the table `rows` of the step before it. A row has the key `k`, the timestamp `t`, its number `n` in the
input, and the fields `g`, `h` and `x`, which are integers or null between two steps.
"""

import random
from typing import Any

from captured import Row
from changing_rows import builtin

COLUMNS = "ktnghx"
GROUPS: list[list[str]] = [["g"], ["h"], ["g", "h"], ["h", "g"], ["k"], []]
KEPT = {"retention.ms": "-1"}
COMPACTED = {"cleanup.policy": "compact"}


def jq(program: str, **config: Any) -> Row:
    return builtin("jq", program=program, **config)


def key_of(columns: list[str]) -> str:
    if columns == ["k"]:
        return "k"
    return f"coalesce({columns[0]}, 'null')" if len(columns) == 1 else f"json_array({', '.join(columns)})"


def same(columns: list[str], left: str, right: str) -> str:
    return " AND ".join(f"{left}.{column} IS {right}.{column}" for column in columns) or "true"


class Draft:
    """A pipeline that grows step by step, and what the manual promises about its last output."""

    def __init__(self, seed: int) -> None:
        self.name = f"seed{seed}"
        self.chance = random.Random(seed)
        self.topics: Row = {}
        self.stages: list[Row] = []
        self.queries: list[str] = []
        self.inputs: dict[str, str] = {}
        self.transforms: set[str] = set()
        # A pipeline may be refused only if it has one of these reasons. If it runs, it must be exact all the same.
        self.doubts: list[str] = []
        self.edition = 1 + seed % 2
        self.kind = self.chance.choice(["events", "table"])
        self.has_envelopes = self.kind == "table" and self.happens(0.35)
        self.disorder_ms = self.chance.choice([0, 0, 300])
        self.has_known_times = True
        self.has_input_order = True
        self.has_input_records = True
        self.may_have_composite_keys = False
        self.has_mixed_types = False
        self.has_texts_with_quotes = False
        self.stage_has_state = False
        self.output = self.input("input", self.kind)
        # Different keys of one partition always have ties, whose only right winner is the first record.
        self.has_ties_between_partitions = self.topics[self.output]["partitions"] > 1 and self.happens(0.4)
        self.begin_stage()

    def happens(self, probability: float) -> bool:
        return self.chance.random() < probability

    def topic(self, name: str, **settings: Any) -> str:
        topic = f"{self.name}.{name}"
        self.topics.setdefault(topic, {"partitions": self.chance.choice([1, 1, 3, 3, 7]), **settings})
        return topic

    def input(self, name: str, kind: str) -> str:
        self.inputs[name] = kind
        if kind != "table":
            return self.topic(name, config=KEPT)
        return self.topic(name, config=COMPACTED) if self.happens(0.5) else self.topic(name, kind=kind, config=KEPT)

    def begin_stage(self) -> Row:
        if not self.stages or self.stages[-1].get("plugins") != []:
            self.stages.append({"from": self.output, "plugins": [], "to": self.topic(str(len(self.stages)))})
            self.output = self.stages[-1]["to"]
            self.stage_has_state = False
        return self.stages[-1]

    def add(self, *plugins: Row) -> None:
        for plugin in plugins:
            if self.happens(0.12) or len(self.stages[-1]["plugins"]) > 12:
                self.begin_stage()
            self.stages[-1]["plugins"].append(plugin)
            self.transforms.add(plugin["plugin"])

    def add_with_state(self, plugin: Row) -> None:
        if self.stage_has_state and not self.doubts and self.happens(0.06):
            self.doubts.append("two plugins with state in a stage")
        elif self.stage_has_state:
            self.begin_stage()
        self.add(plugin)
        self.stage_has_state = True

    def add_join(self, other: str, **config: Any) -> None:
        stage = self.begin_stage()
        topics = {"a": stage["from"], "b": other}
        stage["from"] = list(topics.values())
        self.add_with_state(builtin("join", topics=topics, **config))
        self.has_input_order = self.has_input_records = False

    def wait_for_time(self) -> None:
        """A busy machine must not make an input idle."""
        self.stages[-1]["idle"] = "never"
        self.stages[-1]["plugins"][-1]["config"]["grace"] = f"{self.disorder_ms}ms"

    def select(self, rest: str = "rows", **columns: str) -> None:
        self.queries.append(f"SELECT {', '.join(columns.get(name, name) for name in COLUMNS)} FROM {rest}")

    def loses_rows(self) -> None:
        """After this step, the key of a record does not tell which row it replaces."""
        if self.kind == "table":
            self.kind = "updates"

    def changes_keys(self) -> None:
        self.has_input_order = False
        self.loses_rows()

    def writes_table(self) -> None:
        self.kind = "table"
        self.has_known_times = False
        self.has_input_order = self.has_input_records = False

    def has_order(self, by: list[str]) -> bool:
        """Returns true if `t, n` is the only right order within a group. Ties between partitions have none."""
        return self.has_input_order and (by == ["k"] or not self.has_ties_between_partitions)

    def has_origin_order(self) -> bool:
        """Returns true if records with equal times come from one partition of the input, wherever they are now."""
        return self.has_input_records and not self.has_ties_between_partitions


def filter_rows(draft: Draft) -> None:
    plugin, condition = draft.chance.choice(
        [
            (builtin("filter", field="x", gte=0), "x >= 0"),
            (builtin("filter", field="h", equals=1, action="drop"), "h IS NOT 1"),
            (builtin("filter", field="/g", not_equals=None), "g NOT NULL"),
            (jq("select((.x // 1) % 3 != 0)"), "coalesce(x, 1) % 3 != 0"),
        ]
    )
    draft.add(plugin)
    draft.select(f"rows WHERE {condition}")


def compute(draft: Draft) -> None:
    draft.add(jq("{g: .h, h: .g, x: ((.x // 1) * 2)}", numbers=draft.chance.choice(["float", "exact"])))
    draft.select(g="h", h="g", x="coalesce(x, 1) * 2")


def sql_stage(draft: Draft) -> None:
    """A query is a whole stage, so plugins come before and behind it."""
    draft.add(jq("{g, h, x}"))
    stage = draft.begin_stage()
    topic = stage.pop("from")
    del stage["plugins"]
    draft.topics[topic]["columns"] = "g bigint, h bigint, x bigint"
    stage["sql"] = f'SELECT h AS g, g AS h, x + 1 AS x FROM "{topic}" WHERE h IS DISTINCT FROM 2'
    draft.transforms.add("builtin:sql")
    draft.begin_stage()
    draft.add(jq("."))
    draft.select("rows WHERE h IS NOT 2", g="h", h="g", x="x + 1")
    if draft.kind == "table":
        draft.writes_table()


def split(draft: Draft) -> None:
    draft.add(jq("., (select(.h != 1) | .x = 5)"))
    draft.select("rows UNION ALL SELECT k, t, 2 * n + 1, g, h, 5 FROM rows WHERE h IS NOT 1", n="2 * n")
    draft.loses_rows()


def mask(draft: Draft) -> None:
    draft.add(jq("{g, h, items: [{x: ((.x // 0) + 0.75)}]}"), builtin("mask", remove=["h"], round={"items.0.x": 0}))
    draft.add(jq("{g, h, x: .items[0].x}"))
    draft.select(h="NULL", x="coalesce(x, 0) + 1")


def pseudonymize(draft: Draft) -> None:
    draft.add(builtin("pseudonymize", fields=["h"]), jq(".h |= if . then explode[0] else null end"))
    draft.select(h="unicode(pseudonym('h' || char(0) || h))")


def ask(draft: Draft) -> None:
    """The service negates a number, and knows no multiple of 5."""
    missing = draft.chance.choice(["keep", "drop"])
    draft.add(builtin("http", url="/{value.x}", missing=missing, **{"as": "x"}))
    draft.select("rows" if missing == "keep" else "rows WHERE x % 5", x="iif(x % 5, -x, NULL)")


def sample(draft: Draft) -> None:
    draft.add(jq(".x = ((.x // 0) % 20 + 20) % 20"), builtin("sample", share="70%", by="x"))
    draft.select(x="(coalesce(x, 0) % 20 + 20) % 20")
    draft.select("rows WHERE x IN sampled")


def csv_lines(draft: Draft) -> None:
    columns = ["h", "g", "x", "one"]
    draft.add(jq("[.g, .h, .x, 1] | @csv", raw_output=True))
    draft.add(builtin("csv-lines", columns=columns, numbers=columns, header=False))
    draft.select(g="h", h="g")


def parse(draft: Draft) -> None:
    draft.add(jq(r'"h=\(.g) g=\(.h) x=\(.x)"', raw_output=True))
    draft.add(builtin("parse", format="logfmt", types=dict.fromkeys("ghx", "integer")))
    draft.select(g="h", h="g")


def avro(draft: Draft) -> None:
    draft.add(jq("{g, h, x}"), *(builtin(name, subject="row-value") for name in ("encode", "validate", "decode")))


def access_log(draft: Draft) -> None:
    line = r'"c\(.g) - - [01/Mar/2023:10:00:01 +0000] \"GET /\(.h) HTTP/1.1\" \(if .x > 3 then 200 else 404 end) 7"'
    draft.add(jq(line, raw_output=True), builtin("access-log-parser"))
    draft.select(k=f"'c' || {key_of(['g'])}", g="iif(x > 3, 200, 404)", x="7")
    draft.changes_keys()
    if draft.happens(0.5):
        draft.add_with_state(builtin("access-log-errors"))
        draft.select("rows WHERE g = 404", k=f"'404 /' || {key_of(['h'])}", x="row_number() OVER (PARTITION BY h)")
        draft.has_known_times = draft.has_input_records = False
    draft.add(jq("{g: .status, h: (.path[1:] | fromjson), x: (.count // .bytes)}"))


def rekey(draft: Draft) -> None:
    draft.add(jq(".g //= 9"))
    way = draft.chance.choice(["rekey", "jq", "parse", "csv-lines", "by"])
    if way == "by":
        draft.begin_stage()["by"] = "g"
        draft.add(jq("."))
    elif way in ("parse", "csv-lines"):
        draft.add(jq("[.g, .h, .x] | @csv", raw_output=True))
        pattern = {"pattern": "(?<g>.*),(?<h>.*),(?<x>.*)", "types": dict.fromkeys("ghx", "integer")}
        columns = {"columns": list("ghx"), "numbers": list("ghx"), "header": False}
        draft.add(builtin(way, key="g", **(pattern if way == "parse" else columns)))
    else:
        draft.add(builtin("rekey", by="g") if way == "rekey" else jq("emit({key: .g})"))
    draft.select(k="coalesce(g, 9)", g="coalesce(g, 9)")
    draft.changes_keys()
    if draft.kind == "events" and draft.happens(0.5):
        aggregate(draft, ["k"])
        draft.writes_table()
    # A plugin that repartitions can't share the stage with `by`.
    draft.stage_has_state |= way == "by"


def regroup(draft: Draft) -> None:
    draft.add_with_state(builtin("regroup", groups=["g"]))
    draft.select(k=key_of(["g"]))
    draft.has_input_records = False
    draft.changes_keys()


def enrich(draft: Draft) -> None:
    missing = draft.chance.choice(["keep", "drop"])
    by = draft.chance.choice([{}, {"by": "g"}])
    draft.add_with_state(builtin("enrich", table="fixed", missing=missing, **by))
    draft.stages[-1]["tables"] = {"fixed": draft.input("fixed", "table")}
    draft.add(jq("{g, h: .fixed.h, x}"))
    joined = f"rows a {'LEFT' if missing == 'keep' else ''} JOIN fixed b ON b.k = '' || a.{by.get('by', 'k')}"
    draft.queries.append(f"SELECT a.k, a.t, a.n, a.g, b.h, a.x FROM {joined}")


def aggregate(draft: Draft, by: list[str], **window: Any) -> None:
    """With a window, `n` of each row must be its place in time, and `t` the last millisecond of its window."""
    if "session" in window.get("window", ""):
        order = f"(PARTITION BY {key_of(by)} ORDER BY n)"
        starts = f"SELECT *, coalesce(t - lag(t) OVER {order} >= 150, 0) AS is_start FROM rows"
        draft.select(f"({starts})", t=f"sum(is_start) OVER {order}")
    group = [*by, "t"] if window else by
    draft.may_have_composite_keys |= len(by) > 1
    one = f"(SELECT x FROM rows other WHERE x NOT NULL AND {same(group, 'other', 'rows')} {{}} LIMIT 1)"
    # Each function has its query, and a jq filter that makes an integer of its result.
    functions: list[tuple[Any, str, str]] = [
        ("count", "count(*)", ""),
        ({"count": "x"}, "count(x)", ""),
        ({"sum": "x"}, "coalesce(sum(x), 0)", ""),
        ({"min": "x"}, "min(x)", ""),
        ({"max": "x"}, "max(x)", ""),
        ({"distinct": "x"}, "count(DISTINCT x)", ""),
        ({"average": "x"}, "CAST(coalesce(avg(x), 0) * 16 AS int)", "(. // 0) * 16 | trunc + 0"),
        ({"top": 2, "of": "x"}, one.format("GROUP BY x ORDER BY count(*) DESC, x"), ".[0].value"),
    ]
    if draft.has_order(by) or draft.has_origin_order():
        functions += 2 * [({"first": "x"}, one.format("ORDER BY t, n"), "")]
        functions += 2 * [({"last": "x"}, one.format("ORDER BY t DESC, n DESC"), "")]
    chosen = {column: draft.chance.choice(functions) for column in "ghx" if column not in by}
    values = {column: value for column, (value, _, _) in chosen.items()} | ({} if by else {"size": "count"})
    draft.add_with_state(builtin("aggregate", values=values, **window, **({} if by == ["k"] else {"by": by})))
    if window:
        draft.wait_for_time()
    if not by:
        # The total of no rows is written only if there has been a row.
        draft.add(builtin("filter", field="size", gt=0))
    if filters := [f".{column} |= ({integer})" for column, (_, _, integer) in chosen.items() if integer]:
        draft.add(jq(" | ".join(filters)))
    queries = {column: query for column, (_, query, _) in chosen.items()}
    draft.select(f"rows GROUP BY {', '.join(group) or 'NULL'}", k=key_of(by), **queries)


def totals(draft: Draft, by: list[str] | None = None) -> None:
    aggregate(draft, by or draft.chance.choice(GROUPS))
    draft.writes_table()


def windows(draft: Draft, by: list[str] | None = None) -> None:
    window = draft.chance.choice(["200ms", "200ms", {"hopping": "400ms", "every": "200ms"}, {"session": "150ms"}])
    draft.select(n="row_number() OVER (ORDER BY t, n)", t="t" if "session" in window else "t / 200 * 200 + 199")
    if "hopping" in window:
        draft.select("rows, json_each('[0, 200]')", t="t + value")
    emit = "change" if draft.happens(0.1) else "close"
    aggregate(draft, by or draft.chance.choice(GROUPS), window=window, emit=emit)
    draft.kind = "updates" if emit == "change" else "events"
    draft.has_input_order = draft.has_input_records = False
    draft.has_known_times &= "session" not in window


def top(draft: Draft, by: list[str] | None = None) -> None:
    by = by or draft.chance.choice([["g"], []])
    limit = draft.chance.choice([1, 3, 20])
    draft.add_with_state(builtin("top", by=by, order=[{"desc": "x"}, "g"], limit=limit, **{"as": "h"}))
    draft.select(h=f"row_number() OVER (PARTITION BY {key_of(by)} ORDER BY x DESC NULLS LAST, g NULLS LAST)")
    draft.select(f"rows WHERE h <= {limit}", k=key_of([*by, "h"]))
    draft.writes_table()


def pass_first(draft: Draft, plugin: Row, by: list[str], span: str, limit: int) -> None:
    """Adds a plugin that passes the first records of each group in each span of time."""
    order = draft.chance.choice(["key", "any"])
    plugin["config"] |= {"by": ["$key"] if by == ["k"] else by, "missing": "group", "order": order}
    draft.add_with_state(plugin)
    draft.wait_for_time()
    place = f"row_number() OVER (PARTITION BY {key_of(by)}, {span} ORDER BY t, n)"
    draft.select(f"(SELECT *, {place} AS place FROM rows) WHERE place <= {limit}")
    draft.loses_rows()
    has_one_winner = draft.has_order(by) or draft.has_origin_order()
    if not has_one_winner:
        # Any of the records with the same time may win, so only what they have in common is kept.
        lost = {column: "1" for column in "ghx" if column not in by}
        program = " | ".join(f".{column} = 1" for column in lost)
        draft.add(jq(program if by == ["k"] else f"{program} | emit({{key: (.g | tostring)}})"))
        draft.select(k=key_of(by[:1]), **lost)
    draft.has_input_records &= has_one_winner
    draft.has_input_order = draft.has_order(by) and (order == "key" or by == ["k"])


def dedupe(draft: Draft, by: list[str] | None = None) -> None:
    by = by or draft.chance.choice([["k"], ["g"], ["g", "h"]])
    group = key_of(by)
    following = f"SELECT min(t) FROM rows WHERE {group} = name AND t >= time + 300"
    passed = f"""WITH RECURSIVE passed (name, time) AS (SELECT {group}, min(t) FROM rows GROUP BY 1
        UNION SELECT name, ({following}) FROM passed) SELECT * FROM passed"""
    draft.select(f"rows WHERE ({group}, t) IN ({passed})")
    pass_first(draft, builtin("dedupe", within="300ms"), by, "t", 1)


def throttle(draft: Draft, by: list[str] | None = None) -> None:
    by = by or draft.chance.choice([["k"], ["g"]])
    pass_first(draft, builtin("throttle", limit=2, per="500ms"), by, "t / 500", 2)


def select_pairs(draft: Draft, other: str, condition: str, unmatched: list[str]) -> None:
    draft.add(jq("{g: .b.g, h: .a.h, x: (.a.x // .b.x)}"))
    time = "coalesce(max(a.t, b.t), a.t, b.t)"
    pairs = f"rows a {'LEFT' if 'a' in unmatched else ''} JOIN {other} b ON {condition}"
    query = f"SELECT a.k, {time}, a.n, b.g, a.h, coalesce(a.x, b.x) FROM {pairs}"
    alone = f"SELECT k, t, n, g, NULL, x FROM {other} b WHERE NOT EXISTS (SELECT 1 FROM rows a WHERE {condition})"
    draft.queries.append(f"{query} UNION ALL {alone}" if "b" in unmatched else query)


def join_tables(draft: Draft) -> None:
    by = draft.chance.choice([{}, {"a": "g"}])
    if not by and draft.may_have_composite_keys:
        draft.doubts.append("keys that can never match")
    unmatched = [side for side in ("a" if by else "ab") if draft.happens(0.5)]
    draft.add_join(draft.input("other", "table"), by=by, unmatched=unmatched)
    select_pairs(draft, "other", f"b.k = '' || a.{by.get('a', 'k')}", unmatched)
    draft.writes_table()


def join_by_time(draft: Draft, other: str, **config: Any) -> None:
    if draft.may_have_composite_keys:
        draft.doubts.append("keys that can never match")
    draft.add_join(other, **config)
    draft.wait_for_time()
    if draft.happens(0.5):
        draft.stages[-1]["by"] = "$key"


def join_events(draft: Draft) -> None:
    unmatched = [side for side in "ab" if draft.happens(0.5)]
    join_by_time(draft, draft.input("clicks", "events"), within="100ms", unmatched=unmatched)
    select_pairs(draft, "clicks", "a.k = b.k AND abs(a.t - b.t) <= 100", unmatched)
    draft.loses_rows()


def join_as_of(draft: Draft) -> None:
    unmatched = draft.chance.choice([[], ["a"]])
    join_by_time(draft, draft.input("rates", "versions"), as_of="b", unmatched=unmatched)
    latest = "SELECT n FROM log WHERE topic = 'rates' AND k = a.k AND t <= a.t ORDER BY t DESC, n DESC LIMIT 1"
    select_pairs(draft, "rates", f"b.n = ({latest})", unmatched)
    draft.loses_rows()
