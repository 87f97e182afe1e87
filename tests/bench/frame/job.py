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
    ends: list[int]


class Stopwatch:
    """Samples the committed outputs of a job, and the CPU time of the broker and of the job's own process."""

    def __init__(self, job: Job, broker: Broker) -> None:
        self.job, self.broker = job, broker
        self.samples = [Sample(0, 0, broker.ends(OUTPUT))]
        # Otherwise this side would wait for the disk to write what another one has left unsynced.
        os.sync()
        self.cpu_before = broker.process.cpu_seconds()
        self.started = time.monotonic()

    def watch(self, application: Process | None = None) -> None:
        """Returns when the job has ended."""
        processes = [self.broker.process, *filter(None, [application])]
        while True:
            for process in processes:
                process.require_running()
            ends = self.broker.ends(OUTPUT)
            seconds = time.monotonic() - self.started
            if ends != self.samples[-1].ends:
                cpu_seconds = sum(process.cpu_seconds() for process in processes) - self.cpu_before
                self.samples.append(Sample(seconds, cpu_seconds, ends))
            rest = seconds - self.samples[-1].seconds
            is_complete = sum(ends) >= self.job.outputs and rest > REST_SECONDS
            if is_complete and ends == self.broker.ends(OUTPUT, committed=False):
                return
            if rest > PATIENCE_SECONDS:
                log = processes[-1].output()[-2000:]
                raise Failure(f"the job stands still at {sum(ends)} of {self.job.outputs} outputs: {log}")
            time.sleep(POLL_SECONDS)

    def checked_figures(self) -> Figures:
        """Checks the outputs. The job has ended at the first sample in which the last of them was committed."""
        last_offsets = [-1] * PARTITIONS

        def read(topic: str) -> Iterator[list[Message]]:
            for records in self.broker.read(topic):
                if topic == OUTPUT:
                    for record in records:
                        last_offsets[record.partition()] = record.offset()
                yield records

        self.job.check(read)
        end = next(s for s in self.samples if all(a > b for a, b in zip(s.ends, last_offsets, strict=True)))
        records = self.job.records
        figures = {RATE: records / end.seconds, SECONDS: end.seconds, CPU: end.cpu_seconds * 1e6 / records}
        return figures | {STEADY_RATE: records * self.share_per_second(end)}

    def share_per_second(self, end: Sample) -> float:
        """Returns the speed from the commit that completes a fifth of the outputs."""
        total = sum(end.ends)
        later = [sample for sample in self.samples if sum(sample.ends) >= total / 5 and sample.seconds <= end.seconds]
        if len(later) < COMMITS_MIN:
            return 1 / end.seconds
        # When one thread commits, the other one has done half of the work of its next commit, on average.
        done = (sum(later[0].ends) + sum(later[1].ends)) / 2
        return (1 - done / total) / (end.seconds - later[0].seconds)
