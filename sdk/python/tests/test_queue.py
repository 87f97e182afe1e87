"""Sinks whose records the host schedules."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace

import pytest
from millstream import (
    Record,
    Retry,
    Stop,
    Stopping,
    Unavailable,
    _calls,
    _memory,
    consumer,
    http,
    in_order,
    producer,
    sink,
)
from millstream.testing import Harness, Response


def offer_together(monkeypatch, values, refused=()):
    """Lets the host offer all values at once. Returns its log, which begins with the tickets that have begun."""
    log = []
    batch = _memory.pack_batch([Record(value)._replace(offset=offset) for offset, value in enumerate(values)])
    del batch.append_time
    offers = [SimpleNamespace(**vars(batch), first_ticket=10, attempt=1)]

    def take(*_):
        if not offers and len(log) == 2 * (len(values) - len(refused)):
            raise Stopping
        return SimpleNamespace(batches=[offers.pop()] if offers else [], answers=min(len(_calls.waiting), 1))

    def begin(_, ticket, __):
        return ticket not in refused and not log.append(ticket)

    monkeypatch.setattr(_memory.Queue, "take", take)
    monkeypatch.setattr(_memory.Queue, "begin", begin)
    for end in ("done", "retry", "reject"):
        monkeypatch.setattr(_memory.Queue, end, lambda _, ticket, *__, end=end: log.append((end, ticket)))
    return log


@sink
def choose(record):
    if error := {"later": Retry, "bad": ValueError, "stop": Stop}.get(record.text()):
        raise error("why")


@sink
async def post(record):
    await http.post("http://service.invalid")
    choose(record)


def test_each_record_ends_alone(monkeypatch):
    log = offer_together(monkeypatch, ["later", "bad", "a", "a"], refused=[12])
    Harness(choose).run()
    assert log == [10, ("retry", 10), 11, ("reject", 11), 13, ("done", 13)]


def test_an_async_record_waits_for_no_other(monkeypatch):
    log = offer_together(monkeypatch, ["later", "bad", "a", "a"], refused=[12])
    Harness(post, http=lambda _: Response(200)).run()
    assert log == [10, 11, 13, ("done", 13), ("reject", 11), ("retry", 10)]


def test_a_stop_leaves_the_open_records_to_the_host(monkeypatch):
    log = offer_together(monkeypatch, ["a", "a", "stop"])
    with pytest.raises(Stop, match="why"):
        Harness(post, http=lambda _: Response(200)).run()
    assert ("done", 10) not in log
    assert ("reject", 10) not in log


@pytest.mark.parametrize(
    ("after", "seconds"), [(None, None), (1.5, 1.5), (-3, 0), ("2m", 120), (timedelta(hours=1), 3600), (1e99, 1e15)]
)
def test_a_retry_names_its_delay(after, seconds):
    @sink
    def third_time(record):
        if consumer.attempt() < 3:
            raise Retry("not yet", after=after)

    with pytest.raises(Retry, match="not yet") as raised:
        Harness(third_time).run("a")
    assert raised.value.after == seconds
    assert Harness(third_time).run("a", attempt=3).committed == 1


def test_a_failed_call_has_its_response():
    @sink
    async def report(record):
        try:
            await http.post("http://service.invalid")
        except Unavailable as error:
            producer.send(Record(json=[error.status_code, error.content.decode()]))

    assert Harness(report, http=lambda _: Response(503, b"busy")).run("a").outputs[0].json() == [503, "busy"]


def test_a_record_that_waits_for_nothing_is_a_deadlock():
    @sink
    async def hang(record):
        await asyncio.Event().wait()

    with pytest.raises(Stop, match="deadlock"):
        Harness(hang).run("a")


@sink
async def ordered(record):
    await in_order()


@sink
async def ordered_by_helper(record):
    await ordered(record)


@pytest.mark.parametrize(("function", "first"), [(ordered, 1), (ordered_by_helper, 4096)])
def test_a_function_that_never_waits_for_its_turn_still_gets_single_records(monkeypatch, function, first):
    limits = []
    take = _memory.Queue.take
    monkeypatch.setattr(_memory.Queue, "take", lambda queue, limit, ms: limits.append(limit) or take(queue, limit, ms))
    Harness(function).run("a", "b")
    assert (limits[0], set(limits[1:])) == (first, {1})


def test_the_consumer_rejects_the_record_of_a_function(monkeypatch):
    @sink
    def check(record):
        if record.text() == "bad":
            consumer.reject(record, "why")

    log = offer_together(monkeypatch, ["bad", "a"])
    Harness(check).run()
    assert log == [10, ("reject", 10), 11, ("done", 11)]
