"""Virtual environments in the cache."""

import os
import subprocess
import sys
import venv
from pathlib import Path

from frame.lab import CACHE

CLIENT = "confluent-kafka==2.16.2"
YAML = "pyyaml==6.0.5"


def python_with(*packages: str) -> Path:
    """Returns an interpreter that has packages like `NAME==VERSION`."""
    home = CACHE / f"python{sys.version_info.minor}-{'-'.join(packages).replace('==', '-')}"
    python = home / "bin/python"
    if not (home / "complete").exists():
        venv.create(home, clear=True, symlinks=True, with_pip=True)
        subprocess.run(
            [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *packages], check=True
        )
        (home / "complete").touch()
    return python


def enter_environment() -> None:
    """Starts this script again in a Python that has the Kafka client and PyYAML, unless it runs there."""
    python = python_with(CLIENT, YAML)
    if os.path.realpath(sys.prefix) != os.path.realpath(python.parents[1]):
        os.execv(python, [python, *sys.argv])
