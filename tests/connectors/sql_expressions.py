"""Typed random SQL expressions that never fail, and that have only one right value.

The type `int` is any integer. A `numeric` has a definite scale, but a `loose` one has not: the key of the group of 1.0
and 1.00 can be either. Floats are multiples of 1/4, so their sums don't depend on the order.
"""

import re
from random import Random
from typing import NamedTuple


class Term(NamedTuple):
    text: str
    type: str

    def merged(self) -> Term:
        """Returns the term after an operator has chosen one of several equal values."""
        return Term(self.text, "loose" if self.type == "numeric" else self.type)


def forms(**lists: str) -> dict[str, list[str]]:
    return {name: re.split(r"\s*;\s*", text.strip()) for name, text in lists.items()}


LITERALS = forms(
    int="0; 1; 2; 3; (-2)",
    numeric="1.0; 0.50; 2.125; (-1.5)",
    loose="1.00; 2.5",
    float="0.5::float8; 2::double precision",
    text="'a'::text; text 'Ab'; CAST('' AS text)",
    bool="true; true; false",
    date="DATE '2024-03-31'",
    timestamp="TIMESTAMP '2024-03-31 02:30:00'",
    timestamptz="TIMESTAMPTZ '2023-11-14 22:13:30+00'",
    interval="INTERVAL '90 minutes'; INTERVAL '1 day'",
    jsonb="""'{"a": 1}'::jsonb""",
    uuid="'00000000-0000-0000-0000-000000000001'::uuid",
)
# `$same` is one type throughout a form.
FUNCTIONS = forms(
    int="""($int + $int); ($int - $int); ($int % 7 * 3); ($int % 3); ($int / 2); ($int / nullif($int, 0)); abs($int);
        (- $int); length($text); strpos($text, 'b'); ($loose % 5)::int; $bool::int; ($date - $date); $int::bigint;
        ($jsonb ->> 'a')::int; extract(month FROM $date)::int; extract(hour FROM $timestamptz)::int;
        CASE WHEN $int % 2 = 0 THEN 0 ELSE 1 END; CASE $int WHEN 1 THEN $int WHEN 2 THEN 0 END""",
    numeric="""($numeric + $numeric); ($numeric - $int); ($numeric * $numeric); ($numeric / nullif($numeric, 0));
        ($int / 4.0); round($loose, 2); trunc($loose, 1); floor($loose); abs($numeric); $int::numeric;
        ($loose % 1000)::numeric(8,1); extract(epoch FROM $interval); extract(second FROM $timestamp)""",
    loose="($loose + $loose); ($loose * $int); (- $loose)",
    float="($float + $float); ($float * 2); ($int % 100)::float8; abs($float)",
    text="""($text || $text); ($text || '-' || $int); upper($text); lower($text); left($text, 1); substr($text, 2);
        trim($text); replace($text, 'a', 'bb'); concat($text, $int); $int::text; $numeric::text; $date::text;
        ($jsonb ->> 's'); ($jsonb #>> '{o,s}'); jsonb_typeof($jsonb); to_char($timestamp, 'YYYY-MM'); $uuid::text""",
    bool="""($same = $same); ($same <> $same); ($same < $same); ($same >= $same); ($same IS DISTINCT FROM $same);
        ($same IS NULL); ($same IS NOT NULL); ($bool AND $bool); ($bool OR $bool); ($bool OR $bool); (NOT $bool);
        ($bool IS NOT TRUE); ($int <= $loose); ($int > 0); ($int BETWEEN 1 AND 4); ($int IN (1, 2, NULL));
        ($int NOT IN (0, $int)); ($text LIKE '%a%'); ($text NOT ILIKE 'a_'); ($text <> 'a'); ($jsonb ? 'a');
        ($jsonb @> '{"a": 1}'); ($date <= $timestamp); ($date > '2024-02-01'); ($float < $int)""",
    date="$timestamp::date; $timestamptz::date; ($date + 1)",
    timestamp="""date_trunc('month', $timestamp); ($timestamp + $interval); ($date + INTERVAL '1 month');
        ($timestamptz AT TIME ZONE 'Asia/Tokyo')""",
    timestamptz="""date_trunc('second', $timestamptz); date_trunc('day', $timestamptz); $timestamp::timestamptz;
        ($timestamptz + INTERVAL '2 seconds')""",
    interval="($timestamp - $timestamp); ($timestamptz - $timestamptz)",
    jsonb="($jsonb -> 'o'); ($jsonb -> 0); jsonb_build_object('a', $int % 9, 's', $text)",
)
FOR_ALL_TYPES = [
    "coalesce($own, $own)",
    "coalesce($own, $own)",
    "nullif($own, $own)",
    "greatest($own, $own)",
    "CASE WHEN $bool THEN $own ELSE $own END",
]
# By the type of the argument: the function, a cast of its result, and the type of that.
STATISTICS = [(name, "", "numeric") for name in ("variance", "var_pop", "stddev", "stddev_pop")]
AGGREGATES = {
    "int": [("sum", "::bigint", "int"), ("sum", "::numeric", "numeric"), ("avg", "", "numeric")] * 3 + STATISTICS,
    "numeric": [("sum", "", "numeric"), ("avg", "", "numeric")] * 4 + STATISTICS,
    "loose": [("sum", "", "loose")],
    "float": [("sum", "", "float"), ("avg", "::numeric", "loose")],
    "bool": [("bool_and", "", "bool"), ("bool_or", "", "bool")],
}


def fits(term: Term, wanted: str) -> bool:
    return term.type == wanted or (term.type, wanted) == ("numeric", "loose")


class Expressions(Random):
    """A `scope` has the terms that an expression may use."""

    def happens(self, share: float) -> bool:
        return self.random() < share

    def of_type(self, scope: list[Term], wanted: str, depth: int = 1) -> str:
        found = [term.text for term in scope if fits(term, wanted)]
        if depth <= 0 or (found and self.happens(0.5)):
            return self.choice(found if found and self.happens(0.85) else LITERALS[wanted])
        return self.around(scope, self.choice(scope), wanted, depth).text

    def around(self, scope: list[Term], term: Term, wanted: str | None = None, depth: int = 1) -> Term:
        """Returns a function of the term."""
        choices = []
        for result in [wanted] if wanted else LITERALS:
            general = FOR_ALL_TYPES if wanted or result == term.type else []
            for form in FUNCTIONS.get(result, []) + general:
                parts = re.split(r"\$(\w+)", form.replace("$own", f"${result}").replace("$same", f"${term.type}"))
                choices += [(parts, at, result) for at in range(1, len(parts), 2) if fits(term, parts[at])][:1]
        if not choices:
            return self.around(scope, self.around(scope, term, "bool"), wanted, depth)
        parts, place, result = self.choice(choices)
        others = [other for other in scope if other != term] or scope
        for at in range(1, len(parts), 2):
            parts[at] = term.text if at == place else self.of_type(others, parts[at], depth - 1)
        return Term("".join(parts), result)

    def term(self, scope: list[Term]) -> Term:
        term = self.choice(scope)
        return term if self.happens(0.6) else self.around(scope, term, depth=self.randint(1, 2))

    def condition(self, scope: list[Term]) -> str:
        text = self.around(scope, self.choice(scope), "bool", self.randint(1, 2)).text
        return f"({text} OR {self.condition(scope)})" if self.happens(0.3) else text

    def aggregate(self, scope: list[Term]) -> Term:
        only = f" FILTER (WHERE {self.condition(scope)})" if self.happens(0.2) else ""
        if self.happens(0.15):
            return Term(f"count(*){only}", "int")
        term = self.term(scope + 2 * [term for term in scope if term.type in AGGREGATES])
        if self.happens(0.25):
            term = Term(f"DISTINCT {term.text}", term.merged().type)
        choices = [("count", "", "int")]
        if term.type not in ("bool", "jsonb", "uuid"):
            choices += [(name, "", term.merged().type) for name in ("min", "max")]
        name, cast, result = self.choice(AGGREGATES.get(term.type, choices) if self.happens(0.55) else choices)
        return Term(f"{name}({term.text}){only}{cast}", result)

    def equal_pair(self, left: list[Term], right: list[Term]) -> tuple[str, str]:
        """Returns a term of each scope. They can be compared, and are often equal."""
        numbers = {"int", "numeric", "loose", "float"}
        pairs = [(a, b) for a in left for b in right if a.type == b.type or {a.type, b.type} <= numbers]
        alike = [(a, b) for a, b in pairs if a.type == b.type]
        keys = [(a, b) for a, b in alike if a.text.endswith((".k", ".id")) and b.text.endswith((".k", ".id"))]
        a, b = self.choice(self.choice([pairs, alike, alike, keys, keys]) or pairs)
        return (self.around(left, a, a.type) if self.happens(0.15) else a).text, b.text

    def order(self, texts: list[str]) -> str:
        directions = ["", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
        return ", ".join(text + self.choice(directions) for text in self.sample(texts, len(texts)))
