"""Virtual environments in the cache."""

import os
import subprocess
import sys
import venv
from pathlib import Path

from frame.lab import CACHE

CLIENT = "confluent-kafka==2.16.1"


def python_with(package: str) -> Path:
    """Returns an interpreter that has a package like `NAME==VERSION`."""
    home = CACHE / f"python{sys.version_info.minor}-{package.replace('==', '-')}"
    python = home / "bin/python"
    if not (home / "complete").exists():
        venv.create(home, clear=True, symlinks=True, with_pip=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", package], check=True)
        (home / "complete").touch()
    return python


def enter_environment() -> None:
    """Starts this script again in a Python that has the Kafka client, unless it runs there."""
    python = python_with(CLIENT)
    if os.path.realpath(sys.prefix) != os.path.realpath(python.parents[1]):
        os.execv(python, [python, *sys.argv])
