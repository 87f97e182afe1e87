#!/usr/bin/env python3
"""Writes the events of an auction site as person.jsonl, auction.jsonl and bid.jsonl, and a lookup table as side.jsonl.

The same options give the same files.
"""

import argparse
import contextlib
import json
import random
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

Row = dict[str, int | str]

TOPICS = ("side", "person", "auction", "bid")
CYCLE = ("person",) + 3 * ("auction",) + 46 * ("bid",)
# 2025-12-31T23:59:30Z, so that a short run covers two days.
START_MS = 1_767_225_570_000
# It must stay below the `grace` of the stages.
DELAY_MS_MAX = 3000
FIRST_ID = 1000
ACTIVE_PERSONS = 1000
ACTIVE_AUCTIONS = 100
# The hot person and the hot auction change after this many new ones.
HOT_SPAN = 100
SIDE_ROWS = 10_000

GIVEN_NAMES = ("Amara", "Björn", "Chen", "Dalia", "Emeka", "Farid", "Greta", "Hana", "Inés", "Jonas")
FAMILY_NAMES = ("Adeyemi", "Brandt", "Costa", "Dubois", "Eriksen", "Fujita", "Gupta", "O'Hara")
CITIES = {"Tucson": "AZ", "Fresno": "CA", "Nampa": "ID", "Salem": "OR", "Tacoma": "WA", "Casper": "WY"}
HOT_CHANNELS = ("Search", "Social", "Mail", "App")
OTHER_CHANNELS = 10_000
LETTERS = bytes(ord("a") + byte % 26 for byte in range(256))


class Event(NamedTuple):
    topic: str
    # The time of arrival, which never goes back. The row's `date_time` can be earlier.
    arrival_ms: int
    row: Row

    def line(self) -> str:
        return json.dumps(self.row, ensure_ascii=False, separators=(",", ":"))


def timestamp(ms: int) -> str:
    return (datetime(1970, 1, 1) + timedelta(milliseconds=ms)).isoformat(timespec="milliseconds")


class Site:
    """Makes rows that refer to recent persons and auctions. `extra` pads them to their usual size."""

    def __init__(self, dice: random.Random, rate: int) -> None:
        self.dice = dice
        self.persons = 0
        self.auctions = 0
        # An auction gets bids for this long.
        self.active_ms = 1000 * ACTIVE_AUCTIONS * len(CYCLE) // (CYCLE.count("auction") * rate)

    def text(self, mean_length: int) -> str:
        length = round(mean_length * self.dice.uniform(0.8, 1.2))
        return self.dice.randbytes(length).translate(LETTERS).decode()

    def price(self) -> int:
        """Returns cents, with each order of magnitude as likely as the others."""
        return round(10 ** self.dice.uniform(2, 8))

    def recent_id(self, count: int, active: int, hot_share: float) -> int:
        """A few ids are ahead, so a row can arrive before the row to which it refers."""
        if self.dice.random() < hot_share:
            return FIRST_ID + (count - 1) // HOT_SPAN * HOT_SPAN
        return FIRST_ID + self.dice.randrange(max(count - active, 0), count + 5)

    def person(self, ms: int) -> Row:
        self.persons += 1
        city = self.dice.choice(list(CITIES))
        return {
            "id": FIRST_ID + self.persons - 1,
            "name": f"{self.dice.choice(GIVEN_NAMES)} {self.dice.choice(FAMILY_NAMES)}",
            "email": f"{self.text(8)}@example.com",
            "credit_card": " ".join(f"{self.dice.randrange(10_000):04}" for _ in range(4)),
            "city": city,
            "state": CITIES[city],
            "date_time": timestamp(ms),
            "extra": self.text(125),
        }

    def auction(self, ms: int) -> Row:
        self.auctions += 1
        initial_bid = self.price()
        return {
            "id": FIRST_ID + self.auctions - 1,
            "item": self.text(12),
            "description": self.text(50),
            "initial_bid": initial_bid,
            "reserve": initial_bid + self.price(),
            "date_time": timestamp(ms),
            "expires": timestamp(ms + 1 + self.dice.randint(0, 2 * self.active_ms)),
            "seller": self.recent_id(self.persons, ACTIVE_PERSONS, 0.75),
            "category": self.dice.randint(10, 14),
            "extra": self.text(380),
        }

    def bid(self, ms: int) -> Row:
        url = f"https://shop.example.com/{self.text(4)}/{self.text(4)}/{self.text(4)}/lot?view=1"
        if self.dice.random() < 0.5:
            channel = self.dice.choice(HOT_CHANNELS)
        else:
            partner = self.dice.randrange(OTHER_CHANNELS)
            channel = f"partner-{partner}"
            url += f"&channel_id={100 + partner}" if partner % 10 else ""
        return {
            "auction": self.recent_id(self.auctions, ACTIVE_AUCTIONS, 0.5),
            "bidder": self.recent_id(self.persons, ACTIVE_PERSONS, 0.75),
            "price": self.price(),
            "channel": channel,
            "url": url,
            "date_time": timestamp(ms),
            "extra": self.text(68),
        }


def events(count: int, rate: int, seed: int, start_ms: int = START_MS) -> Iterator[Event]:
    """Yields the side table, and then `count` events, of which `rate` arrive in each second."""
    since_ms = start_ms - DELAY_MS_MAX
    for number in range(SIDE_ROWS):
        yield Event("side", since_ms, {"id": number, "label": f"shelf {number}", "date_time": timestamp(since_ms)})
    dice = random.Random(seed)
    site = Site(dice, rate)
    makers = {"person": site.person, "auction": site.auction, "bid": site.bid}
    for number in range(count):
        topic = CYCLE[number % len(CYCLE)]
        arrival_ms = start_ms + number * 1000 // rate
        delay_ms = dice.randrange(DELAY_MS_MAX) if dice.random() < 0.1 else 0
        yield Event(topic, arrival_ms, makers[topic](arrival_ms - delay_ms))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("directory", type=Path, help="the directory for the files")
    parser.add_argument("--events", type=int, default=100_000, help="the number of persons, auctions and bids")
    parser.add_argument("--rate", type=int, default=1000, help="the events in a second of event time")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the random numbers")
    options = parser.parse_args()
    if options.events < 1 or options.rate < 1:
        parser.error("--events and --rate must be at least 1")
    options.directory.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        paths = {topic: options.directory / f"{topic}.jsonl" for topic in TOPICS}
        files = {topic: stack.enter_context(path.open("w", encoding="utf-8")) for topic, path in paths.items()}
        for event in events(options.events, options.rate, options.seed):
            print(event.line(), file=files[event.topic])


if __name__ == "__main__":
    main()
