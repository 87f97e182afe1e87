"""Seeded random queries over the inputs of sql_inputs.py. Each has only one right answer.

The first column of each query is the integer `k`. Where PostgreSQL needs other SQL, a text has `«ours¦PostgreSQL's»`.
"""

import itertools
import re
from typing import NamedTuple

from sql_expressions import Expressions, Term
from sql_inputs import COLUMNS, EVENTS, TABLES

JOINS = ["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]
SET_OPERATIONS = ["UNION ALL"] * 2 + ["UNION", "INTERSECT", "EXCEPT"] * 2
INPUT_COLUMNS = [Term(name, column.type) for name, column in COLUMNS.items()]
WINDOW_COLUMNS = [Term("window_start", "timestamptz"), Term("window_end", "timestamptz")]


class Relation(NamedTuple):
    """A query with its columns, or a FROM clause with its scope and the conditions that it needs in WHERE."""

    text: str
    terms: list[Term]
    conditions: tuple[str, ...] = ()

    def column(self, name: str) -> Term:
        return next(term for term in self.terms if term.text.endswith(f".{name}"))


def texts(terms: list[Term]) -> list[str]:
    return [term.text for term in terms]


def merged(terms: list[Term]) -> list[Term]:
    return [term.merged() for term in terms]


def seconds(number: float) -> str:
    return f"INTERVAL '{number} seconds'"


def dialect(text: str, side: int) -> str:
    while "«" in text:
        text = re.sub("«([^«¦»]*)¦([^«¦»]*)»", lambda both: both[side], text)
    return text


class Query(Expressions):
    """`size` is the number of operators that a part may have."""

    def __init__(self, seed: str) -> None:
        super().__init__(seed)
        self.numbers = itertools.count()
        self.definitions: dict[str, Relation] = {}
        self.inputs: set[str] = set()
        self.has_global_aggregate = False
        self.has_time = self.happens(0.3)
        self.topics = self.choice([EVENTS, TABLES + EVENTS] + ([] if self.has_time else [TABLES] * 5))
        self.zone = self.choice(["UTC", "UTC", "Europe/Berlin"])
        query = self.query(self.choice([1, 1, 2, 2, 2, 3, 3, 4]))
        named = ",\n".join(f"{name} AS ({of.text})" for name, of in self.definitions.items())
        text = f"WITH {named}\n{query.text}" if named else query.text
        self.columns = query.terms
        self.text = dialect(text, 1)
        self.plain_text = dialect(text, 2)

    def query(self, size: int) -> Relation:
        if size <= 0:
            return self.plain(self.source(0))
        if self.has_time and size == 1:
            return self.choice([self.windowed, self.windowed, self.sessions, self.timed_join, self.timed_join])()
        roll = self.random()
        if roll < 0.25:
            return self.plain(self.join(size - 1))
        if roll < 0.37:
            return self.set_operation(size - 1)
        if roll < 0.52:
            return self.plain(self.with_subquery(size - 1))
        operators = [self.grouped] * 5 + [self.top, self.top, self.distinct, self.distinct_on, self.limited, self.plain]
        return self.choice(operators)(self.source(size - 1))

    def aliased(self, text: str, columns: list[Term]) -> Relation:
        alias = f"t{next(self.numbers)}"
        return Relation(f"{text} AS {alias}", [Term(f"{alias}.{name}", of) for name, of in columns])

    def topic(self, names: list[str]) -> str:
        name = self.choice(names)
        self.inputs.add(name)
        return name

    def nested(self, query: Relation) -> str:
        if self.happens(0.7):
            return f"(\n{query.text})"
        name = f"w{next(self.numbers)}"
        self.definitions[name] = query
        return name

    def item(self, size: int) -> Relation:
        if size <= 0 and self.definitions and self.happens(0.25):
            name = self.choice(list(self.definitions))
            return self.aliased(name, self.definitions[name].terms)
        if size <= 0 and self.happens(0.8):
            return self.aliased(self.topic(self.topics), INPUT_COLUMNS)
        query = self.query(size)
        return self.aliased(self.nested(query), query.terms)

    def source(self, size: int) -> Relation:
        if size > 0 and self.happens(0.15 if self.has_time else 0.45):
            return self.choice([self.join, self.join, self.with_subquery])(size - 1)
        return self.window(self.topic(TABLES)) if size <= 0 and self.happens(0.04) else self.item(size)

    def on(self, left: Relation, right: Relation) -> str:
        pairs = [self.equal_pair(left.terms, right.terms) for _ in range(2 if self.happens(0.12) else 1)]
        conditions = [" = ".join(self.sample(pair, 2)) for pair in pairs]
        if self.happens(0.25):
            conditions.append(self.condition(self.choice([left.terms, right.terms, left.terms + right.terms])))
        if self.happens(0.15):
            conditions.append(self.choice([" <= ", " <> "]).join(self.equal_pair(left.terms, right.terms)))
        return " AND ".join(conditions)

    def join(self, size: int, is_last: bool = True) -> Relation:
        share = self.randint(0, size)
        is_chain = share > 0 and self.happens(0.4)
        left = self.join(share - 1, is_last=False) if is_chain else self.item(share)
        right = self.item(size - share)
        scope = left.terms + right.terms
        if is_last and self.happens(0.1):
            return Relation(f"{left.text}, {right.text}", scope, (self.on(left, right),))
        both = f"{left.text}\n{self.choice(JOINS)} {right.text}"
        if is_last and not is_chain and self.happens(0.15):
            return Relation(f"{both} USING (k)", [Term("k", "int")] * 3 + scope)
        return Relation(f"{both} ON {self.on(left, right)}", scope)

    def with_subquery(self, size: int) -> Relation:
        share = self.randint(0, size)
        source = self.source(share)
        outer = Relation("", [term for term in source.terms if re.fullmatch(r"t\d+\.\w+", term.text)])
        inner = self.item(size - share)
        negation = self.choice(["", "NOT "])
        correlated = inner._replace(conditions=(self.on(outer, inner),))
        roll = self.random()
        if roll < 0.35:
            condition = f"{negation}EXISTS (SELECT {self.choice('1*')} {self.clauses(correlated)})"
        elif roll < 0.75:
            value, member = self.equal_pair(outer.terms, inner.terms)
            inner = self.choice([inner, correlated, inner._replace(conditions=(f"{member} IS NOT NULL",))])
            condition = f"{value} {negation}IN (SELECT {member} {self.clauses(inner)})"
        else:
            self.has_global_aggregate = True
            total = self.aggregate(inner.terms)
            scalar = f"(SELECT {total.text} {self.clauses(inner)})"
            if self.happens(0.4):
                query = self.select([*self.outputs(source.terms), Term(scalar, total.type)], self.clauses(source))
                return self.aliased(self.nested(query), query.terms)
            condition = f"{self.of_type(outer.terms, total.type)} {self.choice(['=', '<', '>=', '<>'])} {scalar}"
        return source._replace(conditions=(*source.conditions, condition))

    def clauses(self, source: Relation) -> str:
        conditions = [*source.conditions, *([self.condition(source.terms)] if self.happens(0.3) else [])]
        return f"FROM {source.text}" + (f"\nWHERE {' AND '.join(conditions)}" if conditions else "")

    def key(self, scope: list[Term]) -> Term:
        integers = [term for term in scope if term.type == "int"]
        if integers and self.happens(0.85):
            return self.choice(integers)
        return self.around(scope, self.choice(scope), "int")

    def outputs(self, scope: list[Term]) -> list[Term]:
        return [self.key(scope), *(self.term(scope) for _ in range(self.randint(0, 4)))]

    def select(self, terms: list[Term], rest: str, prefix: str = "") -> Relation:
        columns = [Term(f"c{at}" if at else "k", term.type) for at, term in enumerate(terms)]
        listed = ", ".join(f"{term.text} AS {name}" for term, (name, _) in zip(terms, columns, strict=True))
        return Relation(f"SELECT {prefix}{listed}\n{rest}", columns)

    def plain(self, source: Relation) -> Relation:
        if self.happens(0.15):
            alias = source.terms[-1].text.partition(".")[0] + "."
            columns = [Term(name.removeprefix(alias), of) for name, of in source.terms if name.startswith(alias)]
            return Relation(f"SELECT {alias}* {self.clauses(source)}", columns)
        return self.select([*self.outputs(source.terms), self.choice(source.terms)], self.clauses(source))

    def distinct(self, source: Relation) -> Relation:
        return self.select(merged(self.outputs(source.terms)[:3]), self.clauses(source), "DISTINCT ")

    def distinct_on(self, source: Relation) -> Relation:
        terms = self.outputs(source.terms)
        key = self.choice(terms + source.terms[-2:]).text
        order = self.order([str(at + 1) for at in range(len(terms))])
        return self.select(merged(terms), f"{self.clauses(source)}\nORDER BY {key}, {order}", f"DISTINCT ON ({key}) ")

    def limit(self, query: Relation, *first: str) -> Relation:
        order = self.order([*first, *(self.choice([name, str(at + 1)]) for at, (name, _) in enumerate(query.terms))])
        offset = self.choice(["", "", " OFFSET 2"])
        return Relation(f"{query.text}\nORDER BY {order} LIMIT {self.choice([1, 3, 8])}{offset}", merged(query.terms))

    def limited(self, source: Relation) -> Relation:
        return self.limit(self.plain(source), *texts(self.sample(source.terms, self.randint(0, 1))))

    def grouped(self, source: Relation, *given: Term) -> Relation:
        counts = [0, 1] if given else [0, 1, 1, 1, 1, 2, 2]
        keys = [*given, *(self.choice([self.key, self.term])(source.terms) for _ in range(self.choice(counts)))]
        self.has_global_aggregate |= not keys
        totals = [self.aggregate(source.terms) for _ in range(self.randint(1, 4))]
        scope = merged(keys) + totals
        rest = self.clauses(source) + (f"\nGROUP BY {', '.join(texts(keys))}" if keys else "")
        if self.happens(0.25):
            rest += f" HAVING {self.choice(['count(*) > 1', self.condition([*scope, self.aggregate(source.terms)])])}"
        query = self.select([self.key(scope), *scope] if self.happens(0.7) else self.outputs(scope), rest)
        return self.limit(query) if self.happens(0.08) else query

    def top(self, source: Relation, *given: Term) -> Relation:
        terms = [*self.outputs(source.terms), *given]
        keys = [*given, *(self.choice(terms + source.terms[-3:]) for _ in range(self.choice([0, 1, 1, 1, 2])))]
        partition = f"PARTITION BY {', '.join(texts(keys))} " if keys else ""
        number = Term(f"row_number() OVER ({partition}ORDER BY {self.order(texts(terms))})", "int")
        query = self.select([*merged(terms), number], self.clauses(source))
        ranked = self.aliased(f"(\n{query.text})", query.terms)
        bound = f"{ranked.terms[-1].text} {self.choice(['= 1', '= 1', '= 2', '<= 2', '<= 5', '< 4'])}"
        shown = self.choice([ranked.terms, ranked.terms[:-1], self.outputs(ranked.terms)])
        return self.select(shown, self.clauses(ranked._replace(conditions=(bound,))))

    def set_operation(self, size: int) -> Relation:
        share = self.randint(0, size)
        operation = self.choice(SET_OPERATIONS)
        left = self.source(share)
        right = self.source(size - share)
        terms = self.outputs(left.terms)[: 5 if "UNION" in operation else self.randint(1, 2)]
        types = ["int" if term.type == "numeric" and self.happens(0.2) else term.type for term in terms]
        first = self.select(terms, self.clauses(left))
        second = self.select([Term(self.of_type(right.terms, of), of) for of in types], self.clauses(right))
        columns = first.terms if operation == "UNION ALL" else merged(first.terms)
        query = Relation(f"{first.text}\n{operation}\n{second.text}", columns)
        return self.limit(query) if self.happens(0.08) else query

    def events(self) -> str:
        """Returns a name or a subquery that has the columns of an input, and an event time in `at`."""
        if self.happens(0.7):
            return self.topic(EVENTS)
        if self.happens(0.3):
            source = self.choice([lambda: self.within(["JOIN", "LEFT JOIN"]), self.as_of])()
            text = f"SELECT {', '.join(texts(source.terms[: len(COLUMNS)]))} {self.clauses(source)}"
        else:
            sources = [self.aliased(self.topic(EVENTS), INPUT_COLUMNS) for _ in range(self.randint(1, 2))]
            text = " UNION ALL ".join(f"SELECT * {self.clauses(source)}" for source in sources)
        return self.nested(Relation(text, INPUT_COLUMNS))

    def window(self, rows: str, shape: tuple[int, int] | None = None) -> Relation:
        slide, size = map(seconds, shape or self.choice([(1, 1), (3, 3), (5, 5), (10, 10), (2, 4), (2, 6), (3, 5)]))
        ours = f"tumble({rows}, at, {size})" if slide == size else f"hop({rows}, at, {slide}, {size})"
        starts = f"generate_series(date_bin({slide}, at, 'epoch'), at - {size} + INTERVAL '1 us', - {slide})"
        plain = f"(SELECT *, window_start + {size} AS window_end FROM {rows} r, {starts} window_start)"
        return self.aliased(f"«{ours}¦{plain}»", INPUT_COLUMNS + WINDOW_COLUMNS)

    def windowed(self) -> Relation:
        source = self.window(self.topic(TABLES) if self.happens(0.15) else self.events())
        bounds = self.sample(source.terms[-2:], self.randint(1, 2))
        if self.happens(0.25):
            terms = merged([self.key(source.terms), self.aggregate(source.terms), *bounds])
            totals = self.select(terms, f"{self.clauses(source)} GROUP BY 1, {', '.join(texts(bounds))}")
            source = self.aliased(self.nested(totals), totals.terms)
            bounds = source.terms[2:]
        return self.choice([self.grouped, self.grouped, self.top])(source, *bounds)

    def sessions(self) -> Relation:
        rows = self.events()
        keys = self.sample(["k", "b", "s", "n"], self.choice([0, 1, 1, 1, 2]))
        gap = seconds(self.choice([1, 1.5, 4]))
        partition = f"PARTITION BY {', '.join(keys) or '0'}"
        pauses = f"SELECT *, at - lag(at) OVER ({partition} ORDER BY at) AS pause FROM {rows} r"
        runs = f"SELECT *, count(*) FILTER (WHERE pause >= {gap}) OVER ({partition} ORDER BY at) run FROM ({pauses}) r"
        bounds = f"min(at) OVER w AS window_start, max(at) OVER w + {gap} AS window_end"
        plain = f"(SELECT *, {bounds} FROM ({runs}) r WINDOW w AS ({partition}, run))"
        ours = f"session({', '.join([rows, 'at', gap, *keys])})"
        source = self.aliased(f"«{ours}¦{plain}»", INPUT_COLUMNS + WINDOW_COLUMNS)
        return self.grouped(source, *map(source.column, keys), *source.terms[-2:])

    def timed_join(self) -> Relation:
        joins = [self.within, self.as_of, self.with_totals] * 2 + [self.in_one_window]
        return self.plain(self.choice(joins)())

    def within(self, kinds: list[str] | None = None) -> Relation:
        left = self.aliased(self.events(), INPUT_COLUMNS)
        right = self.aliased(self.events(), INPUT_COLUMNS)
        a, b = self.sample([left.column("at").text, right.column("at").text], 2)
        before, after = map(seconds, self.choice([(0, 3), (2, 2), (5, 0), (-1, 4), (0.5, 0.5)]))
        bounds = [
            f"{a} BETWEEN {b} - {before} AND {b} + {after}",
            f"{a} + {before} > {b} AND {a} < {b} + {after}",
            f"{b} - {a} <= {before} AND {a} - {b} < {after}",
        ]
        on = f"{self.on(left, right)} AND {self.choice(bounds)}"
        if not kinds and self.happens(0.2):
            exists = f"{self.choice(['', 'NOT '])}EXISTS (SELECT 1 FROM {right.text} WHERE {on})"
            return left._replace(conditions=(exists,))
        return Relation(f"{left.text}\n{self.choice(kinds or JOINS)} {right.text} ON {on}", left.terms + right.terms)

    def in_one_window(self) -> Relation:
        shape = self.choice([(5, 5), (2, 4)])
        left = self.window(self.events(), shape)
        right = self.window(self.events(), shape)
        on = f"{self.on(left, right)} AND {self.choice(left.terms[-2:]).text} = {self.choice(right.terms[-2:]).text}"
        return Relation(f"{left.text}\n{self.choice(JOINS)} {right.text} ON {on}", left.terms + right.terms)

    def with_totals(self) -> Relation:
        """Joins rows with the totals of their windows."""
        shape = self.choice([(5, 5), (2, 4), (2, 6)])
        rows = self.window(self.events(), shape)
        source = self.window(self.events(), shape)
        names = self.sample(texts(WINDOW_COLUMNS), self.randint(1, 2)) + self.sample(["k", "b"], self.randint(0, 1))
        groups = [source.column(name) for name in names]
        terms = merged([*groups, self.aggregate(source.terms)])
        query = self.select(terms, f"{self.clauses(source)} GROUP BY {', '.join(texts(groups))}")
        totals = self.aliased(self.nested(query), query.terms)
        on = " AND ".join(f"{rows.column(name).text} = {totals.terms[at].text}" for at, name in enumerate(names))
        if self.happens(0.2):
            exists = f"{self.choice(['', 'NOT '])}EXISTS (SELECT 1 FROM {totals.text} WHERE {on})"
            return rows._replace(conditions=(exists,))
        left, right = self.sample([rows, totals], 2)
        return Relation(f"{left.text}\n{self.choice(JOINS)} {right.text} ON {on}", left.terms + right.terms)

    def as_of(self) -> Relation:
        left = self.aliased(self.events(), INPUT_COLUMNS)
        at = left.column("at").text
        key = self.key(left.terms).text
        latest = "ORDER BY r.at DESC LIMIT 1"
        if self.happens(0.5):
            only = self.choice(["", "", " AND r.b"])
            earlier = f"r.k = {key} AND r.at {self.choice(['<=', '<=', '<'])} {at}{only}"
            rows = f"LATERAL (SELECT * FROM {self.topic(['views'])} r WHERE {earlier} {latest})"
            right = self.aliased(rows, INPUT_COLUMNS)
            on = "true"
        else:
            version = f"SELECT * FROM rates r WHERE r.id = {key} AND r.at <= {at} {latest}"
            plain = f"LATERAL (SELECT {', '.join(COLUMNS)} FROM ({version}) r WHERE is_deleted IS NULL)"
            right = self.aliased(f"«{self.topic(['rates'])} FOR SYSTEM_TIME AS OF {at}¦{plain}»", INPUT_COLUMNS)
            on = f"{right.column('id').text} = {key}"
        scope = left.terms + right.terms
        if self.happens(0.25):
            on += f" AND {self.condition(scope)}"
        return Relation(f"{left.text}\n{self.choice(['JOIN', 'LEFT JOIN'])} {right.text} ON {on}", scope)
