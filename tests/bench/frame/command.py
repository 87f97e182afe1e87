"""The command line of `run.py`."""

import argparse
import dataclasses
import os
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from datetime import date
from pathlib import Path

from frame import java, page, results, rounds
from frame.lab import BENCH, ROOT, Failure, Lab, Shared, measured_binary, require
from frame.model import Benchmark, Quantity, Samples
from frame.process import call
from frame.tables import difference, figures_table, quantities_table


def parse(description: str, benchmarks: Sequence[Benchmark]) -> argparse.Namespace:
    groups = {each.group: [other.name for other in benchmarks if other.group == each.group] for each in benchmarks}
    names = "\n".join(f"  {group}: {' '.join(names)}" for group, names in groups.items())
    parser = argparse.ArgumentParser(
        description=description,
        epilog=f"groups and their benchmarks:\n{names}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    choices = ["all", *groups, *(benchmark.name for benchmark in benchmarks)]
    add("--only", nargs="+", action="extend", choices=choices, metavar="NAME", help="benchmarks, groups, or all")
    add("--page", action="store_true", help="measure nothing: write the pages from the results that are there")
    add("--smoke", action="store_true", help="try it out: tiny sizes, one round, and --out target/bench-smoke")
    sizes = ", ".join(sorted({name for benchmark in benchmarks for name in benchmark.sizes}))
    add("--size", nargs="+", action="extend", metavar="NAME=N", help=f"set one of {sizes}; needs --out or --smoke")
    add("--rounds", type=int, help="the number of runs of each side [default: 3 for most benchmarks]")
    add("--access-log", type=Path, metavar="FILE", help="a log in the combined format, in place of the generated one")
    add("--no-peers", action="store_true", help="leave out the sides that need Java; needs --out or --smoke")
    add("--side", nargs="+", action="extend", metavar="NAME", help="run only these sides; needs --out or --smoke")
    add("--peer-binary", metavar="LABEL=PATH", help="compare with another Millstream binary, in place of the peers")
    add("--commit", help="the commit of the binary [default: that of this checkout]")
    add("--out", type=Path, metavar="DIR", help="write results, pages and chart below DIR, and not into this checkout")
    options = parser.parse_args()
    options.out = options.out or (ROOT / "target/bench-smoke" if options.smoke else ROOT)
    options.rounds = 1 if options.smoke and options.rounds is None else options.rounds
    wanted = set(options.only or ["goals"])
    options.benchmarks = [each for each in benchmarks if not wanted.isdisjoint({"all", each.group, each.name})]
    rounds_min = max(each.rounds for each in options.benchmarks)
    options.binary = measured_binary()
    options.other = None
    if options.peer_binary:
        label, _, path = options.peer_binary.partition("=")
        if not label.replace("-", "").replace(".", "").isalnum() or not os.access(path, os.X_OK):
            parser.error("--peer-binary needs a label and a program, like 8a406a6=old/target/release/millstream")
        options.other = (label, os.path.abspath(path))
    if options.rounds is not None and options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if unknown := set(options.side or ()) - {side.name for benchmark in benchmarks for side in benchmark.sides}:
        parser.error(f"no benchmark has the side {min(unknown)!r}")
    options.sizes = {}
    for name, _, number in (size.partition("=") for size in options.size or ()):
        if not any(name in each.sizes for each in options.benchmarks) or not number.isdecimal() or not int(number):
            parser.error("--size needs a size of a chosen benchmark and a positive number, like rows=100000")
        options.sizes[name] = int(number)
    is_partial = (options.rounds or rounds_min) < rounds_min or options.no_peers or options.side or options.smoke
    if options.out.resolve() == ROOT and (is_partial or options.sizes):
        parser.error(f"BENCHMARKS.md needs the full sizes, the peers and {rounds_min} rounds: add --out DIR")
    if not options.page and not os.access(options.binary, os.X_OK):
        parser.error(f"there is no {options.binary}: run `cargo build --release`, or set MILLSTREAM")
    if options.access_log and not options.access_log.is_file():
        parser.error(f"there is no file {options.access_log}")
    return options


def checkout_commit() -> str:
    git = ["git", "-C", ROOT]
    ignored = [":!BENCHMARKS.md", ":!docs", ":!tests/bench/results"]
    changes = call([*git, "status", "--porcelain", "--untracked-files=no", "--", *ignored])
    return call([*git, "rev-parse", "--short=7", "HEAD"]).strip() + (" with changes" if changes else "")


def beside_binary(benchmark: Benchmark, label: str, samples: Samples) -> str:
    """Compares the first figure of each side with that of the other binary."""
    ratios = []
    for side in (side.name for side in benchmark.sides if rounds.beside(side.name, label) in samples):
        column = next(iter(samples[side]))
        other = rounds.beside(side, label)
        ratios.append(Quantity(f"{side}: {column} vs {label}", (side, column), (other, column)))
    verdicts = [f"{ratio.text}: {difference(ratio.values(samples))}" for ratio in ratios]
    return "\n".join([quantities_table(ratios, samples), *verdicts])


def measure(benchmark: Benchmark, lab: Lab, options: argparse.Namespace, directory: Path) -> None:
    started = time.monotonic()
    wanted = tuple(side for side in benchmark.sides if not options.side or side.name in options.side)
    sides = rounds.lineup(dataclasses.replace(benchmark, sides=wanted), lab, not options.no_peers, options.other)
    require(sides, f"the options leave out all sides: {'; '.join(side.name for side in benchmark.sides)}")
    has_peers = any(side.needs_kafka for side, _ in sides)
    if not has_peers:
        # Even an idle Kafka takes CPU time.
        lab.servers.close()
    with lab.inputs:
        samples = rounds.alternate(sides, options.rounds or benchmark.rounds)
    log_name = f"`{lab.access_log.name}`" if lab.access_log else "generated"
    result = results.Result(
        commit=options.commit,
        date=date.today().isoformat(),
        hardware=results.hardware(),
        peers=java.versions() if has_peers else "",
        access_log=log_name if benchmark.reads_access_log else "",
        is_smoke=lab.is_smoke or bool(lab.sizes),
        seconds=round(time.monotonic() - started),
        samples=samples,
    )
    result.save(directory / f"{benchmark.name}{f'.beside-{options.other[0]}' if options.other else ''}.json")
    print(quantities_table(benchmark.quantities, samples))
    if options.other:
        print(figures_table(samples))
        print(beside_binary(benchmark, options.other[0], samples))


def measure_all(options: argparse.Namespace, directory: Path) -> list[str]:
    """Returns the names of the benchmarks that have failed. Their earlier results stay."""
    failed = []
    options.commit = options.commit or checkout_commit()
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as scratch, Shared() as servers:
        for benchmark in options.benchmarks:
            print(f"{benchmark.name}:", flush=True)
            started = time.monotonic()
            lab = Lab(options.binary, options.binary, Path(scratch), options.smoke, options.access_log, servers)
            lab.sizes.update(options.sizes)
            try:
                measure(benchmark, lab, options, directory)
            except Exception as error:
                print(f"  FAILED: {error if isinstance(error, Failure) else traceback.format_exc()}")
                failed.append(benchmark.name)
                servers.close()
            print(f"{benchmark.name} took {time.monotonic() - started:.0f} s\n", flush=True)
    return failed


def main(description: str, benchmarks: Sequence[Benchmark]) -> None:
    options = parse(description, benchmarks)
    # SIGTERM stops the servers and deletes their data, as Ctrl-C does.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    directory = options.out / BENCH.relative_to(ROOT) / "results"
    started = time.monotonic()
    failed = [] if options.page else measure_all(options, directory)
    written = page.write(benchmarks, results.load(directory), options.out)
    print(f"all took {time.monotonic() - started:.0f} s; wrote {written}")
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")
