#!/usr/bin/env python3
"""A soak test: runs the job of the benchmark `disk-writes` for an hour, with short retention and a deploy each minute.

    tests/bench/soak.py
    tests/bench/soak.py --minutes 3     # try it out; too short for sizes to level off

Each minute it prints the highest size of the node's memory, meta.redb, each directory and each internal topic, such as
the changelogs. It fails if an output differs from a plain computation, or if a size has not levelled off: its peak in
the last third of the run is over 5 % and 50 KB above its peak in the middle third.

MILLSTREAM names the binary, if it is not the release build. All data lies in TMPDIR.
"""

from frame.python import enter_environment

if __name__ == "__main__":
    enter_environment()

    from frame.soak import main

    main(__doc__)
