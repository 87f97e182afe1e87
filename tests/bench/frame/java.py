"""Fetches the jars of the peers from Maven, and compiles the programs in `streams`."""

import hashlib
import re
import shutil
from collections.abc import Callable
from functools import cache
from pathlib import Path

from frame.lab import BENCH, CACHE
from frame.process import Command, call

STREAMS = BENCH / "streams"
FLINK = STREAMS / "flink"
JAVA = ("java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")


def cached(kind: str, sources: list[Path], command: Callable[[Path], Command]) -> Path:
    """Returns the directory that the command makes from these files. The command runs only if they have changed."""
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()[:16]
    directory = CACHE / f"{kind}-{digest}"
    if not directory.is_dir():
        partial = directory.with_suffix(".part")
        shutil.rmtree(partial, ignore_errors=True)
        call(command(partial))
        partial.rename(directory)
    return directory


def fetched(pom: Path) -> Path:
    """Returns the directory with the jars that a POM names."""
    fetch = ["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies"]
    return cached("jars", [pom], lambda to: [*fetch, f"-DoutputDirectory={to}"])


@cache
def classpath(project: Path) -> str:
    pom = project / "pom.xml"
    sources = sorted({*project.glob("*.java"), STREAMS / "LogLine.java"})
    jars = fetched(pom)
    build = ["javac", "-proc:none", "-cp", f"{jars}/*", *sources]
    classes = cached("classes", [pom, *sources], lambda to: [*build, "-d", to])
    return f"{classes}:{jars}/*"


def versions() -> str:
    poms = (STREAMS / "pom.xml").read_text() + (FLINK / "pom.xml").read_text()
    found = dict(re.findall(r"<(\w+)\.version>(.+?)<", poms))
    java = " ".join(call(["java", "--version"]).split()[:2])
    return f"Apache Kafka and Kafka Streams {found['kafka']}, Flink {found['flink']}, {java}"
