"""Steps of random pipelines whose keys are texts, decimals, of mixed types, or composite in any order."""

import json
from collections.abc import Callable
from typing import Any, NamedTuple

from changing_rows import builtin
from random_steps import COMPACTED, Draft, dedupe, jq, key_of, throttle, top, totals, windows

# Each differs from the others, although it looks like one of them, or like JSON.
TEXTS = ["x", '"x"', " x", "X", "07", "a,b", "é", "e\u0301", "[1,2]", "[1, 2]", "\\", "{}"]


class Spelling(NamedTuple):
    """Another way to write the integer `g`: as a jq filter, as a value of SQLite, and as a type of our SQL."""

    filter: str
    value: str
    column_type: str


INTEGER = Spelling(".g", "g", "bigint")
MIXED = Spelling("if (.x // 0) % 2 == 0 then .g else .g | tostring end", "g", "bigint")
SPELLINGS = [
    Spelling(r'"é \(.g)"', "'é ' || g", "text"),
    Spelling(
        f"{json.dumps(TEXTS)}[.g | fabs % {len(TEXTS)}]", f"'{json.dumps(TEXTS)}' ->> (abs(g) % {len(TEXTS)})", "text"
    ),
    Spelling(".g + 0.5", "g + 0.5", "numeric"),
]


def spell(draft: Draft, *others: Spelling) -> Spelling:
    """Writes `g` in another type. Neither `g` nor `h` is null afterwards, because null joins nothing."""
    spelling = draft.chance.choice([*others, *SPELLINGS, *([MIXED, MIXED] if draft.edition > 1 else [])])
    draft.has_mixed_types |= spelling == MIXED
    draft.has_texts_with_quotes |= json.dumps(TEXTS) in spelling.filter
    draft.add(jq(f".g //= 9 | {{g: ({spelling.filter}), h: (.h // 9), x}}"))
    draft.select(g="coalesce(g, 9)", h="coalesce(h, 9)")
    draft.select(g=spelling.value)
    return spelling


def read_integer(draft: Draft) -> None:
    """Makes an integer of `g` again, however it is spelled."""
    texts = json.dumps(TEXTS)
    text = f'. as $text | {texts} | index($text) // ($text | ltrimstr("é ") | tonumber)'
    draft.add(jq(f'.g |= (if type == "string" then {text} else . end | trunc + 0)'))
    place = f"(SELECT key FROM json_each('{texts}') WHERE value = g)"
    draft.select(g=f"coalesce({place}, CAST(replace(g, 'é ', '') AS int))")


def spelled(draft: Draft, step: Callable[[Draft, list[str]], None], by: list[str]) -> None:
    spell(draft)
    step(draft, by)
    read_integer(draft)


def columns(draft: Draft) -> list[str]:
    return draft.chance.sample(["g", "h"], 2)


def spelled_rows(draft: Draft) -> None:
    spelled(draft, *draft.chance.choice([(totals, ["g"]), (totals, columns(draft)), (top, ["g"])]))


def spelled_events(draft: Draft) -> None:
    by = draft.chance.choice([["g"], ["g", "h"]])
    spelled(draft, draft.chance.choice([windows, dedupe, throttle]), by)


def decimal_sums(draft: Draft) -> None:
    """Adds up tenths. A sum of doubles, like 0.30000000000000004, is no whole number of tenths."""
    draft.add(jq("{g, x: ((.x // 0) / 10)}"))
    draft.add_with_state(builtin("aggregate", by=["g"], values={"x": {"sum": "x"}, "h": {"max": "x"}}))
    draft.add(jq('(.x, .h) |= (if (. * 10 | round) / 10 == . then (. * 10 | round) + 0 else "inexact" end)'))
    draft.select("rows GROUP BY g", k=key_of(["g"]), h="max(coalesce(x, 0))", x="coalesce(sum(x), 0)")
    draft.writes_table()


def add_counts(draft: Draft, source: str, spelling: Spelling, by: list[str]) -> str:
    """Adds a stage that counts each group, as a query or as a plugin. Returns its table."""
    counts = draft.topic(f"counts{len(draft.stages)}", config=COMPACTED)
    work: dict[str, Any]
    if draft.happens(0.5):
        draft.topics[source]["columns"] = f"g {spelling.column_type}, h bigint, x bigint"
        work = {"sql": f'SELECT {", ".join(by)}, count(*) AS n FROM "{source}" GROUP BY 1, 2'}
    else:
        work = {"from": source, "plugins": [builtin("aggregate", by=by, values={"n": "count"})]}
    draft.stages.insert(-1, work | {"to": counts})
    return counts


def select_joined_totals(draft: Draft, by: list[str], group: str, **others: str) -> None:
    draft.add(jq("{g: .a.g, h: .b.h, x: (.a.x + 100 * .b.n)}"))
    draft.select(f"rows GROUP BY {group}", k=key_of(by), x="coalesce(sum(x), 0) + 100 * count(*)", **others)
    draft.may_have_composite_keys = True
    read_integer(draft)


def join_totals(draft: Draft) -> None:
    """Joins two totals of the same rows by their keys."""
    spelling = spell(draft, INTEGER)
    by = columns(draft)
    stage = draft.begin_stage()
    stage["plugins"].append(builtin("aggregate", by=by, values={"x": {"sum": "x"}}))
    draft.add_join(add_counts(draft, stage["from"], spelling, columns(draft)))
    select_joined_totals(draft, by, "g, h")
    draft.writes_table()


def join_own_totals(draft: Draft) -> None:
    """Joins each row with the count of its group, by a composite foreign key."""
    spelling = spell(draft, INTEGER)
    by = columns(draft)
    counts = add_counts(draft, draft.begin_stage()["from"], spelling, by)
    # In the first edition, the order of a list is its meaning.
    draft.add_join(counts, by={"a": columns(draft) if draft.edition > 1 else by})
    draft.add(jq("{g: .a.g, h: .b.h, x: .b.n}"))
    draft.select(x="count(*) OVER (PARTITION BY g, h)")
    read_integer(draft)
    draft.writes_table()


def join_windows(draft: Draft) -> None:
    """Joins two totals of the same windows by their keys and their time."""
    spell(draft, INTEGER)
    source = draft.begin_stage()["from"]
    by = columns(draft)
    window = {"window": "200ms", "grace": f"{draft.disorder_ms}ms"}
    counts = draft.topic(f"counts{len(draft.stages)}")
    counting = builtin("aggregate", by=columns(draft), values={"n": "count"}, **window)
    draft.stages[-1]["plugins"].append(builtin("aggregate", by=by, values={"x": {"sum": "x"}}, **window))
    draft.stages[-1]["idle"] = "never"
    draft.stages.insert(-1, {"from": source, "plugins": [counting], "idle": "never", "to": counts})
    draft.add_join(counts, within="100ms")
    draft.wait_for_time()
    select_joined_totals(draft, by, "g, h, t / 200", t="t / 200 * 200 + 199")
