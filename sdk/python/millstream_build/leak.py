"""Mends componentize-py 0.25.1, whose runtime copies each `bytes` that it passes to the host and never frees the copy.

An instance would run out of memory after some 40 MB of outputs. The new code has the length of the old, so nothing else
in the component moves. Delete this module when the case "memory" of tests/languages/python/faults passes without it.
"""

import re

from . import tools

# In wit_dylib_pop_list, whose local 0 is first the call's context and then the length.
_LENGTH = b"\x20\x03\x28\x02\x34\x22\x00"
_ALLOCATION = re.compile(
    re.escape(_LENGTH)
    + b"\x41\x7f\x4c\x0d\x08"  # panics if the length is negative
    + b"\x10.{5}"  # calls an empty function
    + b"\x20\x00\x41\x01(\x10.{5})\x21\x04",  # local 4 = alloc(length, 1)
    re.DOTALL,
)
_EXPORT = re.compile(b"\x17wit_dylib_dealloc_bytes\x00([\x80-\xff]?[\x00-\x7f])")
_NOP = b"\x01"


def mend(engine: bytes) -> bytes:
    """Makes the runtime free each copy at the end of its call, as it does with other lists."""
    found = list(_ALLOCATION.finditer(engine))
    exports = _EXPORT.findall(engine, 0, found[0].start()) if len(found) == 1 else []
    if not exports:
        tools.say("warning: this build of componentize-py is unknown, so the plugin's memory may grow with its outputs")
        return engine
    (old,) = found
    # dealloc_bytes(context, local 4 = alloc(length, 1), length, align=1, defer=true)
    code = b"\x20\x00" + _LENGTH + b"\x41\x01" + old[1] + b"\x22\x04\x20\x00\x41\x01\x41\x01\x10" + exports[-1]
    return b"".join((engine[: old.start()], code.ljust(len(old[0]), _NOP), engine[old.end() :]))
