"""Writes the input of pipeline.yaml and of examples/jobs, and computes their results without Millstream.

The input is a series of copies of the example's access log, each four days after the one before.

    requests_log.py lines COPY       the lines of one copy, each with a key and a tab before it
    requests_log.py hours COPIES     compares the records on stdin with the results of that many copies
    requests_log.py totals COPIES
    requests_log.py JOB COPIES       the same for traffic and top-paths, after a flush
"""

import json
import re
import sys
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

LOG = Path(__file__).parents[3] / "examples/access-log/access.log"
LINE = re.compile(r'([\d.]+) - - \[(\d\d/May/2015:[\d:]+ \+0000)\] "[A-Z]+ ([^?\s]+)\S* HTTP/1\.\d" (\d{3}) (\d+|-) ')
TIME = "%d/%b/%Y:%H:%M:%S %z"
HOUR = "%Y-%m-%dT%H:00:00Z"
HOUR_MS = 3_600_000


class Request(NamedTuple):
    line: str
    client: str
    path: str
    hour_ms: int
    status: int
    size: int


def requests(copy: int) -> list[Request]:
    found = []
    for line in LOG.read_text().splitlines():
        if match := LINE.match(line):
            client, written, path, status, size = match.groups()
            time = datetime.strptime(written, TIME) + timedelta(days=4 * copy)
            hour_ms = int(time.timestamp()) * 1000 // HOUR_MS * HOUR_MS
            moved = line.replace(written, time.strftime(TIME))
            found.append(Request(moved, client, path, hour_ms, int(status), 0 if size == "-" else int(size)))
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


def grouped(copies: int, time_format: str) -> dict[str, list[Request]]:
    """Groups the requests of all copies by their time in this format."""
    groups: dict[str, list[Request]] = {}
    for copy in range(copies):
        for request in requests(copy):
            time = datetime.fromtimestamp(request.hour_ms // 1000, UTC)
            groups.setdefault(time.strftime(time_format), []).append(request)
    return groups


def printed(*fields: str) -> Counter:
    return Counter(tuple(result[field] for field in fields) for result in map(json.loads, sys.stdin))


def traffic(copies: int) -> tuple[Counter, Counter]:
    expected: Counter = Counter()
    for hour, group in grouped(copies, HOUR).items():
        for status in {request.status for request in group}:
            sizes = [request.size for request in group if request.status == status]
            expected[hour, status, len(sizes), sum(sizes)] += 1
    return expected, printed("hour", "status", "requests", "bytes")


def top_paths(copies: int) -> tuple[Counter, Counter]:
    expected: Counter = Counter()
    for day, group in grouped(copies, "%Y-%m-%d").items():
        counts = Counter(request.path for request in group)
        top = sorted(counts.items(), key=lambda entry: (-entry[1], entry[0]))[:10]
        expected.update((day, rank, path, count) for rank, (path, count) in enumerate(top, 1))
    return expected, printed("day", "rank", "path", "requests")


def main(command: str, number: int) -> None:
    if command == "lines":
        for key, request in enumerate(requests(number)):
            print(f"{key}\t{request.line}")
        return
    checks = {"hours": hours, "totals": totals, "traffic": traffic, "top-paths": top_paths}
    expected, found = checks[command](number)
    missing, wrong = sorted(expected - found), sorted(found - expected)
    if missing or wrong or not expected:
        sys.exit(f"{command}: {len(missing)} missing, such as {missing[:2]}; {len(wrong)} wrong, such as {wrong[:2]}")
    print(f"{command}: all {len(expected)} results are right")


main(sys.argv[1], int(sys.argv[2]))
