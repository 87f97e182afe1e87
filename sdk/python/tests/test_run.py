"""Sources and sinks: commits, rejections and stops."""

import pytest
from millstream import (
    NotOwned,
    Record,
    Retry,
    Stop,
    _memory,
    consumer,
    http,
    positions,
    producer,
    sink,
    sink_loop,
    source,
)
from millstream.testing import Harness


@sink
def forward(record):
    producer.send(record)
    if record.text() == "later":
        raise Retry("not now")


@sink
async def forward_async(record):
    forward(record)


both = pytest.mark.parametrize("plugin", [forward, forward_async])


@both
def test_a_rejected_record_sends_nothing_and_is_committed(plugin):
    outcome = Harness(plugin).run("a", None, *"b" * 50)
    assert (len(outcome.outputs), list(outcome.rejected), outcome.committed) == (51, [1], 52)


@both
def test_a_stop_commits_exactly_the_finished_records(plugin):
    outcome = Harness(plugin).run(*(Record("a", partition=number % 2) for number in range(20)), stop_after=11)
    assert (len(outcome.outputs), outcome.committed) == (11, 11)


@both
def test_a_retry_commits_the_records_before_it(plugin):
    harness = Harness(plugin)
    with pytest.raises(Retry, match=r"^not now \(test_run.py:\d+\)$"):
        harness.run("a", "later", "c")
    assert (len(harness.outcome.outputs), harness.outcome.committed) == (1, 1)


def test_a_sink_goes_on_after_a_rebalance(monkeypatch):
    def lost(_):
        raise NotOwned("another member has it")

    @sink_loop
    def copy():
        for records in consumer.batches(8):
            producer.send(*records)

    monkeypatch.setattr(_memory.Topics, "commit", lost)
    assert len(Harness(copy).run(*"a" * 30).outputs) == 30


def test_a_returned_record_is_a_mistake():
    assert "producer.send" in Harness(sink(lambda record: record)).run("a").rejected[0]


def test_manual_commits():
    @sink_loop
    def skip_one():
        (partition,) = consumer.assignment()
        consumer.seek(partition, 1)
        consumer.commit({partition: consumer.poll()[0].offset + 1})

    assert Harness(skip_one).run("a", "b", "c").committed == 2


def test_a_forgotten_await_saves_no_position():
    @source
    async def forget():
        http.get("url")
        positions.save("1")

    harness = Harness(forget)
    with pytest.raises(Stop, match="never awaited"):
        harness.run()
    assert harness.position is None
