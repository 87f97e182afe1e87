"""The two sides that `stage.py` and `restore.py` compare, a stage and Kafka Streams, and the jobs that they run."""

import argparse
import contextlib
import glob
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

from processor import listeners, resident_kib

from node import BINARY, guest

SOURCES = os.path.join(os.path.dirname(os.path.abspath(__file__)), "streams")
PARTITIONS = 6
THREADS = 2
# The names that Kafka Streams has for the same.
DELIVERIES = {"exactly-once": "exactly_once_v2", "at-least-once": "at_least_once"}
STAGE = "job"
# The topic of a job's table is named like its input, with this at the end.
TABLE_SUFFIX = "-table"
POLL_SECONDS = 0.1
STALLED_SECONDS = 120


@dataclass(frozen=True)
class Job:
    # `builtin:NAME`, or the directory of a guest.
    plugin: str
    config: str
    java_class: str
    has_state: bool = False
    has_table: bool = False


JOBS = {
    "identity": Job("tests/guests/identity", "null", "Identity"),
    "filter": Job("plugins/filter", "{field: status, gte: 400}", "Filter"),
    "count": Job("tests/guests/tally", "null", "Count", has_state=True),
    "window": Job("builtin:aggregate", "{window: 1m, emit: change, values: {count: count}}", "Window", has_state=True),
    "lookup": Job("builtin:enrich", "{table: row, missing: drop}", "Lookup", has_state=True, has_table=True),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--ours", required=True, metavar="HOST:PORT")
    parser.add_argument("--admin", required=True, metavar="HOST:PORT")
    parser.add_argument("--peer", metavar="HOST:PORT", help="the broker of Kafka Streams; without it, ours alone")
    parser.add_argument(
        "--streams-setting",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting of Kafka Streams, such as commit.interval.ms=1000; may be repeated",
    )


def millstream(*arguments: str) -> str:
    done = subprocess.run([BINARY, *arguments], capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"millstream {' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout


@cache
def component(directory: str) -> bytes:
    return guest(*os.path.split(directory))


@cache
def classpath() -> str:
    """Fetches Kafka Streams and compiles the programs for it, unless an earlier run has done so."""
    for program in ("mvn", "java", "javac"):
        if not shutil.which(program):
            sys.exit(f"there is no {program}, which --peer and the jobs with state need")
    pom = os.path.join(SOURCES, "pom.xml")
    sources = sorted(glob.glob(os.path.join(SOURCES, "*.java")))
    home = os.path.join(os.environ.get("XDG_CACHE_HOME", os.path.expanduser("~/.cache")), "millstream-streams")
    libraries = os.path.join(home, f"libraries-{digest([pom])}")
    classes = os.path.join(home, f"classes-{digest([pom, *sources])}")
    fetch = ["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={libraries}.part"]
    build = ["javac", "-cp", f"{libraries}/*", "-d", f"{classes}.part", *sources]
    for directory, command in ((libraries, fetch), (classes, build)):
        if not os.path.isdir(directory):
            subprocess.run(command, check=True)
            os.rename(f"{directory}.part", directory)
    return f"{classes}:{libraries}/*"


def digest(paths: list[str]) -> str:
    hasher = hashlib.sha256()
    for path in paths:
        with open(path, "rb") as file:
            hasher.update(file.read())
    return hasher.hexdigest()[:16]


@dataclass(frozen=True)
class Records:
    """The arguments of streams/Fill.java, which describes the records."""

    count: int
    keys: int
    key_bytes: int
    value_bytes: int
    first_ms: int


@dataclass(frozen=True)
class Broker:
    address: str

    def call(self, *arguments: str) -> str:
        return millstream(*arguments, "--bootstrap", self.address)

    @contextlib.contextmanager
    def topic(self, name: str, *options: str) -> Iterator[None]:
        """Creates a topic, and deletes it afterwards."""
        self.call("topic", "create", name, "--partitions", str(PARTITIONS), *options)
        try:
            yield
        finally:
            self.call("topic", "delete", name)

    def fill(self, topic: str, records: Records) -> None:
        numbers = (records.count, records.keys, records.key_bytes, records.value_bytes, records.first_ms)
        command = ["java", "-XX:+UseSerialGC", "-cp", classpath(), "Fill", self.address, topic, *map(str, numbers)]
        subprocess.run(command, check=True)

    def end_offsets(self, topic: str) -> list[int]:
        """For each partition, the offset up to which a consumer of committed records can read."""
        described = json.loads(self.call("topic", "describe", topic, "--json"))
        return [partition["log_end_offset"] for partition in described["partitions"]]

    def process(self) -> int | None:
        """The broker's process; none unless it runs on this machine, and this user may look at it."""
        host, _, port = self.address.rpartition(":")
        found = listeners(int(port)) if host in ("127.0.0.1", "localhost", "[::1]") else []
        return found[0] if len(found) == 1 else None


class Side:
    """Runs a job from the topic `source` to `output`. As a context, it creates `output`, and deletes all afterwards."""

    def __init__(self, name: str, broker: Broker, job: Job, source: str, output: str) -> None:
        self.name, self.broker, self.job, self.source, self.output = name, broker, job, source, output
        self.group = output
        self.cleanup = contextlib.ExitStack()
        # The processes whose memory counts, by name; and their memory at the last start, and at most since then.
        self.processes: dict[str, int] = {}
        self.before_kib: dict[str, int] = {}
        self.peak_kib: dict[str, int] = {}

    def __enter__(self) -> "Side":
        self.directory = self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="millstream-bench-"))
        self.cleanup.enter_context(self.broker.topic(self.output))
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def start(self) -> float:
        """Starts the job, or continues it after `stop`. Returns the time at which it did."""
        # Otherwise this side would wait for the disk to write what was left unsynced before.
        os.sync()
        self.before_kib = {name: resident_kib(process) for name, process in self.processes.items()}
        self.peak_kib = dict(self.before_kib)
        started = time.monotonic()
        self.launch()
        return started

    def launch(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        """Stops the job in an orderly way, and waits until it has closed its stores."""
        raise NotImplementedError

    def failure(self) -> str | None:
        """Returns the reason if the job has failed."""
        raise NotImplementedError

    def watch(self) -> Iterator[list[int]]:
        """Yields the end offsets of the output, at once and at each change. Meanwhile it samples the memory."""
        last, changed = None, time.monotonic()
        while True:
            for name, process in self.processes.items():
                self.peak_kib[name] = max(self.peak_kib.get(name, 0), resident_kib(process))
            ends = self.broker.end_offsets(self.output)
            if ends != last:
                last, changed = ends, time.monotonic()
                yield ends
            elif time.monotonic() - changed > 2 and (reason := self.failure()):
                sys.exit(f"{self.name} has failed: {reason}")
            elif time.monotonic() - changed > STALLED_SECONDS:
                sys.exit(f"{self.output} has {sum(ends)} records, and got none for {STALLED_SECONDS} s")
            time.sleep(POLL_SECONDS)

    def memory(self) -> str:
        """Describes the peak memory since the last start."""
        parts = []
        for name, peak in self.peak_kib.items():
            before = f" ({self.before_kib[name] // 1024} at the start)" if name in self.before_kib else ""
            parts.append(f"{name} {peak // 1024} MiB{before}")
        return "peak RSS: " + (", ".join(parts) or "unknown")


class Stage(Side):
    """A pipeline with one stage. It is named like its output."""

    def __init__(self, options: argparse.Namespace, job: Job, delivery: str, source: str, output: str) -> None:
        super().__init__(f"stage {delivery}", Broker(options.ours), job, source, output)
        self.admin, self.delivery = options.admin, delivery
        self.component = None if job.plugin.startswith("builtin:") else component(job.plugin)
        self.group = f"{output}.{STAGE}"
        self.is_applied = False
        if process := self.broker.process():
            self.processes["node"] = process

    def call(self, *arguments: str) -> str:
        return millstream(*arguments, "--admin", self.admin)

    def launch(self) -> None:
        if self.is_applied:
            self.call("pipeline", "resume", self.output)
            return
        self.call("apply", self.write_pipeline())
        self.is_applied = True
        self.cleanup.callback(self.delete)

    def write_pipeline(self) -> str:
        plugin = self.job.plugin
        if self.component:
            plugin = "plugin.wasm"
            with open(os.path.join(self.directory, plugin), "wb") as file:
                file.write(self.component)
        table = f", tables: {{row: {{topic: {self.source}{TABLE_SUFFIX}, partitioned: true}}}}"
        path = os.path.join(self.directory, "pipeline.yaml")
        with open(path, "w", encoding="utf-8") as file:
            file.write(
                f"pipeline: {self.output}\nplugins:\n  plugin: {{file: '{plugin}', config: {self.job.config}}}\n"
                f"stages:\n  {STAGE}: {{from: {self.source}, plugin: plugin, to: {self.output}, "
                f"parallelism: {THREADS}, delivery: {self.delivery}{table if self.job.has_table else ''}}}\n"
            )
        return path

    def stop(self) -> None:
        self.call("pipeline", "pause", self.output)

    def failure(self) -> str | None:
        stages = json.loads(self.call("status", "--json"))["stages"]
        failed = (stage for stage in stages if stage["pipeline"] == self.output and stage["state"] == "failed")
        return next(map(json.dumps, failed), None)

    def delete(self) -> None:
        self.call("pipeline", "delete", self.output)
        self.broker.call("topic", "delete", "--if-exists", f"__state.{self.output}.{STAGE}")


class Streams(Side):
    """A JVM that runs Kafka Streams. The application is named like its output."""

    def __init__(self, options: argparse.Namespace, job: Job, delivery: str, source: str, output: str) -> None:
        self.guarantee = DELIVERIES[delivery]
        super().__init__(f"streams {self.guarantee}", Broker(options.peer), job, source, output)
        self.settings, self.classes = options.streams_setting, classpath()
        self.jvm: subprocess.Popen[bytes] | None = None
        if process := self.broker.process():
            self.processes["Kafka"] = process

    def state_directory(self) -> str:
        return os.path.join(self.directory, "state")

    def launch(self) -> None:
        if not self.jvm:
            self.cleanup.callback(self.delete)
        settings = [f"-Dstreams.{setting}" for setting in (f"state.dir={self.state_directory()}", *self.settings)]
        # RocksDB unpacks its library into the temporary directory, and a JVM that is killed leaves it there.
        java = ["java", "-Xmx1g", f"-Djava.io.tmpdir={self.directory}", *settings, "-cp", self.classes]
        arguments = [self.broker.address, self.source, self.output, str(THREADS), self.guarantee]
        self.jvm = subprocess.Popen([*java, self.job.java_class, *arguments])
        self.processes["Streams"] = self.jvm.pid

    def stop(self) -> None:
        assert self.jvm, "it was not started"
        del self.processes["Streams"]
        self.jvm.terminate()
        self.jvm.wait(STALLED_SECONDS)

    def failure(self) -> str | None:
        code = self.jvm.poll() if self.jvm else None
        return None if code is None else f"the JVM has ended with the code {code}"

    def delete(self) -> None:
        if self.jvm:
            self.jvm.kill()
            self.jvm.wait()
        self.broker.call("topic", "delete", "--if-exists", f"{self.output}-counts-changelog")
