"""The plugins of tests/languages, as projects of the measured binary."""

import shutil
import tempfile
from pathlib import Path

from frame.lab import CACHE, ROOT, Lab
from frame.process import call

LANGUAGES = {"Rust": "rust", "TypeScript": "js", "Python": "python", "Go": "go"}


def project(lab: Lab, language: str, job: str, role: str = "transform") -> Path:
    directory = Path(tempfile.mkdtemp(dir=lab.scratch), "own")
    call(
        [
            "env",
            "-C",
            directory.parent,
            lab.binary,
            "plugin",
            "new",
            "own",
            "--lang",
            LANGUAGES[language],
            "--role",
            role,
        ]
    )
    source = ROOT / "tests/languages" / LANGUAGES[language] / job
    shutil.copytree(source, directory, dirs_exist_ok=True, copy_function=shutil.copy)
    if language == "Rust":
        manifest = directory / "Cargo.toml"
        manifest.write_text(manifest.read_text().replace("[dependencies]", '[dependencies]\nserde_json = "1"'))
        (CACHE / "rust").mkdir(exist_ok=True)
        (directory / "target").symlink_to(CACHE / "rust")
    return directory


def built(lab: Lab, language: str, job: str, role: str = "transform") -> str:
    directory = project(lab, language, job, role)
    call([lab.binary, "plugin", "build", directory, "--release"])
    return str(directory / "build/own.wasm")
