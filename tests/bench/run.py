#!/usr/bin/env python3
"""Runs the benchmarks beside their peers, checks their results, and writes BENCHMARKS.md and its chart.

    tests/bench/run.py                  # the group `goals`
    tests/bench/run.py --only produce   # one benchmark; the page keeps the results of the others
    tests/bench/run.py --smoke          # try it out

It needs Linux, Maven and a JDK. It fetches Apache Kafka, Kafka Streams, Flink and confluent-kafka into
~/.cache/millstream-bench. MILLSTREAM names the binary, if it is not the release build. All data lies in TMPDIR, which
must be on the disk that is to be measured.
"""

import os
import subprocess
import sys
import venv

from frame.lab import CACHE

CLIENT = "confluent-kafka==2.16.1"


def enter_environment() -> None:
    """Starts this script again in a Python that has the Kafka client, unless it runs there."""
    home = CACHE / f"python{sys.version_info.minor}-{CLIENT.replace('==', '-')}"
    if os.path.realpath(sys.prefix) == os.path.realpath(home):
        return
    python = home / "bin/python"
    if not (home / "complete").exists():
        venv.create(home, clear=True, symlinks=True, with_pip=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", CLIENT], check=True)
        (home / "complete").touch()
    os.execv(python, [python, *sys.argv])


if __name__ == "__main__":
    enter_environment()

    from frame.command import main
    from subjects import BENCHMARKS

    main(__doc__, BENCHMARKS)
