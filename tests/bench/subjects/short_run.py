"""The time of `millstream run --until-end` on ten lines."""

import contextlib
import json
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial

from frame import weblog
from frame.checks import require_equal
from frame.lab import Lab
from frame.model import Benchmark, Figures, Quantity, Run, Side
from frame.process import call

WARM = "plugins were compiled before"
COLD = "the first run on a machine"
SECONDS = "seconds"
PIPELINE = """
pipeline: short
sources:
  lines: {plugin: builtin:stdin, to: raw}
stages:
  parse: {from: raw, plugin: builtin:access-log-parser, to: parsed}
  count: {from: parsed, plugin: builtin:aggregate, config: {by: [status], values: {n: count}}, to: counts}
sinks:
  print: {from: counts, plugin: builtin:stdout}
"""


@contextlib.contextmanager
def prepare(is_warm: bool, lab: Lab) -> Iterator[Run]:
    lines = weblog.lines_of(lab.access_log)[:10]
    expected = Counter(weblog.parse(line)["status"] for line in lines)
    with lab.directory() as directory:
        file = directory / "short.yaml"
        file.write_text(PIPELINE)

        def run() -> Figures:
            with lab.directory() as new:
                env = {"TMPDIR": str(new), "XDG_CACHE_HOME": str(directory if is_warm else new)}
                started = time.monotonic()
                printed = call([lab.binary, "run", file, "--until-end"], env, "\n".join(lines) + "\n")
                seconds = time.monotonic() - started
            counts = {output["status"]: output["n"] for output in map(json.loads, printed.splitlines())}
            require_equal("the last counts", counts, dict(expected))
            return {SECONDS: seconds}

        if is_warm:
            run()
        yield run


METHOD = """
`millstream run --until-end` reads ten lines of the access log from stdin, parses them, counts them by status, and
prints the counts. The time is that of the whole process. The first run on a machine compiles the two plugins, and
keeps them in `~/.cache`. **Check:** the counts are Python's.
"""

BENCHMARK = Benchmark(
    "short-run",
    "A short run",
    METHOD,
    (Side(WARM, partial(prepare, True)), Side(COLD, partial(prepare, False))),
    (Quantity("`run --until-end` on ten lines, with compiled plugins", (WARM, SECONDS), unit="s", at_most=1),),
    reads_access_log=True,
)
