"""Runs the queries of examples/nexmark in Flink SQL, on Apache Kafka."""

import contextlib
import re
from collections.abc import Callable, Iterator

from frame.auctions import COLUMNS, JOB_SECONDS_MAX, Backlog, Query
from frame.broker import Broker
from frame.java import FLINK, JAVA, classpath
from frame.job import MEMORY, OUTPUT, THREADS
from frame.kafka import topics_removed
from frame.lab import Lab, require, until
from frame.model import Figures
from frame.process import running
from frame.runners import new_name

HEAP_GB = 2
# The differences between the dialects, in the order in which they are replaced.
DIALECT = {
    r"interval '(\d+) s'": r"INTERVAL '\1' SECOND",
    r"\b(tumble|hop)\((\w+), (\w+), (.+?)\)": r"TABLE(\1(TABLE \2, DESCRIPTOR(\3), \4))",
    r"\bsession\((\w+), (\w+), (.+?), (\w+)\)": r"TABLE(SESSION(TABLE \1 PARTITION BY \4, DESCRIPTOR(\2), \3))",
    r"to_char\((\w+), 'YYYY-MM-DD'\)": r"DATE_FORMAT(\1, 'yyyy-MM-dd')",
    r"to_char\((\w+), 'HH24:MI'\)": r"DATE_FORMAT(\1, 'HH:mm')",
    r"\blength\(": "CHAR_LENGTH(",
    r"substring\((\w+) FROM ('.+?')\)": r"REGEXP_EXTRACT(\1, \2, 1)",
    r"split_part\((.+?)\)": r"SPLIT_INDEX(\1 - 1)",
    # Flink pads the literals of a CASE to the same length.
    r"'twilight'": "CAST('twilight' AS STRING)",
    r"(?s)LATERAL \(.* ON true": "versions FOR SYSTEM_TIME AS OF b.date_time AS s ON s.id = b.shelf",
    r"bid b JOIN versions": "(SELECT *, CAST(auction % 10000 AS BIGINT) AS shelf FROM bid) b JOIN versions",
    # The bounds of a window never have a zone.
    r"(?s)^SELECT window_start, window_end(?=.*_timestamp)": (
        "SELECT CAST(window_start AS TIMESTAMP_LTZ(3)) AS window_start, "
        "CAST(window_end AS TIMESTAMP_LTZ(3)) AS window_end"
    ),
}
VERSIONS = """CREATE VIEW versions AS SELECT id, label, date_time
    FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY date_time DESC) AS n FROM side) WHERE n = 1"""


def table(topic: str, columns: str, address: str, options: dict[str, str]) -> str:
    usual = {
        "connector": "kafka",
        "topic": topic,
        "properties.bootstrap.servers": address,
        "value.format": "json",
        "value.json.timestamp-format.standard": "ISO-8601",
    }
    listed = ", ".join(f"'{name}' = '{value}'" for name, value in (usual | options).items())
    return f"CREATE TABLE `{topic}` ({columns}) WITH ({listed})"


def source(topic: str, query: Query, address: str) -> str:
    columns = COLUMNS[topic].replace(" text", " STRING").replace(" timestamp", " TIMESTAMP(3)")
    time = "date_time"
    if "_timestamp" in query.sql:
        time = "_timestamp"
        columns += ", _timestamp TIMESTAMP_LTZ(3) METADATA FROM 'timestamp'"
    if grace := query.stage.get("grace"):
        columns += f", WATERMARK FOR {time} AS {time} - INTERVAL '{grace.removesuffix('s')}' SECOND"
    options = {
        "scan.startup.mode": "earliest-offset",
        "scan.bounded.mode": "latest-offset",
        "properties.group.id": new_name(),
        "properties.isolation.level": "read_committed",
        "properties.max.poll.records": "5000",
        "properties.interceptor.classes": "SqlJobs$FirstFetch",
    }
    return table(topic, columns, address, options)


def sink(query: Query, address: str) -> str:
    options = {
        "sink.delivery-guarantee": "exactly-once",
        "sink.transactional-id-prefix": new_name(),
        # Flink's default is longer than a broker allows.
        "properties.transaction.timeout.ms": "600000",
        "properties.linger.ms": "5",
        "properties.batch.size": "262144",
    }
    if not query.key:
        return table(OUTPUT, "$COLUMNS", address, options)
    upserts = {
        "connector": "upsert-kafka",
        "key.format": "json",
        "sink.buffer-flush.max-rows": "20000",
        "sink.buffer-flush.interval": "1s",
    }
    return table(OUTPUT, f"$COLUMNS, PRIMARY KEY ({query.key}) NOT ENFORCED", address, options | upserts)


def script(query: Query, address: str) -> str:
    text = query.sql
    for ours, theirs in DIALECT.items():
        text = re.sub(ours, theirs, text)
    sources = [source(topic, query, address) for topic in COLUMNS]
    views = [VERSIONS] if "versions" in text else []
    return ";\n".join([*sources, *views, sink(query, address), text])


@contextlib.contextmanager
def flink_runner(lab: Lab, backlog: Backlog, kafka: Broker) -> Iterator[Callable[[Query], Figures]]:
    """All runs share one JVM, so the memory is the peak of the runs so far."""

    def has_ended() -> bool:
        flink.require_running()
        return not (directory / "job.sql").exists()

    def job(query: Query) -> tuple[float, Figures]:
        (directory / "next.sql").write_text(script(query, kafka.address))
        (directory / "next.sql").rename(directory / "job.sql")
        until("Flink's job has ended", has_ended, seconds=JOB_SECONDS_MAX)
        outcome = (directory / "outcome").read_text()
        require(outcome.isdigit() and int(outcome), f"Flink's job has failed: {outcome[-2000:]}")
        return int(outcome) / 1e9, {MEMORY: flink.peak_megabytes()}

    def run(query: Query) -> Figures:
        for _warm_up in range(lab.size(1, 0)):
            with topics_removed(kafka):
                query.create_output(kafka)
                job(query)
        with topics_removed(kafka):
            query.create_output(kafka)
            return backlog.measure(kafka, query, lambda: job(query))

    with lab.directory() as directory:
        java = [*JAVA, f"-Xmx{HEAP_GB}g", f"-Djava.io.tmpdir={directory}", "-cp", classpath(FLINK)]
        with running([*java, "SqlJobs", directory, THREADS], directory / "flink.log") as flink:
            yield run
