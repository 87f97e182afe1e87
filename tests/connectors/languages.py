"""The jobs of tests/languages in Rust, TypeScript, Python and Go, compared with a plain computation.

The gate has no time for their builds. $LANGUAGES names some of them.
"""

import asyncio
import functools
import json
import os
import random
import shutil
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer
from service import Service

from batch_keys import Ledger, check_letters, check_restarts
from call_keys import check_kill, check_replays
from checks import IS_GATE, PATIENCE, equal, run_tests, until_at_least
from node import Node
from platforms import Cluster, Workers

LANGUAGES = os.environ.get("LANGUAGES", "rust js python go").split()
ROLES = {"window": "count", "consumer": "sink", "posts": "sink", "queue": "sink", "unnamed": "sink"}
ROLES |= {"drivers": "sink", "lines": "source"}


def project(node, language, job, name=None):
    name = name or f"{language}-{job}"
    os.chdir(node.directory)
    node.run("plugin", "new", name, "--lang", language, "--role", ROLES.get(job, "transform"))
    source = Path(__file__).parents[1] / "languages" / language / job
    shutil.copytree(source, name, dirs_exist_ok=True, copy_function=shutil.copy)
    if language == "rust":
        Path("target").mkdir(exist_ok=True)
        Path(name, "target").symlink_to("../target")
    return node.directory / name


def build(node, directory):
    node.run("plugin", "build", str(directory))
    return str(directory / "build" / f"{directory.name}.wasm")


def deploy(node, job, section, **settings):
    """Runs the job in each language, from the topic JOB to JOB.LANGUAGE."""
    plugins = {one: {"file": build(node, project(node, one, job))} | settings for one in LANGUAGES}
    parts = {one: {"from": job, "plugin": one, "to": f"{job}.{one}"} for one in LANGUAGES}
    topics = {topic: {"partitions": 5} for topic in [job, *(part["to"] for part in parts.values())]}
    pipeline = {"pipeline": job, "topics": topics, "plugins": plugins, section: parts}
    node.apply(pipeline)
    return pipeline


def hot_deploy(node, pipeline, version):
    for plugin in pipeline["plugins"].values():
        plugin["config"] = {"version": version}
    node.apply(pipeline)


def send(node, topic, records):
    producer = Producer({"bootstrap.servers": node.bootstrap, "partitioner": "murmur2", "enable.idempotence": True})
    for key, value, timestamp in records:
        producer.produce(topic, value, key, timestamp=timestamp)
    equal(0, producer.flush(PATIENCE))


def outputs(node, topic, count):
    until_at_least(lambda: len(set(node.records(topic))), count, f"{count} different records in {topic}")
    return node.records(topic)


def test_windows_are_equal_through_kills_and_hot_deploys(node):
    pipeline = deploy(node, "window", "stages")
    dice = random.Random(1)
    sales = [(f"ä{dice.randrange(60)}", dice.randrange(-99, 999), 1_700_000_000_000 + 9 * n) for n in range(60_000)]
    node.run("pipeline", "pause", "window")
    send(node, "window", [(key, json.dumps({"amount": amount}), at) for key, amount, at in sales])
    node.run("pipeline", "resume", "window")
    for version in range(3):
        hot_deploy(node, pipeline, version)
        node.kill()
        node.start()
    node.run("pipeline", "flush", "window")
    windows = {}
    for key, amount, at in sales:
        windows.setdefault((key, at - at % 10_000), []).append(amount)
    expected = sorted((*window, len(amounts), sum(amounts)) for window, amounts in windows.items())
    for language in LANGUAGES:
        found = [(key, json.loads(value)) for key, value in outputs(node, f"window.{language}", len(expected))]
        equal(expected, sorted((key, row["start"], row["count"], row["sum"]) for key, row in found))
    node.run("pipeline", "delete", "window")


def test_consumers_repeat_nothing_in_hot_deploys_and_lose_nothing_in_kills(node):
    pipeline = deploy(node, "consumer", "sinks")
    for is_killed, counted in [(False, Counter), (True, set)]:
        for version in range(3):
            send(node, "consumer", [(f"k{n % 60}", f"ü{n}", 0) for n in range(10_000)])
            if is_killed:
                node.kill()
                node.start()
            hot_deploy(node, pipeline, version)
        lines = node.run("consume", "-t", "consumer", "--from", "beginning", "--until-end", "-f", r"%k %p:%o:%v\n")
        expected = [tuple(line.split()) for line in lines.splitlines()]
        for language in LANGUAGES:
            assert counted(expected) == counted(outputs(node, f"consumer.{language}", len(expected))), language
    node.run("pipeline", "delete", "consumer")


def test_calls_keep_their_order_while_a_service_fails_now_and_then(node):
    async def answer(request):
        await asyncio.sleep(random.random() / 50)
        request.reply(int(request.target[1:]) ** 2, 503 if random.random() < 0.01 else 200)

    service = Service(answer)
    deploy(
        node, "calls", "stages", config={"url": f"{service.url}/"}, grants={"http": [service.url]}, calls={"retries": 0}
    )
    send(node, "calls", [(str(n % 10), str(n), 0) for n in range(1000)])
    expected = [(str(key), str(n * n)) for key in range(10) for n in range(key, 1000, 10)]
    for language in LANGUAGES:
        equal(expected, sorted(outputs(node, f"calls.{language}", 1000), key=lambda record: record[0]))
    node.run("pipeline", "delete", "calls")


def test_the_posts_of_sinks_keep_their_keys(node):
    sinks = {one: ("sinks", build(node, project(node, one, "posts")), {}, {}) for one in LANGUAGES}
    check_replays(node, sinks)
    check_kill(node, sinks)


@functools.cache
def unnamed_sink(node):
    return build(node, project(node, "rust", "unnamed"))


def test_unnamed_records_keep_their_keys(node):
    def sinks(name, **config):
        return {
            f"{name}-calls": {"file": unnamed_sink(node), "config": config, "calls": {"retries": 0}},
            f"{name}-wasi": {"file": unnamed_sink(node), "config": config | {"uses_wasi": True}},
        }

    def check(nodes):
        check_letters(nodes, sinks("single", size=1, rejects=True))
        check_restarts(nodes, sinks("single", size=1) | sinks("batch", size=100))

    check(node)
    with Cluster() as cluster:
        check(cluster)


def test_the_cache_answers_no_post_for_an_unnamed_record(node):
    # After the commit, the host knows no record for which the sink could post.
    plugin = {"file": unnamed_sink(node), "config": {"size": 1, "commits_first": True}, "calls": {"cache_ms": "1h"}}
    Ledger(node, "cached", {"post": plugin}, None).check_booked_once()


def test_equal_requests_for_one_record_have_different_keys(node):
    plugin = {"file": unnamed_sink(node), "config": {"size": 1, "names_first": True, "uses_wasi": True}}
    Ledger(node, "equal", {"post": plugin}, None).check_booked_once()


def test_an_answer_is_reused_only_while_it_is_right(node):
    stored = []

    async def answer(request):
        language = request.headers.get("accept-language")
        if request.method == "PUT":
            stored.append(request.body.decode())
        request.reply(language or stored[-1], 503 if len(service.requests) == 2 else 200)

    service = Service(answer)
    plugin = {"file": build(node, project(node, "js", "reuse")), "config": {"url": service.url}}
    plugin |= {"grants": {"http": [service.url]}, "calls": {"retries": 0, "cache_ms": "1h"}}
    stages = {"ask": {"from": "reuse", "plugin": "own", "to": "reuse.out"}}
    topics = {"reuse": {}, "reuse.out": {}}
    node.apply({"pipeline": "reuse", "topics": topics, "plugins": {"own": plugin}, "stages": stages})
    send(node, "reuse", [("k", "", 0)])
    equal([("k", "en de on off on")], outputs(node, "reuse.out", 1))
    node.run("pipeline", "delete", "reuse")


def test_instances_free_their_records(node):
    """Far more bytes pass through an instance than it has memory."""
    for language in sorted(set(LANGUAGES) - {"rust"}):
        name = f"memory-{language}"
        stage = {"from": name, "plugin": "own", "to": f"{name}.out"}
        plugins = {"own": build(node, project(node, language, "json"))}
        topics = {name: {"partitions": 1}, stage["to"]: {}}
        node.apply({"pipeline": name, "topics": topics, "plugins": plugins, "stages": {"s": stage}})
        send(node, name, [("k", json.dumps({"pad": "x" * 10_000}), 0)] * 10_000)
        node.run("pipeline", "flush", name)
        (usage,) = [one["plugins"][0]["usage"] for one in node.status()["stages"] if one["pipeline"] == name]
        equal((10_000, 0), (usage["records_out"], usage["failed_calls"]))
        node.run("pipeline", "delete", name)


def test_a_data_file_of_100_mb_reaches_every_broker_and_worker(node):
    directory = project(node, "rust", "data")
    numbers = random.Random(2).randbytes(100_000_000)
    (directory / "data").mkdir()
    (directory / "data/numbers").write_bytes(numbers)
    (directory / "plugin.toml").write_text('data = ["data"]\n' + (directory / "plugin.toml").read_text())
    pipeline = {
        "pipeline": "data",
        "topics": {"in": {"partitions": 6}, "out": {}},
        "plugins": {"own": build(node, directory)},
    }
    pipeline["stages"] = {"look-up": {"from": "in", "plugin": "own", "to": "out"}}
    expected = {(str(at), str(int.from_bytes(numbers[at : at + 8], "big"))) for at in range(0, len(numbers), 999_999)}
    for platform in (Cluster, Workers):
        with platform() as nodes:
            nodes.apply(pipeline)
            send(nodes, "in", [(at, at, 0) for at, _ in expected])
            equal(expected, set(outputs(nodes, "out", len(expected))))
            assert platform is Workers or "has no copy" not in nodes.log()


if __name__ == "__main__":
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    if IS_GATE:
        print(f"0 passed, 0 failed, {len(tests)} skipped")
        raise SystemExit
    for variable in ("CARGO_TARGET_DIR", "RUSTC_WORKSPACE_WRAPPER", "RUSTFLAGS"):
        os.environ.pop(variable, None)
    with Node() as shared:
        run_tests(tests, shared)
