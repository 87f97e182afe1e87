"""Follows a page as its reader would: saves its files, runs its commands, and compares their output.

- A block after a line that ends with `FILE`: is that file's content, or a `diff` of it.
- A `console` block has commands after `$ `, each followed by its output. `…` matches any text of a line, and a line
  with nothing else matches any lines.
"""

import os
import re
import subprocess
import time
from pathlib import Path

from checks import PATIENCE, WAIT_MAX
from node import Node

BLOCK = re.compile(r"(?:`([^`\n]+)`:\n\n)?^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# These commands only read, and a reader types them later than a script does.
REPEATABLE = re.compile("millstream (status|plugin logs|group describe)")


def matches(expected: str, output: str) -> bool:
    def pattern(line: str) -> str:
        return r"(?:.*\n)*" if line == "…" else ".*".join(map(re.escape, line.split("…"))) + r"\n"

    return bool(re.fullmatch("".join(map(pattern, expected.splitlines())), output))


def patch(file: Path, diff: str) -> None:
    old, new = ("".join(line[1:] for line in diff.splitlines(True) if line[0] != other) for other in "+-")
    text = file.read_text()
    assert text.count(old) == 1, f"{file.name} must have this once:\n{old}"
    file.write_text(text.replace(old, new))


def run(command: str, expected: str, directory: Path, node: Node) -> None:
    addresses = {"MILLSTREAM_ADMIN": node.admin, "MILLSTREAM_BOOTSTRAP": node.bootstrap}
    script = f'millstream() {{ "$MILLSTREAM" "$@"; }}; set -o pipefail; exec 2>&1; {command}'
    deadline = time.monotonic() + PATIENCE
    is_repeatable = REPEATABLE.match(command)
    while True:
        done = subprocess.run(
            ["bash", "-c", script],
            cwd=directory,
            env=os.environ | addresses,
            capture_output=True,
            text=True,
            timeout=2 * WAIT_MAX,
        )
        if matches(expected, done.stdout) and done.returncode == 0:
            return
        failure = f"$ {command}\nshould print\n{expected}but ended with {done.returncode} after\n{done.stdout}"
        assert is_repeatable and time.monotonic() < deadline, failure
        time.sleep(0.5)


def follow(page: Path) -> int:
    """Returns the number of commands. A node on free ports takes the place of the reader's `millstream up`."""
    commands = 0
    with Node() as node:
        directory = node.directory / "reader"
        directory.mkdir()
        for file, language, text in BLOCK.findall(page.read_text("utf-8")):
            if language == "console":
                for step in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]:
                    command, end, expected = step.partition("\nEND\n" if "<<END" in step else "\n")
                    commands += 1
                    if command.startswith("cd "):
                        directory /= command.removeprefix("cd ")
                    else:
                        run(command + end, expected, directory, node)
            elif language == "diff":
                patch(directory / file, text)
            elif file:
                (directory / file).write_text(text)
    return commands
