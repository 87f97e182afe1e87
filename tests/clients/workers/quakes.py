"""Compares the output of examples/jobs/quakes-by-month.yaml on stdin with a plain computation.

quakes.py CATALOGUE
"""

import csv
import json
import sys
from pathlib import Path


def main(catalogue: Path) -> None:
    months: dict[str, list[float]] = {}
    for row in csv.DictReader(catalogue.read_text().splitlines()):
        months.setdefault(row["DateTime"][:7].replace("/", "-"), []).append(float(row["Magnitude"]))
    expected = [{"month": month, "earthquakes": len(of), "strongest": max(of)} for month, of in sorted(months.items())]
    found = [json.loads(line) for line in sys.stdin]
    if found != expected or not expected:
        sys.exit(f"expected {expected}, and got {found}")


main(Path(sys.argv[1]))
