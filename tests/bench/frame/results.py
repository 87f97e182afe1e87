"""The result of a benchmark, as a JSON file."""

import json
import os
import platform
import re
from dataclasses import asdict, dataclass
from pathlib import Path

from frame.model import Samples


@dataclass(frozen=True)
class Result:
    commit: str
    date: str
    hardware: str
    # The versions of the peers; empty if none ran.
    peers: str
    # The name of the access log; empty if the benchmark reads none.
    access_log: str
    is_smoke: bool
    # The time that the whole benchmark took.
    seconds: int
    samples: Samples

    def save(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        text = json.dumps(asdict(self), indent=2, ensure_ascii=False)
        # The figures of all rounds stand in one line.
        file.write_text(re.sub(r"\[\n[^]]*\]", lambda found: json.dumps(json.loads(found[0])), text) + "\n", "utf-8")


def load(directory: Path) -> dict[str, Result]:
    """Returns the results by the names of their files: `NAME`, or `NAME.beside-LABEL` for another binary."""
    return {file.stem: Result(**json.loads(file.read_text("utf-8"))) for file in sorted(directory.glob("*.json"))}


def hardware() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    cores = f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()})"
    return f"{cores}, {memory:.0f} GiB of memory, Linux {platform.release().partition('-')[0]}"
