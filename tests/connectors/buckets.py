"""A test's own prefix in the S3 store, and the faults of the proxy before it."""

import contextlib
import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator

from checks import PATIENCE, WAIT_MAX, equal, eventually
from object_store import Answer, Fault, Store

NUMBERS = itertools.count()


def log_in(store: Store) -> None:
    """Sends all nodes and commands of this script to the store's proxy, and hides the user's own AWS settings."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(AWS_ACCESS_KEY_ID=store.ACCESS_KEY, AWS_SECRET_ACCESS_KEY=store.SECRET_KEY)
    os.environ.update(AWS_ENDPOINT_URL=store.endpoint, AWS_REGION="us-east-1")


def down(*_: object) -> None:
    """Closes the connection."""


def busy(*_: object) -> Answer:
    return 503, [], b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"


def slow(_method: str, _path: str, ask: Callable[[], Answer]) -> Answer:
    time.sleep(1.5)
    return ask()


def flaky() -> Fault:
    """Returns a fault that answers the first try of a request with 503, and loses the answer to the second."""
    tries: dict[tuple[str, str], Iterator[int]] = {}

    def fault(method: str, path: str, ask: Callable[[], Answer]) -> Answer | None:
        number = next(tries.setdefault((method, path), itertools.count()))
        answer = busy() if number == 0 else ask()
        return None if number == 1 else answer

    return fault


def unusual(store: Store) -> Fault:
    """Returns a fault that answers the first try of a request with an error and status 200, and the second with 307."""
    tries: dict[tuple[str, str], Iterator[int]] = {}

    def fault(method: str, path: str, _ask: Callable[[], Answer]) -> Answer:
        if next(tries.setdefault((method, path), itertools.count())) % 2:
            return 307, [("Location", f"http://127.0.0.1:{store.port}{path}")], b""
        error = b'<?xml version="1.0"?>\n<Error><Code>InternalError</Code></Error>'
        return 200, [], b"" if method == "HEAD" else error

    return fault


class Hold:
    """A fault that holds the first request with this part of a key. After `release`, it reaches the store."""

    def __init__(self, method: str, part: str) -> None:
        self.method = method
        self.part = part
        self.first = threading.Lock()
        self.released = threading.Event()
        self.answered = threading.Event()

    def __call__(self, method: str, path: str, ask: Callable[[], Answer]) -> Answer:
        is_wanted = method == self.method and f"/{self.part}" in path.partition("?")[0]
        if not (is_wanted and self.first.acquire(blocking=False)):
            return ask()
        self.released.wait(WAIT_MAX)
        answer = ask()
        self.answered.set()
        return answer

    def wait(self) -> None:
        eventually(self.first.locked, f"a {self.method} of {self.part} arrives")

    def release(self) -> None:
        self.released.set()
        assert self.answered.wait(PATIENCE)


class Bucket:
    def __init__(self, store: Store) -> None:
        self.store = store
        self.prefix = f"test-{next(NUMBERS)}"
        self.url = f"s3://lake/{self.prefix}"
        # The settings of brokers that use it.
        self.backups = {"backup.url": self.url, "s3.endpoint": store.endpoint}
        self.tiering = {"remote.log.storage.url": self.url, "s3.endpoint": store.endpoint}

    def objects(self, folder: str = "") -> dict[str, int]:
        """Returns the keys and sizes of all objects, or of those that have this part in their keys."""
        pages = self.store.client.get_paginator("list_objects_v2").paginate(Bucket="lake", Prefix=f"{self.prefix}/")
        sizes = {found["Key"]: found["Size"] for page in pages for found in page.get("Contents", [])}
        return {key: size for key, size in sizes.items() if not folder or folder in key.split("/")}

    def size(self, folder: str = "") -> int:
        return sum(self.objects(folder).values())

    def largest(self, folder: str) -> str:
        sizes = self.objects(folder)
        return max(sizes, key=sizes.__getitem__)

    def wait_until_empty(self, folder: str = "") -> None:
        with contextlib.suppress(AssertionError):
            eventually(lambda: not self.objects(folder), "the bucket has no orphan")
        equal({}, self.objects(folder))

    @contextlib.contextmanager
    def failing(self, fault: Fault) -> Iterator[None]:
        self.store.fault = fault
        try:
            yield
        finally:
            self.store.fault = None

    @contextlib.contextmanager
    def damaged(self, key: str, kind: str) -> Iterator[None]:
        """The object is `missing`, `truncated`, or has a `flipped` bit. At the end, it is repaired."""
        client = self.store.client
        content = client.get_object(Bucket="lake", Key=key)["Body"].read()
        middle = len(content) // 2
        if kind == "missing":
            client.delete_object(Bucket="lake", Key=key)
        else:
            rest = {"truncated": b"", "flipped": bytes([content[middle] ^ 1]) + content[middle + 1 :]}[kind]
            client.put_object(Bucket="lake", Key=key, Body=content[:middle] + rest)
        yield
        client.put_object(Bucket="lake", Key=key, Body=content)
