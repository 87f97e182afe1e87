"""An S3 store for tests, and a proxy before it that causes faults."""

import contextlib
import http.client
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import boto3

from checks import eventually
from servers import free_port, locked

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from minio_server import find_minio

# A status, headers and a body.
Answer = tuple[int, list[tuple[str, str]], bytes]
# Gets the method, the path, and a function that asks the store. None closes the connection without an answer.
Fault = Callable[[str, str, Callable[[], Answer]], Answer | None]


class Store:
    """MinIO, or else moto, which checks no signatures. Plugins reach it through the proxy. Use it with `with`."""

    ACCESS_KEY = "millstream"
    SECRET_KEY = "the/secret+key0of0tests"

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="s3-"))
        self.port = free_port()
        self.fault: Fault | None = None
        with locked(Path(__file__)):
            program = find_minio()
        self.checks_signatures = program is not None
        command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(self.port)]
        if program:
            command = [
                program,
                "server",
                "--quiet",
                "--address",
                f"127.0.0.1:{self.port}",
                str(self.directory / "data"),
            ]
        settings = {"ROOT_USER": self.ACCESS_KEY, "ROOT_PASSWORD": self.SECRET_KEY, "BROWSER": "off", "UPDATE": "off"}
        environment = os.environ | {f"MINIO_{name}": value for name, value in settings.items()}
        with (self.directory / "log").open("wb") as log:
            self.process = subprocess.Popen(
                command, stdout=log, stderr=log, env=environment | {"HOME": str(self.directory)}
            )
        self.proxy = ThreadingHTTPServer(("127.0.0.1", 0), handler(self))
        self.proxy.handle_error = lambda *_: None  # type: ignore[method-assign]
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        self.endpoint = f"http://127.0.0.1:{self.proxy.server_port}"
        keys = {"aws_access_key_id": self.ACCESS_KEY, "aws_secret_access_key": self.SECRET_KEY}
        self.client: Any = boto3.client(
            "s3", endpoint_url=f"http://127.0.0.1:{self.port}", region_name="us-east-1", **keys
        )

    def __enter__(self) -> Store:
        def has_bucket() -> bool:
            with contextlib.suppress(Exception):
                return bool(self.client.create_bucket(Bucket="lake"))
            return False

        try:
            eventually(has_bucket, "the store starts")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.proxy.shutdown()
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory)

    def config(self, prefix: str) -> dict[str, Any]:
        """Returns the keys of `builtin:s3` for this store. The node needs the secret `s3` with SECRET_KEY."""
        keys = {"access_key": self.ACCESS_KEY, "secret_key": {"secret": "s3"}}
        return {"endpoint": self.endpoint, "bucket": "lake", "prefix": prefix} | keys

    def grants(self) -> dict[str, Any]:
        return {"http": [self.endpoint], "secrets": ["s3"]}

    def download(self, prefix: str) -> Path:
        """Copies all objects below a prefix to a new directory, because DuckDB needs an extension to read S3."""
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        for page in self.client.get_paginator("list_objects_v2").paginate(Bucket="lake", Prefix=f"{prefix}/"):
            for key in (found["Key"] for found in page.get("Contents", [])):
                assert not {"", ".", ".."} & set(key.split("/")), key
                path = directory / key.removeprefix(f"{prefix}/")
                path.parent.mkdir(parents=True, exist_ok=True)
                try:
                    path.write_bytes(self.client.get_object(Bucket="lake", Key=key)["Body"].read())
                except self.client.exceptions.NoSuchKey:
                    # A sink deletes its older claims, and its probe at each start. It deletes no records.
                    assert "_millstream" in key.split("/"), f"{key} was listed, and is gone"
        return directory


def handler(store: Store) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))

            def ask() -> Answer:
                with contextlib.closing(http.client.HTTPConnection("127.0.0.1", store.port)) as connection:
                    connection.request(self.command, self.path, body, dict(self.headers))
                    response = connection.getresponse()
                    return response.status, response.getheaders(), response.read()

            fault = store.fault
            if answer := fault(self.command, self.path, ask) if fault else ask():
                status, headers, content = answer
                self.send_response_only(status)
                for name, value in headers:
                    if name.lower() not in ("connection", "content-length", "transfer-encoding"):
                        self.send_header(name, value)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

        do_GET = do_PUT = do_HEAD = do_DELETE = forward

    return Handler
