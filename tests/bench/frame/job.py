"""A job that works through a backlog, and the measurement of one run of it."""

import json
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from confluent_kafka import Message

from frame.broker import PARTITIONS, Broker, Record
from frame.lab import PATIENCE_SECONDS, Failure
from frame.model import Figures
from frame.process import Process

THREADS = 2
# The topic of each job's results.
OUTPUT = "out"
POLL_SECONDS = 0.025
# Offsets also count the markers of transactions. So a job has ended only when its output has rested for this long.
REST_SECONDS = 1.0
# Fewer commits say little about the speed after the start. It is then the speed with the start.
COMMITS_MIN = 5

RATE = "records/s"
STEADY_RATE = "records/s after the start"
SECONDS = "seconds"
CPU = "CPU µs a record"
PLUGIN_CPU = "of that, in the plugin"
MEMORY = "peak MB"
DISK = "MB on disk"
INPUT = "MB of input"
STORES = "MB of local stores"
CHANGELOG = "MB of changelog"
CHANGELOG_RECORDS = "records of changelog"

Reader = Callable[[str], Iterator[list[Message]]]


@dataclass(frozen=True)
class Job:
    # The records of each input topic.
    inputs: Mapping[str, Callable[[], Iterable[Record]]]
    # The number of records that the figures refer to.
    records: int
    # The number of records that the job writes to OUTPUT.
    outputs: int
    # The lines below `stages:` in its pipeline file.
    stages: Sequence[str]
    # Reads OUTPUT and the other topics, and compares all records with a plain computation.
    check: Callable[[Reader], None]
    # The job's class in `streams`.
    java_class: str = ""
    other_topics: Sequence[str] = ()
    input_bytes: int = 0
    # The options with which an input topic is created.
    options: Mapping[str, Sequence[str]] = field(default_factory=dict)
    # The `plugins:` of its pipeline file.
    plugins: Mapping[str, object] = field(default_factory=dict)
    # For a job with few outputs: one of the other topics, which gets a record for each input.
    progress: str | None = None
    shows_changelog: bool = False

    def pipeline(self, name: str) -> str:
        plugins = f"plugins: {json.dumps(self.plugins)}\n" if self.plugins else ""
        return f"pipeline: {name}\n{plugins}stages:\n" + "".join(f"  {stage}\n" for stage in self.stages)

    def fill(self, broker: Broker) -> None:
        for topic, records in self.inputs.items():
            broker.create(topic, *self.options.get(topic, ()))
            broker.fill(topic, records())

    def create_outputs(self, broker: Broker) -> None:
        for topic in (OUTPUT, *self.other_topics):
            broker.create(topic)


@dataclass(frozen=True)
class Sample:
    seconds: float
    cpu_seconds: float
    # Of each partition of the watched topics.
    ends: list[int]


class Stopwatch:
    """Samples the committed outputs of a job, and the CPU time of the brokers and of the job's own process."""

    def __init__(self, job: Job, broker: Broker) -> None:
        self.job, self.broker = job, broker
        self.topics = [OUTPUT, *filter(None, [job.progress])]
        self.samples = [Sample(0, 0, self.ends())]
        self.counted: Sample | None = None
        # Otherwise this side would wait for the disk to write what another one has left unsynced.
        os.sync()
        self.cpu_before = broker.cpu_seconds()
        self.started = time.monotonic()

    def ends(self, *, committed: bool = True) -> list[int]:
        return [end for topic in self.topics for end in self.broker.ends(topic, committed=committed)]

    def has_all_outputs(self) -> bool:
        last = self.samples[-1]
        if sum(last.ends[:PARTITIONS]) < self.job.outputs or last.ends != self.ends(committed=False):
            return False
        if not self.job.progress:
            return True
        if last is self.counted or sum(last.ends[PARTITIONS:]) < self.job.records:
            return False
        # Among few outputs, markers take a large share of the offsets. So count the records, once for each sample.
        self.counted = last
        return sum(map(len, self.broker.read(OUTPUT))) >= self.job.outputs and last.ends == self.ends()

    def watch(self, application: Process | None = None) -> None:
        """Returns when the job has ended."""
        processes = [*self.broker.processes, *filter(None, [application])]
        while True:
            for process in processes:
                process.require_running()
            ends = self.ends()
            seconds = time.monotonic() - self.started
            if ends != self.samples[-1].ends:
                cpu_seconds = sum(process.cpu_seconds() for process in processes) - self.cpu_before
                self.samples.append(Sample(seconds, cpu_seconds, ends))
            rest = seconds - self.samples[-1].seconds
            if rest > REST_SECONDS and self.has_all_outputs():
                return
            if rest > PATIENCE_SECONDS:
                log = processes[-1].output()[-2000:]
                raise Failure(f"the job stands still at {sum(ends[:PARTITIONS])} of {self.job.outputs} outputs: {log}")
            time.sleep(POLL_SECONDS)

    def checked_figures(self) -> Figures:
        """Checks the outputs. The job has ended at the first sample in which the last of them was committed."""
        last_offsets = [-1] * PARTITIONS * len(self.topics)

        def read(topic: str) -> Iterator[list[Message]]:
            for records in self.broker.read(topic):
                if topic in self.topics:
                    first = PARTITIONS * self.topics.index(topic)
                    for record in records:
                        last_offsets[first + record.partition()] = record.offset()
                yield records

        self.job.check(read)
        end = next(s for s in self.samples if all(a > b for a, b in zip(s.ends, last_offsets, strict=True)))
        records = self.job.records
        figures = {RATE: records / end.seconds, SECONDS: end.seconds, CPU: end.cpu_seconds * 1e6 / records}
        return figures | {STEADY_RATE: records * self.share_per_second(end)}

    def share_per_second(self, end: Sample) -> float:
        """Returns the speed from the commit that completes a fifth of the outputs, or of the topic `progress`."""
        # The time at which each number of records was first seen.
        times: dict[int, float] = {}
        for sample in self.samples:
            times.setdefault(sum(sample.ends[-PARTITIONS:]), sample.seconds)
        total = sum(end.ends[-PARTITIONS:])
        later = [count for count in times if total / 5 <= count <= total]
        if len(later) < COMMITS_MIN:
            print(f"  only {len(later)} commits after the first fifth: the next line includes the start")
            return 1 / end.seconds
        # When one thread commits, the other one has done half of the work of its next commit, on average.
        done = (later[0] + later[1]) / 2
        return (1 - done / total) / (end.seconds - times[later[0]])
