"""A changed result of `record.json()` is never lost silently."""

import json
import uuid
from dataclasses import dataclass, field

import pytest
from millstream import DROP, Record, producer, sink, transform
from millstream.testing import Harness

ORDER = '{"id": 1, "cards": [{"number": "4111"}]}'


def as_async(function):
    async def plugin(record):
        return function(record)

    return plugin


def sending(function):
    def plugin(record):
        result = function(record)
        producer.send(*([result] if isinstance(result, Record) else result))

    return plugin


def outcomes(result):
    """Masks the second of three records, in each kind of function."""

    def mask(record):
        order = record.json()
        if record.offset != 1:
            return record
        order["cards"][0]["number"] = "•••"
        return result(record, order)

    plugins = [transform(mask), transform(as_async(mask)), sink(sending(mask)), sink(as_async(sending(mask)))]
    return [Harness(plugin).run(*[ORDER] * 3) for plugin in plugins]


@pytest.mark.parametrize(
    "result",
    [
        lambda record, order: record,
        lambda record, order: record.replace(key="k").with_header("masked", "yes"),
        lambda record, order: Record(record.value),
        lambda record, order: record.replace(json=order) and record,
        lambda record, order: [record.json() for _ in range(20)] and record,
        lambda record, order: (output for output in (record, Record("masked", topic="audit"))),
    ],
)
def test_writing_the_original_is_a_mistake(result):
    for outcome in outcomes(result):
        assert len(outcome.outputs) == 2
        assert "record.replace(json=changed)" in outcome.rejected[1]


@pytest.mark.parametrize(
    "result",
    [
        lambda record, order: DROP,
        lambda record, order: record.replace(json=order),
        lambda record, order: record.replace(value=record.text()),
        lambda record, order: [record, record.replace(json=order)],
        lambda record, order: [Record(json.dumps(order)), record],
        lambda record, order: [record, Record(json={"card": order["cards"][0]})],
    ],
)
def test_other_uses_of_a_changed_copy_work(result):
    assert not any(outcome.rejected for outcome in outcomes(result))


def test_an_unrelated_output_does_not_excuse_a_lost_deletion():
    @transform
    def remove(record):
        del record.json()["cards"]
        return [record, Record("removed")]

    assert list(Harness(remove).run(ORDER).rejected) == [0]


@dataclass(eq=False)
class Order:
    id: int
    trace: uuid.UUID = field(default_factory=uuid.uuid4)


def test_a_typed_copy_counts_only_if_it_was_changed():
    @transform
    def number(record):
        record.json(Order).id += record.offset
        return record

    assert list(Harness(number).run(ORDER, ORDER).rejected) == [1]
