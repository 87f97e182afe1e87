"""Virtual environments in the cache."""

import subprocess
import sys
import venv
from pathlib import Path

from frame.lab import CACHE


def python_with(package: str) -> Path:
    """Returns an interpreter that has a package like `NAME==VERSION`."""
    home = CACHE / f"python{sys.version_info.minor}-{package.replace('==', '-')}"
    python = home / "bin/python"
    if not (home / "complete").exists():
        venv.create(home, clear=True, symlinks=True, with_pip=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", package], check=True)
        (home / "complete").touch()
    return python
