"""Warns when a time field loses digits, because Python's times only have microseconds.

Java and Go routinely write nanoseconds, so refusing them would stop most readers of such topics.
msgspec and pydantic drop the extra digits silently, so this module searches the input for them.
"""

import datetime
import re
from collections.abc import Callable, Iterator
from typing import Any, Final, TypeVar

from barnabas.serialization.readers import field_names, is_record
from barnabas.telemetry import get_logger

T = TypeVar("T")
_FINER: Final = re.compile(rb"\.(?:(?<=:\d\d\.)|(?=\d{7,18}S))(\d{6})\d*[1-9]")
"""Matches a fraction finer than microseconds in a time or an ISO 8601 duration."""
_log = get_logger("barnabas.serialization")


class CutTimes:
    """Checks the deserialized objects of one class for lost digits, until it has warned once."""

    def __init__(self, name: str, *, watching: bool) -> None:
        self._name = name
        self.watching = watching

    def check(self, text: bytes, value: object) -> None:
        """Warn if a time in `value` had more than six fractional digits in the input `text`.

        A fraction does not count as lost if a string in `value` still contains it.
        """
        if _FINER.search(text) is None:
            return
        leaves = list(_leaves(value))
        kept = " ".join(each for _, each in leaves if isinstance(each, str))
        lost = {int(found[1]) for found in _FINER.finditer(text) if found[0].decode() not in kept}
        lost |= {(micros + 1) % 1_000_000 for micros in lost}  # msgspec may have rounded up
        for field, each in leaves:
            if _microseconds(each) in lost:
                self.watching = False
                _log.warning(
                    "%s%s got a time with digits beyond microseconds, which a %s can't hold. "
                    "Declare the field as str to keep them. This is logged once.",
                    self._name,
                    field,
                    type(each).__name__,
                )
                return

    def around(self, read: Callable[[Any], T]) -> Callable[[Any], T]:
        """Wrap a function that builds an object from plain data, so that its results are checked."""

        def checked(plain: Any) -> T:
            value = read(plain)
            if self.watching:
                self.check(repr(plain).encode(errors="replace"), value)
            return value

        return checked if self.watching else read


def _microseconds(value: object) -> int | None:
    if isinstance(value, datetime.timedelta):
        return abs(value).microseconds
    return value.microsecond if isinstance(value, datetime.datetime | datetime.time) else None


def _leaves(value: object) -> Iterator[tuple[str, object]]:
    """Yield each scalar in `value` with its path.

    Each object is visited only once, because a class's constructor may have created cycles.
    """
    stack, seen = [("", value)], set()
    while stack:
        path, each = stack.pop()
        if id(each) in seen:
            continue
        seen.add(id(each))
        if is_record(type(each)):
            stack += [(f"{path}.{name}", getattr(each, name, None)) for name in field_names(each)]
        elif isinstance(each, dict):
            stack += [(f"{path}[...]", item) for item in (*each, *each.values())]
        elif isinstance(each, list | tuple | set | frozenset):
            stack += [(f"{path}[...]", item) for item in each]
        else:
            yield path, each
