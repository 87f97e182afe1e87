"""Does what the key of a record names: a common mistake, or something that needs the SDK's help in a sandbox."""

import random
import socket
import threading
import time
import urllib.request
import uuid
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import requests
from millstream import Record, http, transform
from wit_world.imports import calls

GREETING = Path(__file__).with_name("greeting.txt").read_text()
# The cases give its answers.
URL = "https://service.invalid/"


def half_done(record):
    yield record
    raise KeyError("card")


def tokyo(text):
    return datetime.strptime(text, "%Y-%m-%d %H:%M%z").astimezone(ZoneInfo("Asia/Tokyo")).isoformat()


def upload(record):
    """Passes more to the host than the instance can hold. The host refuses the requests, which is quick."""
    request = calls.Request("GET", "no URL", [], bytes(1_000_000), None, None)
    for _ in range(60):
        calls.start(request)
        calls.next()
    return Record("taken")


ACTIONS = {
    "copy": lambda record: record.json().update(card="***") or record,
    "dict": lambda record: {"value": "masked"},
    "none": lambda record: None,
    "field": lambda record: record.replace(valeu="masked"),
    "assign": lambda record: setattr(record, "value", b"masked"),
    "await": lambda record: http.post(URL) and record,
    "raise": half_done,
    "socket": lambda record: socket.socket(),
    "thread": lambda record: threading.Thread().start(),
    "ssl": lambda record: __import__("ssl"),
    "json": lambda record: record.replace(json=record.json()),
    "zone": lambda record: Record(tokyo(record.text())),
    "codec": lambda record: Record(record.text().encode("cp1252").hex()),
    "file": lambda record: Record(f"{GREETING}, {Path('greeting.txt').stat().st_size} bytes"),
    "requests": lambda record: Record(requests.post(URL, json=[7]).text),
    "urllib": lambda record: Record(urllib.request.urlopen(URL).read()),
    "random": lambda record: Record(f"{random.random()} {uuid.uuid4()}"),
    "upload": upload,
    "clock": lambda record: Record(json=time.time() > 1_700_000_000),
}


@transform
def act(record):
    return ACTIONS[record.key.decode()](record)
