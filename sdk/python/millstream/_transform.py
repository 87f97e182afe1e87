"""Calls a transform for each record of a batch, and packs its outputs."""

import inspect
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from types import GeneratorType
from typing import Any

from . import _copies, _loop
from ._changes import changes
from ._errors import Reject
from ._packed import pack, varint
from ._plugin import Marked
from ._record import DROP, Record
from ._scope import Scope, entered


class Batch:
    """The outputs and rejections of a batch. Making it raises Retry or Stop if the batch fails."""

    def __init__(self, plugin: Marked, function: Callable[[Record], Any], records: Iterable[Record]) -> None:
        self.outputs: list[bytes] = []
        self.rejected: list[tuple[int, str]] = []
        self._code = plugin.code
        self._function = function
        try:
            if plugin.is_async:
                self._run_async(records)
            else:
                self._run(records)
            changes.write()
        finally:
            changes.clear()

    def _run(self, records: Iterable[Record]) -> None:
        function = self._function
        outputs = self.outputs
        last = -1
        with entered() as scope:
            copies = scope.copies
            for index, record in enumerate(chain.from_iterable(changes.groups(records))):
                scope.record = record
                try:
                    result = function(record)
                    distance = b"\x02" if index - last == 1 else varint(index - last)
                    if type(result) is Record:
                        packed = b"\0" + distance if result is record else pack(result, distance)
                        for copy in copies:
                            if copy[0] is result.value:
                                _copies.check(copies, (copy[0],))
                                break
                    elif result is not DROP and (results := _records(result, copies)):
                        packed = _pack_all(record, results, index - last)
                    else:
                        packed = b""
                    copies.clear()
                    if scope.mistake:
                        scope.check()
                except BaseException as error:
                    result = None
                    self._fail(index, scope.fail(error, self._code))
                    continue
                if packed:
                    outputs.append(packed)
                    last = index
                if changes.is_used:
                    changes.keep()

    def _run_async(self, records: Iterable[Record]) -> None:
        index = last = -1

        async def results(record: Record, scope: Scope) -> list[Record]:
            result = self._function(record)
            result = [output async for output in result] if inspect.isasyncgen(result) else await result
            return _records(result, scope.copies)

        def finish(record: Record, scope: Scope, outputs: list[Record], failure: BaseException | None) -> None:
            nonlocal index, last
            index += 1
            if failure is None and outputs:
                try:
                    self.outputs.append(_pack_all(record, outputs, index - last))
                    last = index
                except ValueError as error:
                    failure = scope.fail(error, self._code)
            if failure is None:
                changes.keep()
            else:
                self._fail(index, failure)

        _loop.run(_loop.for_each(records, results, self._code, finish))

    def _fail(self, index: int, failure: BaseException) -> None:
        if not isinstance(failure, Reject):
            raise failure
        changes.undo()
        self.rejected.append((index, str(failure)))


def _pack_all(record: Record, outputs: list[Record], distance: int) -> bytes:
    packed = []
    for output in outputs:
        packed.append(b"\0" + varint(distance) if output is record else pack(output, varint(distance)))
        distance = 0
    return b"".join(packed)


def _records(result: Any, copies: list[_copies.Copy]) -> list[Record]:
    """Returns the outputs in a transform's result, or raises an error that names the mistake."""
    if type(result) is GeneratorType:
        outputs = [*_yielded(result)]
    elif type(result) is Record:
        outputs = [result]
    elif type(result) in (list, tuple):
        outputs = list(result)
    elif isinstance(result, str | bytes | dict) or not isinstance(result, Iterable) or inspect.isawaitable(result):
        raise _not_a_record(result)
    else:
        outputs = list(result)
    for output in outputs:
        if type(output) is not Record:
            raise _not_a_record(output)
    if outputs and copies:
        _copies.check(copies, [output.value for output in outputs])
    return outputs


def _yielded(result: Any) -> Iterator[Any]:
    returned = yield from result
    if returned is not None and returned not in ((), []):
        raise TypeError("the transform yields, so the value that it returns would be lost: yield that, too")


def _not_a_record(value: object) -> TypeError:
    if value is None:
        return TypeError("the transform returned None: return a record, or DROP to write nothing")
    if inspect.isawaitable(value):
        return TypeError("the transform returned an awaitable: await it, in an async def")
    argument = "value" if isinstance(value, str | bytes) else "json"
    return TypeError(f"the transform returned {type(value).__name__}, not a record: use record.replace({argument}=...)")
