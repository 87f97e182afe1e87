"""A pipeline with one sink, its topic, and its dead letters."""

import itertools
import json
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from checks import PATIENCE, eventually, until_equal
from node import Node

NUMBERS = itertools.count()


class Piped:
    """The topic, the pipeline and the group have the same name. Use it with `with`."""

    def __init__(self, node: Node, plugin: str, grants: dict[str, Any], partitions: int = 1) -> None:
        self.node, self.plugin, self.grants, self.partitions = node, plugin, grants, partitions
        self.name = f"in{next(NUMBERS)}"
        self.sink: dict[str, Any] = {"on_error": {"dead_letter": f"{self.name}.bad"}}
        node.run("topic", "create", self.name, "--partitions", str(partitions))

    def __enter__(self) -> Piped:
        return self

    def __exit__(self, *_: object) -> None:
        self.node.attempt("pipeline", "delete", self.name)

    def pipeline(self, **config: Any) -> dict[str, Any]:
        return {
            "pipeline": self.name,
            "topics": {f"{self.name}.bad": {"partitions": 1}},
            "plugins": {"out": {"file": f"builtin:{self.plugin}", "config": config, "grants": self.grants}},
            "sinks": {"out": {"from": self.name, "plugin": "out", "group": self.name} | self.sink},
        }

    @contextmanager
    def worker(self, **config: Any) -> Iterator[subprocess.Popen[bytes]]:
        """Runs the pipeline in a process of its own, with the node as its cluster."""
        file = self.node.write(self.pipeline(**config))
        command = [self.node.program, "run", file, "--bootstrap", self.node.bootstrap, "--admin", "127.0.0.1:0"]
        with (self.node.directory / "log").open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def produce(self, records: Iterable[tuple[Any, Any]], headers: dict[str, str] | None = None) -> None:
        """Sends keys and values. A text is sent as it is, None as null, and all else as JSON."""
        producer = Producer({"bootstrap.servers": self.node.bootstrap, "enable.idempotence": True, "linger.ms": 50})
        for count, record in enumerate(records, 1):
            key, value = (part if part is None or isinstance(part, str) else json.dumps(part) for part in record)
            producer.produce(self.name, key=key, value=value, headers=headers)
            if count % 50_000 == 0:
                producer.flush(PATIENCE)
        assert producer.flush(PATIENCE) == 0

    def status(self) -> dict[str, Any]:
        return next((stage for stage in self.node.status()["stages"] if stage["pipeline"] == self.name), {})

    def shows(self, text: str) -> None:
        eventually(lambda: text in json.dumps(self.status()), f"the status shows {text!r}")

    def stops(self, text: str) -> None:
        eventually(lambda: self.status().get("state") == "failed", f"the sink stops with {text!r}")
        assert text in self.status()["reason"], self.status()["reason"]

    def catch_up(self) -> None:
        """Waits until the group has committed all records."""
        consumer = Consumer({"bootstrap.servers": self.node.bootstrap, "group.id": self.name})
        partitions = [TopicPartition(self.name, number) for number in range(self.partitions)]
        ends = [consumer.get_watermark_offsets(partition, PATIENCE)[1] for partition in partitions]

        def committed() -> list[int]:
            offsets = [max(found.offset, 0) for found in consumer.committed(partitions, PATIENCE)]
            assert offsets == ends or self.status().get("state") != "failed", self.status()["reason"]
            return offsets

        try:
            until_equal(committed, ends, "the sink catches up")
        finally:
            consumer.close()

    def letters(self) -> list[tuple[str, str]]:
        """Returns the value and the reason of each committed dead letter."""
        settings = {"bootstrap.servers": self.node.bootstrap, "group.id": "letters", "enable.partition.eof": True}
        partition = TopicPartition(f"{self.name}.bad", 0, 0)
        # A transaction may have ended for the group's offsets, and not yet for its dead letters.
        uncommitted = Consumer(settings | {"isolation.level": "read_uncommitted"})
        end = uncommitted.get_watermark_offsets(partition, PATIENCE)[1]
        uncommitted.close()
        consumer = Consumer(settings | {"enable.auto.commit": False, "fetch.wait.max.ms": 10})
        consumer.assign([partition])
        letters = []
        while (letter := consumer.poll(PATIENCE)) is not None:
            error = letter.error()
            if not error:
                reason = dict(letter.headers())["millstream.error.reason"]
                letters.append(((letter.value() or b"").decode(), reason.decode()))
            elif error.code() == KafkaError._PARTITION_EOF and (letter.offset() or 0) >= end:
                break
        consumer.close()
        return letters
