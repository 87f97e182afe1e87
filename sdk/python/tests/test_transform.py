"""Records, their encoding, results and mistakes of a transform, and its configuration."""

import copy
import itertools
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Literal

import pytest
from millstream import DROP, Record, Retry, Stop, _memory, _packed, _schema, http, metrics, secrets, transform
from millstream.testing import Harness


def run(function, *inputs):
    return Harness(transform(function)).run(*inputs)


def test_packs_the_example_of_the_contract():
    assert _packed.pack(Record("hi"), b"\x02").hex(" ") == "01 02 0a 01 04 68 69 00"


def test_unpacks_numbers_of_each_length():
    parts = [None, *(b"x" * size for size in (0, 63, 64, 1019, 1020, 8191, 8192))]
    headers = [(), (("a", None), ("ä", b"1"))]
    shapes = itertools.product(parts, parts, headers, (100, 99, 0, 2**42))
    records = [Record._make((*shape, index * 32, "t", 3, None)) for index, shape in enumerate(shapes)]
    batch = _memory.pack_batch(records)
    assert list(_packed.unpack(batch, batch.records)) == records


def test_outputs_belong_to_their_inputs():
    def split(record):
        return (
            [record, record.replace(topic="other").replace(partition=0).with_header("h", "2")] if record.key else DROP
        )

    kept, moved = run(split, "dropped", Record("v", key="k", timestamp=7, partition=2, headers={"h": "1"})).outputs
    assert (kept.topic, kept.partition, kept.header("h")) == ("output", 2, b"1")
    assert (moved.topic, moved.partition, moved.timestamp, moved.headers) == ("other", 0, 7, (("h", b"2"),))
    assert copy.deepcopy(kept) == kept


def yields_and_returns(record):
    yield record
    return record


@pytest.mark.parametrize(
    ("mistake", "reason"),
    [
        (lambda record: None, "returned None"),
        (lambda record: {}, "returned dict"),
        (lambda record: "", "returned str"),
        (lambda record: [record, True], "returned bool"),
        (lambda record: record.replace(valeu=1), "valeu"),
        (lambda record: record.replace(value={}), "json="),
        (lambda record: record.replace(timestamp=1.5), "timestamp must be an int"),
        (lambda record: record.replace(json=float("nan")), "not JSON compliant"),
        (lambda record: setattr(record, "value", b""), "can't be changed"),
        (lambda record: http.get("url"), "await it"),
        (lambda record: http.get("url").text, "never awaited"),
        (lambda record: http.post("url") and record, "never awaited"),
        (lambda record: record if "a" in record else DROP, "search record.text()"),
        (yields_and_returns, "would be lost"),
    ],
)
def test_a_mistake_is_named_and_rejects_only_its_record(mistake, reason):
    outcome = run(lambda record: record if record.value else mistake(record), "a", None, "b")
    assert [output.value for output in outcome.outputs] == [b"a", b"b"]
    assert reason in outcome.rejected[1]


def test_a_reason_has_the_line_of_the_author():
    def parse(record):
        yield record
        record.json()

    outcome = run(parse, "{} x")
    assert not outcome.outputs
    assert outcome.rejected[0].endswith(f"(test_transform.py:{parse.__code__.co_firstlineno + 2})")


@pytest.mark.parametrize("kind", [Retry, Stop])
def test_retry_and_stop_end_the_batch(kind):
    def fail(record):
        raise kind("why")

    with pytest.raises(kind, match="why"):
        run(fail, "a")


def test_json_keeps_large_integers_and_odd_texts():
    text = r'{"id":123456789012345678901234567890,"t":"ä\ud800"}'
    assert run(lambda record: record.replace(json=record.json()), f" {text}\n").outputs[0].text() == text


@dataclass
class Rule:
    mode: Literal["keep", "drop"]


@dataclass
class Config:
    every: int
    """One of so many."""
    wait: timedelta | None = None
    rules: list[Rule] = field(default_factory=list)


@transform
class Configured:
    def __init__(self, config: Config):
        self.config = config
        self.token = secrets.reveal("token")

    def __call__(self, record):
        metrics.counter("seen")
        return record.replace(key=self.token, json=self.config)


def test_a_class_gets_its_configuration():
    harness = Harness(Configured, {"every": 2, "wait": "1m", "rules": [{"mode": "keep"}]}, secrets={"token": "t"})
    (output,) = harness.run("a").outputs
    assert output.json(Config) == Config(2, timedelta(minutes=1), [Rule("keep")])
    assert (output.key, harness.metrics) == (b"t", {"seen": 1})


@pytest.mark.parametrize(
    ("config", "reason"),
    [
        (None, "`config.every` is missing"),
        ({"every": True}, "must be an integer"),
        ({"evry": 1}, "`config.evry` is unknown"),
        ({"every": 1, "wait": 5}, "a time like"),
        ({"every": 1, "rules": [{"mode": "x"}]}, "`config.rules.0.mode` must be one of keep, drop"),
    ],
)
def test_a_wrong_configuration_is_refused(config, reason):
    with pytest.raises(ValueError, match=reason):
        Harness(Configured, config)


def test_the_schema_has_the_docstrings():
    schema = _schema.schema(Config)
    assert schema["required"] == ["every"]
    assert schema["properties"]["every"] == {"type": "integer", "description": "One of so many."}
