"""Each of the 23 queries of examples/nexmark gives exactly the rows that PostgreSQL gives."""

import json
from collections import Counter
from collections.abc import Iterable, Sequence

from confluent_kafka import Producer

from checks import PATIENCE, WAIT_MAX, equal, eventually, not_in_gate, run_tests
from nexmark_example import FILE, PIPELINE, for_postgres, generate, load, new_server
from node import Node

QUERIES = [f"q{number}" for number in range(23)]
HOUR_MS = 3_600_000


def produce(node: Node, events: Sequence[generate.Event]) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "log_level": 0})
    for number, event in enumerate(events):
        partition = number % PIPELINE["topics"][event.topic]["partitions"]
        producer.produce(event.topic, event.line(), partition=partition, timestamp=event.arrival_ms)
    equal(0, producer.flush(PATIENCE))


def total(node: Node, counter: str) -> int:
    return sum(stage[counter] for stage in json.loads(node.request("GET", "status"))["stages"])


def multiset(lines: Iterable[str]) -> Counter[str]:
    """Keeps the order of the columns, and each digit of a number."""
    return Counter(repr(json.loads(line, parse_float=lambda digits: [digits])) for line in lines)


def live_rows(node: Node, topic: str) -> Iterable[str]:
    records = node.records(topic)
    is_table = PIPELINE["topics"][topic] == {"config": {"cleanup.policy": "compact"}}
    return filter(None, dict(records).values()) if is_table else (value for _, value in records)


def compare(node: Node, events: Sequence[generate.Event]) -> None:
    equal(QUERIES, list(PIPELINE["stages"]))
    node.run("pipeline", "flush", "nexmark")
    differences = []
    with new_server() as server:
        load(server, events)
        for name, stage in PIPELINE["stages"].items():
            expected = multiset(server.sql(for_postgres(stage["sql"])).splitlines())
            assert expected, f"{name} has no rows in PostgreSQL"
            found = multiset(live_rows(node, stage["to"]))
            for what, rows in (("missing", expected - found), ("unexpected", found - expected)):
                if rows:
                    differences.append(f"{name} ({expected.total()} rows): {rows.total()} {what}, like {min(rows)}")
    assert not differences, "\n".join(differences)
    equal(0, total(node, "records_late"))


def test_all_results_equal_those_of_postgres() -> None:
    events = list(generate.events(3000, rate=50, seed=7))
    with Node() as node:
        node.run("apply", str(FILE))
        produce(node, events)
        compare(node, events)


@not_in_gate
def test_all_results_are_exact_after_kills() -> None:
    # These events begin just before 8:00, for the other cases of q14.
    events = list(generate.events(12_000, rate=100, seed=2, start_ms=generate.START_MS + 8 * HOUR_MS))
    with Node() as node:
        node.run("apply", str(FILE))
        for part in (events[:-8000], events[-8000:-4000]):
            produce(node, part)
            eventually(
                lambda: total(node, "records_in") > 40_000, "the stages have committed some of their work", WAIT_MAX
            )
            node.kill()
            node.start()
        produce(node, events[-4000:])
        compare(node, events)


if __name__ == "__main__":
    run_tests([test_all_results_equal_those_of_postgres, test_all_results_are_exact_after_kills])
