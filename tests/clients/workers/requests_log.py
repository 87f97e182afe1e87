"""Writes the input of pipeline.yaml, and computes its results without Millstream.

The input is a series of copies of the example's access log, each four days after the one before.

    requests_log.py lines COPY       the lines of one copy, each with a key and a tab before it
    requests_log.py hours COPIES     compares the records on stdin with the results of that many copies
    requests_log.py totals COPIES
"""

import json
import re
import sys
from collections import Counter
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

LOG = Path(__file__).parents[3] / "examples/access-log/access.log"
LINE = re.compile(r'([\d.]+) - - \[(\d\d/May/2015:[\d:]+ \+0000)\] "[A-Z]+ \S+ HTTP/1\.\d" (\d{3}) (\d+|-) ')
TIME = "%d/%b/%Y:%H:%M:%S %z"
HOUR_MS = 3_600_000


class Request(NamedTuple):
    line: str
    client: str
    hour_ms: int
    status: int
    size: int


def requests(copy: int) -> list[Request]:
    found = []
    for line in LOG.read_text().splitlines():
        if match := LINE.match(line):
            client, written, status, size = match.groups()
            time = datetime.strptime(written, TIME) + timedelta(days=4 * copy)
            hour_ms = int(time.timestamp()) * 1000 // HOUR_MS * HOUR_MS
            moved = line.replace(written, time.strftime(TIME))
            found.append(Request(moved, client, hour_ms, int(status), 0 if size == "-" else int(size)))
    return sorted(found, key=lambda request: request.hour_ms)


def hours(copies: int) -> tuple[Counter, Counter]:
    """The last copy only closes the windows of the others."""
    counts: Counter = Counter()
    sizes: Counter = Counter()
    for copy in range(copies - 1):
        for request in requests(copy):
            counts[request.hour_ms, request.status] += 1
            sizes[request.hour_ms, request.status] += request.size
    expected = Counter((*group, count, sizes[group]) for group, count in counts.items())
    end_ms = requests(copies - 1)[0].hour_ms
    closed = (result for result in map(json.loads, sys.stdin) if result["start"] < end_ms)
    return expected, Counter((of["start"], of["status"], of["requests"], of["bytes"]) for of in closed)


def totals(copies: int) -> tuple[Counter, Counter]:
    """Each request gives its client's next number, once."""
    counts = Counter(request.client for request in requests(0))
    expected = Counter((client, n + 1) for client, count in counts.items() for n in range(count * copies))
    return expected, Counter((of["client"], of["requests"]) for of in map(json.loads, sys.stdin))


def main(command: str, number: int) -> None:
    if command == "lines":
        for key, request in enumerate(requests(number)):
            print(f"{key}\t{request.line}")
        return
    expected, found = {"hours": hours, "totals": totals}[command](number)
    missing, wrong = sorted(expected - found), sorted(found - expected)
    if missing or wrong or not expected:
        sys.exit(f"{command}: {len(missing)} missing, such as {missing[:2]}; {len(wrong)} wrong, such as {wrong[:2]}")
    print(f"{command}: all {len(expected)} results are right")


main(sys.argv[1], int(sys.argv[2]))
