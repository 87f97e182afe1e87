"""Keeps tools, packages and engines in the user's cache directory."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Callable
from pathlib import Path

# componentize-py is held at 0.25: the components of 0.26 import its own interface, which brokers refuse.
TOOLS = ("componentize-py==0.25.1", "wasmtime==51.0.0", "tzdata==2026.6", "pip==26.3.1")
# The CPython that componentize-py puts into a plugin.
PLUGIN_PYTHON = "3.14.0"
INSTALL = ("install", "--quiet", "--disable-pip-version-check")


class BuildError(Exception):
    """The build has failed for a reason that the author can act on."""


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def digest(*parts: str) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def cache_dir() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "millstream/python"


def cached(directory: Path, version: str, fill: Callable[[Path], None]) -> Path:
    """Fills a directory unless it has this version. Concurrent builds wait for each other."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    stamp = directory / ".version"
    with directory.with_name(f"{directory.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != version:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            fill(directory)
            stamp.write_text(version)
    return directory


def run(purpose: str, *command: str | Path) -> None:
    # The project's own modules must not reach a tool or an engine.
    env = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "VIRTUAL_ENV")}
    if subprocess.run(command, env=env, check=False).returncode != 0:
        raise BuildError(f"can't {purpose}: see above")


def pip_install(venv: Path, purpose: str, *arguments: str | Path) -> None:
    """Installs packages for a plugin's version of Python."""
    pip = Path(__file__).with_name("target_pip.py")
    run(purpose, venv / "bin/python", "-I", pip, PLUGIN_PYTHON, *INSTALL, *arguments)


def install() -> Path:
    """Returns the virtual environment with the build's tools, and makes them importable."""

    def fill(venv: Path) -> None:
        say("installing the build tools")
        run("create a virtual environment", sys.executable, "-I", "-m", "venv", venv)
        run("install the build tools", venv / "bin/pip", *INSTALL, *TOOLS)

    version = digest(sys.base_prefix, sys.version, *TOOLS)
    venv = cached(cache_dir() / f"tools-{version}", version, fill)
    sys.path.insert(0, str(site_packages(venv)))
    return venv


def site_packages(venv: Path) -> Path:
    return Path(sysconfig.get_path("purelib", "posix_prefix", {"base": str(venv)}))
