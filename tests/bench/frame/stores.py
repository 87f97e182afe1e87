"""The two kinds of buckets: a directory, and MinIO on loopback. curl is the plain client of both."""

import contextlib
import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from frame.lab import Failure, Lab, require, until
from frame.process import call, free_ports, running
from minio_server import find_minio  # frame.process has added its directory to the path

USER = "millstream"
PASSWORD = "the-password-of-benchmarks"
DOWNLOADS = 4
LOGIN = ("--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{USER}:{PASSWORD}")


def curl(*arguments: object) -> str:
    return call(["curl", "-fsS", "--noproxy", "*", *LOGIN, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *arguments])


@dataclass
class Store:
    url: str
    # The variables that a node needs.
    env: dict[str, str] = field(default_factory=dict)
    http_url: str = ""

    def objects(self) -> list[str]:
        """Returns URLs for curl."""
        if self.http_url:
            return [f"{self.http_url}/{key}" for key in re.findall("<Key>(.*?)</Key>", curl(self.http_url))]
        return [path.as_uri() for path in Path(self.url).rglob("*") if path.is_file()]

    def download(self, target: Path | None) -> float:
        """Downloads all objects into synced files, or discards them. Returns the MB/s."""
        transfers: list[object] = []
        for number, url in enumerate(self.objects()):
            transfers += [url, "-o", target / str(number) if target else os.devnull]
        started = time.monotonic()
        sizes = curl("-Z", "--parallel-immediate", "--parallel-max", DOWNLOADS, "-w", "%{size_download} ", *transfers)
        if target:
            call(["sync", *target.iterdir()])
        return sum(map(int, sizes.split())) / 1e6 / (time.monotonic() - started)


@contextlib.contextmanager
def directory_store(lab: Lab) -> Iterator[Store]:
    with lab.directory() as directory:
        yield Store(str(directory))


@contextlib.contextmanager
def minio_store(lab: Lab) -> Iterator[Store]:
    program = find_minio()
    require(program, "there is no MinIO: install micromamba, or set MINIO")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    login = {"AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_REGION": "us-east-1"}
    store = Store(
        "s3://lake/bench", login | {"MILLSTREAM_CONFIG_S3_ENDPOINT": f"http://{address}"}, f"http://{address}/lake"
    )

    def creates_bucket() -> bool:
        with contextlib.suppress(Failure):
            curl("-X", "PUT", store.http_url)
            return True
        return False

    env = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with lab.directory() as home:
        command = [program, "server", "--quiet", "--address", address, home / "data"]
        with running(command, home / "log", env | {"HOME": str(home)}):
            until("MinIO has a bucket", creates_bucket)
            yield store
