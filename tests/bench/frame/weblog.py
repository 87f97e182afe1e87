"""An access log, generated or real, and a plain parser for it."""

import random
import re
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Any

from frame.lab import Lab, require

SEED = 30
GENERATED_LINES = 10_000
# The combined log format. Loggers truncate long lines, so the last quote may be missing.
LINE = re.compile(
    r'(\S+) \S+ (\S+) \[([^]]+)\] "([A-Z]+) ([^ ?]+)(?:\?(\S*))? (HTTP/[\d.]+)" (\d{3}) (\d+|-) "([^"]*)" "([^"]*)"?'
)

STATUSES = {200: 912, 304: 45, 404: 21, 301: 16, 206: 4, 403: 1, 500: 1}
METHODS = {"GET": 994, "HEAD": 4, "POST": 2}
SYSTEMS = ("Windows NT 10.0; Win64; x64", "Macintosh; Intel Mac OS X 10_15_7", "X11; Linux x86_64", "Linux; Android 14")
SYLLABLES = [first + second for first in "bcdfghklmnprstvw" for second in ("a", "e", "i", "o", "u", "er", "on")]


def generated_lines() -> list[str]:
    """Returns visits of a site: few pages and clients are frequent, and the lines of some visits are interleaved."""
    rng = random.Random(SEED)

    def word() -> str:
        return "".join(rng.choices(SYLLABLES, k=rng.randint(2, 4)))

    def popular(things: list[Any]) -> Any:
        return things[int(len(things) ** rng.random()) - 1]

    def agent() -> str:
        system, version = rng.choice(SYSTEMS), rng.randint(90, 130)
        chrome = f"AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{version}.0.{rng.randint(1000, 6999)}.0 Safari/537.36"
        browsers = [f"Mozilla/5.0 ({system}) {chrome}", f"Mozilla/5.0 ({system}) Gecko/20100101 Firefox/{version}.0"]
        return rng.choice([*browsers, *browsers, f"{word()}bot/2.1 (+https://{word()}.example/bot.html)"])

    folders = [f"/{word()}/{word()}" for _ in range(60)]
    endings = (".html", ".png", ".css", ".js", "/", ".jpg")
    pages = [
        (f"{popular(folders)}/{word()}{rng.choice(endings)}", int(rng.lognormvariate(9.5, 1.6))) for _ in range(1800)
    ]
    agents = [agent() for _ in range(600)]

    def visit() -> tuple[str, str, str]:
        referrer = f"https://www.site.example{popular(folders)}/" if rng.random() < 0.6 else "-"
        return ".".join(str(rng.randint(1, 223)) for _ in range(4)), referrer, popular(agents)

    visits, now, lines = [visit() for _ in range(4)], datetime(2026, 5, 17, tzinfo=UTC), []
    for _ in range(GENERATED_LINES):
        if rng.random() < 0.2:
            visits[rng.randrange(len(visits))] = visit()
        (client, referrer, browser), (path, size) = popular(visits), popular(pages)
        now += timedelta(seconds=rng.expovariate(1 / 20))
        (status,), (method,) = (rng.choices(list(of), list(of.values())) for of in (STATUSES, METHODS))
        request = f"{method} {path}{f'?{word()}={word()}' if rng.random() < 0.12 else ''} HTTP/1.1"
        answer = f"{status} {'-' if status == 304 else size}"
        lines.append(f'{client} - - [{now:%d/%b/%Y:%H:%M:%S %z}] "{request}" {answer} "{referrer}" "{browser}"')
    return lines


@cache
def lines_of(file: Path | None) -> list[str]:
    """Leaves out the lines of a real log that need more than one regular expression: the peers parse no others."""
    if not file:
        return generated_lines()
    lines = file.read_text("utf-8-sig", errors="replace").splitlines()
    lines = [line for line in lines if LINE.fullmatch(line) and "\\" not in line]
    require(lines, f"{file} has no line in the combined log format")
    return lines


def repeated(lab: Lab, count: int) -> list[tuple[str, int]]:
    """Returns the log's lines, and how often each occurs if the log is repeated up to `count` lines."""
    lines = lines_of(lab.access_log)
    whole, rest = divmod(count, len(lines))
    return [(line, whole + (at < rest)) for at, line in enumerate(lines[:count])]


def parse(line: str) -> dict[str, Any]:
    """Returns the same fields as `builtin:access-log-parser`."""
    match = LINE.fullmatch(line)
    assert match, line
    client, user, when, method, path, query, protocol, status, size, referrer, agent = match.groups()
    time = datetime.strptime(when, "%d/%b/%Y:%H:%M:%S %z")

    def optional(text: str) -> str | None:
        return None if text in ("", "-") else text

    return {
        "client": client,
        "user": optional(user),
        "time": time.isoformat().replace("+00:00", "Z"),
        "time_ms": int(time.timestamp()) * 1000,
        "method": method,
        "path": path,
        "query": query,
        "protocol": protocol,
        "status": int(status),
        "bytes": 0 if size == "-" else int(size),
        "referrer": optional(referrer),
        "agent": optional(agent),
    }
