"""Prints cases whose expected values are those of this machine's CPython, which must use glibc."""

import json
import string

from millstream_build.tools import PLUGIN_PYTHON
from plugin import evaluate

CALLS = [
    "datetime.datetime(2021, 1, 2, 3, 4, 5, 6).strftime({!r})",
    "format(datetime.datetime(2040, 12, 31, 12, tzinfo=zoneinfo.ZoneInfo('Asia/Tokyo')), {!r})",
    "datetime.date(1960, 5, 1).strftime({!r})",
    "time.strftime({!r}, time.gmtime(1720134245))",
    "time.strftime({!r}, (987, 6, 5, 0, 3, 2, 1, 156, 0))",
]
PATTERNS = [f"<%{modifier}{letter}>" for modifier in ("", "E", "O") for letter in string.ascii_letters + "%+é"]
PATTERNS += [
    f"%{flags}{letter}"
    for flags in ("-", "_", "0", "^", "#", "12", "-4", "_4", "012")
    for letter in "aAbBcCdDeFgGhHIjklmMnpPrRsStTuUVwWxXyYZ"
]
PATTERNS += ["", "100%", "%Y年%-m月%e日 %%k"]
OTHERS = """
datetime.datetime.fromtimestamp(2**33), time.mktime((2100, 1, 1, 0, 0, 0, 0, 0, -1)), time.ctime(-1e9)
datetime.datetime(2024, 1, 2).astimezone(), datetime.datetime(1900, 1, 2).timestamp()
time.tzname, time.timezone, time.altzone, time.daylight
time.localtime(0).tm_zone, time.localtime(0).tm_gmtoff
type('Formatter', (), {'converter': time.gmtime})().converter(0)
datetime.datetime.strptime('2 Jan 24 3PM -0800', '%d %b %y %I%p %z'), time.strptime('UTC', '%Z')
datetime.datetime.strptime('Tue Jan  2 03:04:05 2024', '%c'), list(calendar.month_abbr)
locale.setlocale(locale.LC_ALL, 'xx_XX.UTF-8')
locale.setlocale(locale.LC_ALL, locale.setlocale(locale.LC_ALL)) and format(1234567.5, 'n')
round(2.675, 2), 1e22, 2**64 / 3, math.fsum([0.1] * 10), math.log(1000, 10), math.exp(1), math.sin(1e22), 1.1**100
decimal.Decimal(2).sqrt(), decimal.Decimal('1e30') / 7, struct.pack('bqd', 1, 2**40, 0.1)
random.Random(2**40).randrange(2**50), random.Random('a').random(), range(2**50)[2**40], 'abc'[: 2**50]
"""

expressions = [call.format(pattern) for call in CALLS for pattern in PATTERNS] + OTHERS.strip().splitlines()
records = [{"key": expression, "value": evaluate(expression)} for expression in expressions]
records.append({"key": "platform.python_version()", "value": repr(PLUGIN_PYTHON)})
# This machine may lack the locale.
ENGLISH = "locale.setlocale(locale.LC_ALL, 'en_US.UTF-8') and time.strptime('March', '%B').tm_mon"
records.append({"key": ENGLISH, "value": "3"})
# Few records in each call keep it below its time limit.
batches = [records[start : start + 100] for start in range(0, len(records), 100)]
print(json.dumps([{"name": batch[0]["key"], "input": batch, "output": []} for batch in batches], indent=1))
