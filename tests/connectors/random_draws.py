"""Draws a pipeline from a seed: a few steps that suit their input, and sometimes one that does not."""

from collections.abc import Callable

from random_keys import decimal_sums, join_own_totals, join_totals, join_windows, spelled_events, spelled_rows
from random_steps import (
    COMPACTED,
    KEPT,
    Draft,
    access_log,
    ask,
    avro,
    compute,
    csv_lines,
    dedupe,
    enrich,
    filter_rows,
    join_as_of,
    join_events,
    join_tables,
    jq,
    mask,
    parse,
    pseudonymize,
    regroup,
    rekey,
    sample,
    split,
    sql_stage,
    throttle,
    top,
    totals,
    windows,
)

Step = Callable[[Draft], None]

FOR_BOTH: list[Step] = [filter_rows, compute, mask, pseudonymize, sample, csv_lines, parse, avro, enrich, ask]
FOR_BOTH += [
    filter_rows,
    top,
    top,
    totals,
    totals,
    totals,
    sql_stage,
    join_totals,
    join_totals,
    spelled_rows,
    spelled_rows,
    decimal_sums,
]
BY_TIME: list[Step] = [windows, windows, dedupe, throttle, join_events, join_as_of]
OF_EVENTS: list[Step] = [spelled_events, spelled_events, join_windows]
RIGHT: dict[str, list[Step]] = {
    "events": [*FOR_BOTH, *BY_TIME, *BY_TIME, *OF_EVENTS, rekey, rekey, rekey, split, access_log],
    "table": [*FOR_BOTH, totals, totals, join_tables, join_tables, join_tables, join_tables, join_own_totals],
    "updates": [],
}
WRONG: dict[str, list[Step]] = {
    "events": [join_tables],
    "table": [*BY_TIME, rekey, rekey, rekey, split, access_log, regroup],
    "updates": [filter_rows, totals, totals, top, join_tables],
}


def draw(seed: int) -> Draft:
    draft = Draft(seed)
    if draft.has_envelopes:
        draft.add(jq(".after"))
    steps_left = draft.chance.randint(2, 4)
    # A second mistake would hide the first. But updates have no right answer, so a step that needs rows must follow.
    while (steps_left > 0 and not draft.doubts) or draft.kind == "updates":
        is_wrong = draft.happens({"events": 0.01, "table": 0.1, "updates": 1}[draft.kind])
        step = draft.chance.choice((WRONG if is_wrong else RIGHT)[draft.kind])
        if is_wrong:
            draft.doubts.append(f"{step.__name__} of {draft.kind}")
        elif step in BY_TIME + OF_EVENTS and not draft.has_known_times:
            continue
        if draft.happens(0.15) and draft.kind == "table" and step not in BY_TIME:
            draft.begin_stage()["read"] = "table"
        step(draft)
        steps_left -= 1
    draft.topics[draft.output]["config"] = COMPACTED if draft.kind == "table" else KEPT
    first = draft.stages[0]
    if draft.inputs["input"] == "events" and isinstance(first["from"], str) and draft.happens(0.3):
        first["time"] = "at"
    return draft
