"""The sides that run a job: a node, a cluster, a worker on Apache Kafka, Kafka Streams and Flink."""

import contextlib
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

from frame.broker import Broker
from frame.java import FLINK, JAVA, STREAMS, classpath
from frame.job import CHANGELOG, CHANGELOG_RECORDS, DISK, INPUT, MEMORY, PLUGIN_CPU, STORES, THREADS, Job, Stopwatch
from frame.kafka import topics_removed, warm_kafka
from frame.lab import Lab
from frame.model import OURS, Figures, Run, Side
from frame.node import Node, new_node, node_in, plugin_cache, replicated_node
from frame.process import Command, call, disk_bytes, running

WORKER = "Millstream on Kafka"
KAFKA_STREAMS = "Kafka Streams"
APACHE_FLINK = "Flink"

MakeJob = Callable[[Lab], Job]


def compile_plugins(lab: Lab, job: Job) -> None:
    """Fills the cache of compiled plugins. The peers' classes are compiled before their runs, too."""
    with new_node(lab) as node:
        for topic in job.inputs:
            node.create(topic, *job.options.get(topic, ()))
        job.create_outputs(node)
        node.apply(job.pipeline("job"))


def sizes(job: Job, stores: Path) -> Figures:
    return {STORES: disk_bytes(stores) / 1e6} | ({INPUT: job.input_bytes / 1e6} if job.input_bytes else {})


def plugin_microseconds(node: Node) -> float:
    return sum(plugin["usage"]["cpu_us"] for stage in node.control("status")["stages"] for plugin in stage["plugins"])


def node_changelog(node: Node) -> Figures:
    """Counts all that was written, even if compaction has removed it since."""
    return {
        CHANGELOG: node.counter('topic_in_bytes_total{topic="__state.') / 1e6,
        CHANGELOG_RECORDS: node.counter('topic_in_records_total{topic="__state.'),
    }


def streams_changelog(kafka: Broker) -> Figures:
    topics = [topic for topic in kafka.topics() if topic.endswith("-changelog")]
    stored = kafka.topic_bytes()
    return {
        CHANGELOG: sum(stored[topic] for topic in topics) / 1e6,
        CHANGELOG_RECORDS: sum(sum(kafka.ends(topic)) for topic in topics),
    }


def on_node(make_job: MakeJob, name: str = OURS, before: Callable[[Node], None] = lambda _: None) -> Side:
    """Each run has a new node with a copy of the same input, so that its memory and its files are its own."""

    @contextlib.contextmanager
    def prepare(lab: Lab) -> Iterator[Run]:
        job = make_job(lab)
        compile_plugins(lab, job)

        def run() -> Figures:
            with lab.directory() as directory:
                call(["cp", "-a", filled.data, directory])
                with node_in(lab, directory) as node:
                    job.create_outputs(node)
                    before(node)
                    stopwatch = Stopwatch(job, node)
                    node.apply(job.pipeline("job"))
                    stopwatch.watch()
                    memory = node.process.peak_megabytes()
                    figures = stopwatch.checked_figures()
                    if job.plugins:
                        figures[PLUGIN_CPU] = plugin_microseconds(node) / job.records
                    if job.shows_changelog:
                        figures |= node_changelog(node)
                    node.process.stop()
                    return (
                        figures | {MEMORY: memory, DISK: disk_bytes(node.data) / 1e6} | sizes(job, node.data / "state")
                    )

        with new_node(lab) as filled:
            job.fill(filled)
            filled.process.stop()
            yield run

    return Side(name, prepare)


def on_cluster(make_job: MakeJob) -> Side:
    """Each run has three new nodes."""

    @contextlib.contextmanager
    def prepare(lab: Lab) -> Iterator[Run]:
        job = make_job(lab)
        compile_plugins(lab, job)

        def run() -> Figures:
            with replicated_node(lab) as node:
                job.fill(node)
                job.create_outputs(node)
                stopwatch = Stopwatch(job, node)
                node.apply(job.pipeline("job"))
                stopwatch.watch()
                memory = node.peak_megabytes()
                return stopwatch.checked_figures() | {MEMORY: memory}

        yield run

    return Side(OURS, prepare)


@contextlib.contextmanager
def filled_kafka(lab: Lab, job: Job, is_cluster: bool) -> Iterator[Broker]:
    kafka = warm_kafka(lab, is_cluster)
    with topics_removed(kafka):
        job.fill(kafka)
        yield kafka


def on_kafka(
    name: str, make_job: MakeJob, command: Callable[[Lab, Job, str, Path], Command], is_cluster: bool = False
) -> Side:
    """`command` gets Kafka's address and a new directory. It keeps local stores in `state` below that."""

    @contextlib.contextmanager
    def prepare(lab: Lab) -> Iterator[Run]:
        job = make_job(lab)
        if name == WORKER:
            compile_plugins(lab, job)
        kafka = lab.inputs.get("filled Kafka", lambda: filled_kafka(lab, job, is_cluster))

        def run() -> Figures:
            with lab.directory() as directory, topics_removed(kafka):
                job.create_outputs(kafka)
                words = command(lab, job, kafka.address, directory)
                stopwatch = Stopwatch(job, kafka)
                with running(words, directory / f"{name}.log", plugin_cache(lab.binary)) as application:
                    stopwatch.watch(application)
                    memory = application.peak_megabytes()
                    application.stop()
                kafka.require_replicated()
                changelog = streams_changelog(kafka) if job.shows_changelog else {}
                return stopwatch.checked_figures() | {MEMORY: memory} | sizes(job, directory / "state") | changelog

        yield run

    return Side(name, prepare, needs_kafka=True)


def new_name() -> str:
    """Returns a name for which Kafka has no committed offsets."""
    return f"job-{uuid.uuid4().hex[:8]}"


def worker(make_job: MakeJob) -> Side:
    def command(lab: Lab, job: Job, address: str, directory: Path) -> Command:
        file = directory / "pipeline.yaml"
        file.write_text(job.pipeline(new_name()))
        return [lab.binary, "run", file, "--bootstrap", address, "--data-dir", directory / "state", "--quiet"]

    return on_kafka(WORKER, make_job, command)


def java_peer(name: str, project: Path, make_job: MakeJob, is_cluster: bool = False) -> Side:
    def command(_: Lab, job: Job, address: str, directory: Path) -> Command:
        # RocksDB unpacks its library into the temporary directory, and a JVM that is killed leaves it there.
        java = [*JAVA, f"-Djava.io.tmpdir={directory}", "-cp", classpath(project)]
        return [*java, job.java_class, address, new_name(), THREADS, directory / "state"]

    return on_kafka(name, make_job, command, is_cluster)


def kafka_streams(make_job: MakeJob, is_cluster: bool = False) -> Side:
    return java_peer(KAFKA_STREAMS, STREAMS, make_job, is_cluster)


def flink(make_job: MakeJob) -> Side:
    return java_peer(APACHE_FLINK, FLINK, make_job)
