#!/usr/bin/env python3
"""Runs the benchmarks beside their peers, checks their results, and writes BENCHMARKS.md and docs/benchmarks.

    tests/bench/run.py                  # the group `goals`
    tests/bench/run.py --only produce   # one benchmark; the pages keep the results of the others
    tests/bench/run.py --smoke          # try it out
    tests/bench/run.py --only joins --side Millstream --peer-binary old=PATH --rounds 10 --out DIR   # two builds

It needs Linux, Maven, a JDK, Node.js and Go. It fetches Apache Kafka, the other peers and confluent-kafka into
~/.cache/millstream-bench. MILLSTREAM names the binary, if it is not the release build. All data lies in TMPDIR, which
must be on the disk that is to be measured.
"""

from frame.python import enter_environment

if __name__ == "__main__":
    enter_environment()

    from frame.command import main
    from subjects import BENCHMARKS

    main(__doc__, BENCHMARKS)
