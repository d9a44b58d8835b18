"""The default serde of the built-in aggregations: JSON that also keeps decimals and times.

A value that is plain JSON has the same bytes as with `Json()`. In stores and repartition topics,
any other is `~` and a JSON pair: the value with text for its decimals and times, and the type and
path of each. An output topic gets plain JSON, with exact numbers and ISO 8601 text.
"""

from collections.abc import Callable
from dataclasses import replace
from datetime import date, datetime, time
from decimal import Decimal
from functools import partial
from typing import Any, Final

from barnabas.serialization.json_ import Json
from barnabas.serialization.json_text import loaded
from barnabas.streams.topology.plain_json import encoder
from barnabas.streams.topology.serdes import Codec, WrappingSerde

_MARK: Final = b"~"
_PARSERS: Final[dict[str, Callable[[str], object]]] = {
    "Decimal": Decimal,
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "time": time.fromisoformat,
}
_TYPES: Final = (Decimal, datetime, date, time)
_plain: Final = Json().dumps
_with_decimals: Final = Json(decimals=True).dumps


class ExactJson(WrappingSerde):
    """Deployments see this serde as `Json()`, whose bytes it reads."""

    def __init__(self) -> None:
        super().__init__(Json())

    def wrap(self, inner: Codec) -> Codec:
        """Return the codec for the application's own topics."""
        return replace(inner, encode=encoder(partial(_encode, False)), decode=_decode)

    def wrap_output(self, inner: Codec) -> Codec:
        """Return the codec for a topic that other programs read."""
        return replace(inner, encode=encoder(partial(_encode, True)))


def _encode(for_output: bool, value: Any) -> bytes:
    found: list[tuple[object, ...]] = []

    def convert(item: Any, *path: object) -> Any:
        if isinstance(item, dict):
            return {key: convert(each, *path, n) for n, (key, each) in enumerate(item.items())}
        if isinstance(item, list | tuple):
            return [convert(each, *path, n) for n, each in enumerate(item)]
        if not isinstance(item, _TYPES):
            return item
        found.append((next(kind.__name__ for kind in _TYPES if isinstance(item, kind)), *path))
        if isinstance(item, Decimal):
            return item if for_output else str(item)
        return item.isoformat()

    try:
        return _plain(value)
    except TypeError:
        converted = convert(value, 0)
    return _with_decimals(converted) if for_output else _MARK + _plain([converted, found])


def _decode(data: bytes) -> Any:
    if data[:1] != _MARK:
        return loaded(data)
    pair = loaded(data[1:])
    for kind, *path in pair[1]:
        item = pair
        for position in path:
            holder, key = item, list(item)[position] if isinstance(item, dict) else position
            item = holder[key]
        holder[key] = _PARSERS[kind](item)
    return pair[0]
