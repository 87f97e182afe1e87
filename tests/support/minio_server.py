"""Installs the S3 store of tests and benchmarks."""

import os
import shutil
import subprocess
from pathlib import Path


def find_minio() -> str | None:
    """Returns $MINIO, or MinIO from conda-forge, or None if there is no micromamba."""
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"))
    home = Path(os.environ.get("CLIENTS_CACHE", cache / "millstream-clients")) / "minio"
    program = Path(os.environ.get("MINIO", home / "bin/minio"))
    if not program.exists() and shutil.which("micromamba"):
        subprocess.run(
            ["micromamba", "create", "-y", "-q", "-p", home, "-c", "conda-forge", "minio-server"], check=True
        )
    return str(program) if program.exists() else None
