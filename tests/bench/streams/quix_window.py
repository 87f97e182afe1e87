"""The job of tests/languages/python/window in Quix Streams. Arguments: the broker, the group and a directory."""

import sys

from quixstreams import Application
from quixstreams.dataframe.windows import Count, Sum

broker, group, directory = sys.argv[1:]
application = Application(
    broker,
    consumer_group=group,
    state_dir=directory,
    auto_offset_reset="earliest",
    processing_guarantee="exactly-once",
    commit_interval=1,
    producer_extra_config={"linger.ms": 5, "batch.size": 262144},
)
windows = application.dataframe(application.topic("in")).tumbling_window(10_000)
totals = windows.agg(count=Count(), sum=Sum("amount")).final()
totals[["start", "count", "sum"]].to_topic(application.topic("out"))
application.run()
