"""Calls to a service: their throughput, and the effect of a failing service on another stage."""

import asyncio
import json
import runpy
import time
from functools import cache, partial
from typing import Any

from frame.checks import decoded
from frame.job import OUTPUT, RATE, Job, Reader
from frame.lab import ROOT, Lab, require, until
from frame.model import Benchmark, Quantity
from frame.node import Node
from frame.projects import built
from frame.runners import on_node
from subjects import jq

RECORDS = 25_000
CONCURRENCY = 256
BUILTIN = "builtin:http"
FAULTS = ("hang", "429", "500", "endless")
# A virtual machine returns unused memory to its host, and is slower after a wait. So both sides wait equally long.
WAIT_SECONDS = 15
ALONE = "alone"
BESIDE = "beside failing services"


async def answer(request: Any) -> None:
    match request.target.split("/")[1:]:
        case ["square", number]:
            await asyncio.sleep(0.1)
            request.reply(int(number) ** 2)
        case ["hang", _]:
            await asyncio.Event().wait()
        case ["endless", _]:
            request.writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")
            for _ in range(10_000):
                request.writer.write(bytes(100_000))
                await request.writer.drain()
        case [status, _]:
            request.reply("", status)


@cache
def service() -> Any:
    return runpy.run_path(str(ROOT / "tests/connectors/service.py"))["Service"](answer)


def plugin(file: str, path: str) -> dict[str, object]:
    url = f"{service().url}/{path}/" + ("{value.n}" if file == BUILTIN else "")
    return {
        "file": file,
        "config": {"url": url},
        "grants": {"http": [service().url]},
        "calls": {"concurrency": CONCURRENCY},
    }


def job(side: str, lab: Lab) -> Job:
    count = lab.size(RECORDS, 1000)
    value = b'{"n":%d}' if side == BUILTIN else b"%d"

    def check(read: Reader) -> None:
        service().requests.clear()
        found = [output["response"] if side == BUILTIN else output for _, output in decoded(read(OUTPUT))]
        require(found == [n * n for n in range(count)], "the outputs are not the squares in their order")

    return Job(
        inputs={"in": lambda: ((b"one", value % n, 0) for n in range(count))},
        records=count,
        outputs=count,
        stages=[f"ask: {{from: in, plugin: own, to: {OUTPUT}, parallelism: 1}}"],
        check=check,
        plugins={"own": plugin(BUILTIN if side == BUILTIN else built(lab, side, "calls"), "square")},
    )


def start_failing_stages(node: Node) -> None:
    started = time.monotonic()
    node.create("asked")
    node.fill("asked", ((b"one", b'{"n":%d}' % n, 0) for n in range(2000)))
    plugins = {f"ask-{fault}": plugin(BUILTIN, fault) for fault in FAULTS}
    stages = {name: {"from": "asked", "plugin": name, "to": "answered"} for name in plugins}
    node.apply(json.dumps({"pipeline": "failing", "topics": {"answered": {}}, "plugins": plugins, "stages": stages}))
    reasons = ("has not answered", "answers 429", "answers 500", "more than 4 MiB")
    until("the status names all faults", lambda: all(map(str(node.control("status")).__contains__, reasons)), 0.5)
    time.sleep(max(0, started + WAIT_SECONDS - time.monotonic()))


CALLS = Benchmark(
    "calls",
    "Calls to a service",
    f"""
A stage asks a service about each of {RECORDS:,} records of one partition, {CONCURRENCY} at a time. The service takes
100 ms, so {10 * CONCURRENCY:,} records a second are possible. It runs in Python, on the same cores. Connections are
idle at the end of each batch.
**Check:** the outputs have the answers, in the order of the input.
""",
    tuple(on_node(partial(job, side), side) for side in (BUILTIN, "TypeScript", "Python", "Go")),
    (
        Quantity(
            "calls of `builtin:http` to a service that takes 100 ms",
            (BUILTIN, RATE),
            unit="records/s",
            at_least=8 * CONCURRENCY,
        ),
    ),
)
OUTAGES = Benchmark(
    "outages",
    "Failing services",
    f"""
`builtin:filter` reads {3 * jq.RECORDS:,} records. Four other stages call services that hang, answer 429, answer 500 and
send 1 GB, {CONCURRENCY} calls at a time each. Three of them wait, and the last one stops at its first record. The
services run in Python, on the same cores. Both sides wait {WAIT_SECONDS} s before the filter starts. **Check:** the
status names each fault, and the outputs are the records that Python keeps.
""",
    (
        on_node(partial(jq.job, jq.FILTER, times=3), ALONE, lambda _: time.sleep(WAIT_SECONDS)),
        on_node(partial(jq.job, jq.FILTER, times=3), BESIDE, start_failing_stages),
    ),
    (Quantity("the speed of a stage beside failing services", (BESIDE, RATE), (ALONE, RATE), unit="%"),),
    "more",
    reads_access_log=True,
)
