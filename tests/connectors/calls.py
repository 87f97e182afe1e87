"""Calls from `builtin:http` and `builtin:http-sink`, to services that misbehave."""

import asyncio
import base64
import json
import random
import re
import ssl
from collections import Counter
from pathlib import Path
from urllib.parse import unquote

from service import Service

from certificates import Certificates
from checks import equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from node import Node
from platforms import Cluster

TOKEN = "token-of-the-test"


def number_of(request):
    return int(request.target.partition("?")[0].rpartition("/")[2])


async def square(request):
    request.reply(number_of(request) ** 2)


def pipeline(name, service, calls, partitions=1, **config):
    plugin = {
        "file": "builtin:http",
        "config": {"url": service.url + "/{value.n}", "query": {"key": {"secret": "token"}}, "token": "token"} | config,
        "grants": {"http": [service.url, calls.get("proxy", service.url)], "secrets": ["token"]},
        "calls": calls,
    }
    stage = {"from": f"{name}.in", "plugin": "ask", "to": f"{name}.out", "on_error": {"dead_letter": f"{name}.bad"}}
    topics = {f"{name}.{topic}": {"partitions": partitions} for topic in ("in", "out", "bad")}
    return {"pipeline": name, "topics": topics, "plugins": {"ask": plugin}, "stages": {"ask": stage}}


def send(node, name, numbers, *flags):
    lines = "".join(f'{n % 17}|{{"n":{n}}}\n' for n in numbers)
    node.run("produce", "-t", f"{name}.in", "--key-separator", "|", *flags, stdin=lines)


def check(node, name, numbers):
    """Each key has the squares of its numbers, in their order."""
    until_at_least(lambda: len(node.records(f"{name}.out")), len(numbers), "all outputs")
    found = [json.loads(value) for _, value in sorted(node.records(f"{name}.out"), key=lambda record: int(record[0]))]
    equal([{"n": n, "response": n * n} for n in sorted(numbers, key=lambda n: n % 17)], found)


def status_says(node, text):
    eventually(lambda: text in node.run("status"), f"the status says {text}")


def test_single_records_are_asked_for_together_over_kept_connections(node):
    async def slow(request):
        await asyncio.sleep(0.1 + random.random() / 10)
        await square(request)

    service = Service(slow)
    node.run("topic", "create", "many.in", "-p", "1")
    send(node, "many", range(300), "-X", "batch.num.messages=1")
    node.apply(pipeline("many", service, {"concurrency": 20}))
    check(node, "many", range(300))
    equal((300, 20, 20), (len(service.requests), service.busy_max, service.connections))
    equal({f"Bearer {TOKEN}"}, {request.headers["authorization"] for request in service.requests})


def test_a_kill_repeats_calls_with_their_keys_and_no_output(node):
    async def stuck(request):
        await (asyncio.Event().wait() if number_of(request) == 700 else square(request))

    service = Service(stuck)
    node.apply(pipeline("kill", service, {"concurrency": 8}, 5, method="POST"))
    send(node, "kill", range(1000))
    eventually(lambda: any(number_of(request) == 700 for request in service.requests), "the call hangs")
    node.kill()
    service.answer = square
    node.start()
    check(node, "kill", range(1000))
    keys = {(number_of(request), request.headers["idempotency-key"]) for request in service.requests}
    equal((1000, 1000), (len(keys), len({key for _, key in keys})))
    assert len(service.requests) > 1000


def test_a_stage_waits_for_a_failing_service_and_keeps_its_other_answers(node):
    async def failing(request):
        request.reply(TOKEN, 500) if number_of(request) == 49 else await square(request)

    service = Service(failing)
    node.apply(pipeline("fail", service, {"retries": 1}))
    send(node, "fail", range(50))
    until_at_least(lambda: len(service.requests), 54, "the batch is repeated")
    attempts = [request.at for request in service.requests if number_of(request) == 49]
    assert attempts[4] - attempts[3] >= 2, "the second wait is twice the first"
    status_says(node, "answers 500")
    assert TOKEN not in node.run("status", "--json") + node.log()
    service.answer = square
    check(node, "fail", range(50))
    equal([49], [n for n, count in Counter(map(number_of, service.requests)).items() if count > 1])


def test_retry_after_and_the_cache_spare_the_service(node):
    async def busy(request):
        request.reply("", 429, "Retry-After: 1\r\n") if len(service.requests) == 1 else await square(request)

    service = Service(busy)
    node.apply(pipeline("busy", service, {"concurrency": 1, "cache_ms": "1h"}))
    send(node, "busy", [1, 2, 3] * 20)
    check(node, "busy", [1, 2, 3] * 20)
    equal([1, 1, 2, 3], [number_of(request) for request in service.requests])
    assert service.requests[1].at - service.requests[0].at >= 1


def test_a_rate_limit_with_403_is_waited_for_and_the_cache_drops_no_put(node):
    async def limited(request):
        request.reply("", 403, "Retry-After: 1\r\n") if len(service.requests) == 1 else await square(request)

    service = Service(limited)
    node.apply(pipeline("put", service, {"concurrency": 1, "cache_ms": "1h"}, method="PUT"))
    send(node, "put", [1, 2, 1])
    check(node, "put", [1, 2, 1])
    equal([1, 1, 2, 1], [number_of(request) for request in service.requests])
    assert service.requests[1].at - service.requests[0].at >= 1


def test_endless_answers_are_dead_letters(node):
    async def endless(request):
        if number_of(request) % 2 == 0:
            return await square(request)
        request.writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        while True:
            request.writer.write(bytes(1 << 16))
            await request.writer.drain()
            await asyncio.sleep(0)

    def peak_mib():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) // 1024

    node.apply(pipeline("large", Service(endless), {"concurrency": 256}))
    before = peak_mib()
    send(node, "large", range(256))
    check(node, "large", range(0, 256, 2))
    until_equal(lambda: len(node.records("large.bad")), 128, "the dead letters")
    status_says(node, "more than 4 MiB")
    assert peak_mib() - before < 256, peak_mib() - before


def test_a_new_version_ends_the_wait_for_a_service_that_hangs(node):
    node.apply(pipeline("hang", Service(lambda _: asyncio.Event().wait()), {"timeout_ms": "10m"}))
    send(node, "hang", range(100))
    status_says(node, "has not answered")
    node.apply(pipeline("hang", Service(square), {}))
    check(node, "hang", range(100))


def test_a_batch_that_is_divided_keeps_its_answers(node):
    service = Service(square)
    divided = pipeline("parts", service, {})
    divided["plugins"]["ask"]["limits"] = {"output_bytes_max": 2048}
    node.apply(divided)
    send(node, "parts", range(200), "-X", "linger.ms=500")
    check(node, "parts", range(200))
    assert "retrying with fewer" in node.run("plugin", "logs", "parts/ask")
    equal(200, len(service.requests))


def test_a_stage_waits_for_a_secret_that_is_gone(node):
    node.apply(pipeline("gone", Service(square), {}, unavailable="reject"))
    next(node.directory.rglob("token")).unlink()

    def waits():
        send(node, "gone", [3])
        sent.append(3)
        return 'secret "token"' in node.run("status")

    sent = []
    try:
        eventually(waits, "the status names the secret")
    finally:
        node.secret("token", TOKEN)
    check(node, "gone", sent)


def test_a_pause_waits_for_a_slow_service(node):
    async def slow(request):
        await asyncio.sleep(8)
        await square(request)

    service = Service(slow)
    node.apply(pipeline("slow", service, {}))
    send(node, "slow", [7])
    eventually(lambda: service.requests, "the call has begun")
    node.run("pipeline", "pause", "slow")
    check(node, "slow", [7])


def test_a_silent_host_delays_no_other_stage_of_its_plugin(node):
    silent = Service(lambda _: asyncio.Event().wait())
    both = pipeline("two", Service(square), {"concurrency": 2, "timeout_ms": "10m"})
    both["plugins"]["ask"]["grants"]["http"].append(silent.url)
    both["topics"]["silent.in"] = {}
    both["stages"]["wait"] = {"from": "silent.in", "plugin": "ask", "config": {"url": silent.url}, "to": "two.bad"}
    node.apply(both)
    send(node, "silent", range(10), "-X", "linger.ms=500")
    eventually(lambda: silent.busy == 2, "all slots of the host are taken")
    send(node, "two", range(10))
    check(node, "two", range(10))
    node.run("pipeline", "delete", "two")


def test_a_sink_copies_a_table_in_the_order_of_each_key(node):
    dice = random.Random(3)
    changes = [(f"ä/{dice.randrange(60)}", None if dice.random() < 0.2 else f'{{"n":{n}}}') for n in range(600)]
    accepted = []

    async def store(request):
        await asyncio.sleep(0.05 + dice.random() / 20)
        status = 422 if request.body == b"bad" else 503 if dice.random() < 0.01 else 200
        if status == 200:
            accepted.append((unquote(request.target[1:]), request.body.decode() if request.method == "PUT" else None))
        request.reply("", status)

    service = Service(store)
    config = {"url": service.url + "/{key}", "method": "PUT", "query": {}, "tombstones": "delete"}
    copy = pipeline("copy", service, {"concurrency": 10, "retries": 0}, 3, **config)
    copy["plugins"]["ask"]["file"] = "builtin:http-sink"
    copy["sinks"] = copy.pop("stages")
    del copy["sinks"]["ask"]["to"]
    node.apply(copy)
    records = [{"key": key, "value": value} for key, value in [("x", "bad"), *changes]]
    node.request("POST", "topics/copy.in/records?format=records", records)
    until_at_least(lambda: len(accepted), 101, "the first requests")
    equal((10, 10), (service.busy_max, service.connections))
    copy["plugins"]["ask"]["config"]["headers"] = {"version": "2"}
    node.apply(copy)
    eventually(lambda: len(accepted) >= len(changes) and node.records("copy.bad"), "all requests")
    equal(sorted(changes, key=lambda change: change[0]), sorted(accepted, key=lambda change: change[0]))
    equal([("x", "bad")], node.records("copy.bad"))
    equal(len(records), len({request.headers["idempotency-key"] for request in service.requests}))


def test_calls_go_through_a_proxy(node):
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(node.directory / "service.crt", node.directory / "service.key")
    for name, service, method in [("plain", Service(square), "GET"), ("tunnel", Service(square, tls), "CONNECT")]:
        proxy = Service(square)
        node.apply(pipeline(name, service, {"proxy": proxy.url, "proxy_secret": "token"}))
        send(node, name, range(5))
        check(node, name, range(5))
        login = "Basic " + base64.b64encode(TOKEN.encode()).decode()
        equal({(method, login)}, {(seen.method, seen.headers["proxy-authorization"]) for seen in proxy.requests})
        assert all(service.url.partition("//")[2] in seen.target for seen in proxy.requests)
        assert not any("proxy-authorization" in seen.headers for seen in service.requests)


def test_grants_without_an_effect_are_reported(node):
    idle = pipeline("idle", Service(square), {"retries": 1})
    idle["plugins"]["ask"] |= {"file": "builtin:filter", "config": {"field": "n", "gte": 1}}
    done = node.attempt("validate", node.write(idle))
    for key in ("http", "secrets", "calls"):
        assert f'"{key}" of plugin "ask" has no effect' in done.stdout + done.stderr, done


def test_the_examples_pass_their_cases(node):
    equal(2, len(json.loads(node.run("test", str(Path(__file__).parents[2] / "examples/calls"), "--json"))))


def test_partitions_move_while_a_service_hangs(_):
    service = Service(lambda _: asyncio.Event().wait())
    moving = pipeline("move", service, {"timeout_ms": "10m"}, 6, token=None, query={})
    del moving["plugins"]["ask"]["grants"]["secrets"]
    with Cluster() as cluster:
        cluster.apply(moving)
        send(cluster, "move", range(2000))
        status_says(cluster, "has not answered")
        service.answer = square
        cluster.stop()
        cluster.start()
        check(cluster, "move", range(2000))


if __name__ == "__main__":
    shared = Node()
    Certificates(shared.directory).make("service", "service", extensions="subjectAltName=IP:127.0.0.1")
    shared.settings["plugin.http.ca.file"] = str(shared.directory / "root.crt")
    shared.secret("token", TOKEN)
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    tests = [not_in_gate(test) if re.search("hangs|endless|slow|silent", test.__name__) else test for test in tests]
    with shared:
        run_tests(tests, shared)
