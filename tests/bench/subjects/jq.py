"""The cost of a `select` in `builtin:jq`, beside `builtin:filter`."""

import itertools
import json
from collections import Counter
from functools import partial

from frame import weblog
from frame.checks import canonical, require_records
from frame.job import CPU, OUTPUT, THREADS, Job
from frame.lab import Lab
from frame.model import Benchmark, Quantity
from frame.runners import on_node

RECORDS = 1_000_000
JQ = "builtin:jq"
FILTER = "builtin:filter"
CONFIGS = {JQ: "{program: 'select(.status >= 400)'}", FILTER: "{field: status, gte: 400}"}


def job(plugin: str, lab: Lab, times: int = 1) -> Job:
    count = times * lab.size(RECORDS, 10_000)
    records = []
    kept: Counter[tuple[bytes, str]] = Counter()
    for line, repeats in weblog.repeated(lab, count):
        entry = weblog.parse(line)
        records.append((entry["client"].encode(), json.dumps(entry, separators=(",", ":")).encode(), 0))
        if entry["status"] >= 400:
            kept[entry["client"].encode(), canonical(entry)] += repeats
    stage = f"keep: {{from: in, plugin: {plugin}, config: {CONFIGS[plugin]}, to: {OUTPUT}, parallelism: {THREADS}}}"
    return Job(
        inputs={"in": lambda: itertools.islice(itertools.cycle(records), count)},
        records=count,
        outputs=kept.total(),
        stages=[stage],
        check=lambda read: require_records("the kept records", read(OUTPUT), kept),
    )


METHOD = f"""
One stage reads {RECORDS:,} parsed lines of the access log, and keeps the errors: `{CONFIGS[JQ]}` or
`{CONFIGS[FILTER]}`. CPU time is that of the whole node. **Check:** the outputs are the records that Python keeps.
"""

BENCHMARK = Benchmark(
    "jq",
    "A select in jq",
    METHOD,
    tuple(on_node(partial(job, plugin), plugin) for plugin in CONFIGS),
    (Quantity("CPU time of a `select` in `builtin:jq` vs `builtin:filter`", (JQ, CPU), (FILTER, CPU), at_most=2),),
    reads_access_log=True,
)
