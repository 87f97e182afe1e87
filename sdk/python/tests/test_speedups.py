"""The fast paths in C give the results of the Python functions. tests/sdk/python.sh compiles them for this machine."""

import collections
import enum
import gc
import os
import random
import struct
import sys
from datetime import date

import pytest
from millstream import Record, Window, _json, _memory, _packed

pytestmark = pytest.mark.skipif("_millstream" not in sys.modules, reason="needs pytest -p _millstream")
ROUNDS = int(os.environ.get("ROUNDS", "1000"))
ODD = [date.min, {2, 1}, b"", {1: 2}, (), collections.Counter("a"), enum.IntEnum("E", "a").a, Window(0, 1, (2,))]


def outcome(function, *arguments, **names):
    try:
        return repr(function(*arguments, **names))
    except (ValueError, TypeError) as error:
        return repr(error)


def agree(fast, *arguments, **names):
    plain, _helper = fast.__self__
    assert outcome(fast, *arguments, **names) == outcome(plain, *arguments, **names)


def text(dice):
    return "".join(
        dice.choices(dice.choice(["ab", 'a"\\/\0\b\t\n\v\f\r\x1f\x7fä€😀']), k=dice.choice([0, 3, 5, 40, 41]))
    )


def value(dice, depth=3):
    makers = [
        lambda: text(dice),
        lambda: dice.choice([None, True, False, -0.0, "\ud800"]),
        lambda: dice.choice([1, -1]) * 2 ** dice.randrange(70) + dice.randint(-1, 1),
        lambda: round(dice.uniform(-1, 1) * 10 ** dice.randrange(17), dice.randrange(18)),
        lambda: struct.unpack("d", dice.randbytes(7) + bytes([dice.randrange(127)]))[0],
        lambda: [value(dice, depth - 1) for _ in range(dice.randrange(5))],
        lambda: {text(dice): value(dice, depth - 1) for _ in range(dice.randrange(5))},
    ]
    return dice.choice(makers if depth else makers[:-2])()


def compare_all(rounds):
    dice = random.Random(1)
    for _ in range(rounds):
        item = value(dice)
        agree(_json.dumps, item)
        agree(_json.dumps, [item, dice.choice(ODD)])
        data = _json.dumps(item)
        for _ in range(4):
            agree(_json.loads, data)
            at = dice.randint(0, len(data))
            noise = bytes(dice.choices(b' \n\0\xff"\\{}[],:.-+eE019_u', k=dice.randrange(2)))
            data = data[:at] + noise + data[at + dice.choice([0, 0, 1, 999]) :]

        headers = [(text(dice), dice.choice([None, data])) for _ in range(dice.randrange(3))]
        record = Record(data, key=dice.choice([None, data]), headers=headers, timestamp=dice.choice([None, 2**42]))
        agree(Record.replace, record, json=item)
        agree(_packed.pack, record, b"\x02")
        packed = _memory.pack_batch([Record(timestamp=9), record]).records
        agree(_packed.read_records, packed, 0, 2, "t", 1, 2**40, 9, dice.choice([None, 7]))


def test_random_and_damaged_inputs():
    compare_all(ROUNDS)


def test_deep_and_impossible_values():
    cycle = []
    cycle.append(cycle)
    for item in (cycle, float("nan"), float("inf"), "x" * 100_000 + "\n" * 1000):
        agree(_json.dumps, item)
    for data in (b"[" * 99 + b"]" * 99, b"NaN", b"-Infinity", b"1e999", b"-0", b"1.e1", b"1e", b'{"a":1,"a":2}'):
        agree(_json.loads, data)


def test_nothing_leaks():
    blocks = []
    for _ in range(3):
        compare_all(200)
        gc.collect()
        blocks.append(sys.getallocatedblocks())
    assert blocks[2] - blocks[1] < 50
