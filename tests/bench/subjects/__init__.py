"""All benchmarks, in the order of the page."""

from subjects import access_log, jq, short_run

BENCHMARKS = (access_log.BENCHMARK, jq.BENCHMARK, short_run.BENCHMARK)
