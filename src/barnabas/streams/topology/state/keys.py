"""Handles keys that are equal as objects but have different bytes.

Stores, joins and partitioning all compare keys by their bytes. That matters in two cases:

- A dict's fields are serialized in the dict's own order, because sorting them would move existing
  keys to other partitions. `watching_field_order` refuses the same fields in two orders.
- A serde may serialize a key differently than it did when the key was stored. `migrate_keys` moves
  such entries to their new bytes.
"""

from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import replace
from itertools import islice
from typing import Any, Final

from barnabas.serialization.base import SerializationError
from barnabas.streams.topology.errors import ProgramError
from barnabas.streams.topology.serdes import Codec
from barnabas.streams.topology.state.layouts import DATA, SegmentedLayout
from barnabas.streams.topology.state.stores import CachedStore, StateStore
from barnabas.telemetry import get_logger

type _Names = tuple[Any, ...]

IS_QUERY: Final = ContextVar("is_query", default=False)
"""The key of an interactive query sets no order, so that a reader can't stop the application."""
_MAX_ORDERS: Final = 1_000
_SAMPLE: Final = 256
_MAX_MOVES: Final = 200_000
"""The most entries of a store that one start moves. Moves stay in memory until the first commit."""
_log = get_logger("barnabas.streams")


def watching_field_order(keys: Codec, store: str) -> Codec:
    """Wrap a key codec so that it raises `ProgramError` at a dict's fields in a second order.

    Only dicts at the same path within their keys are compared, since others can't split a key.
    """
    encode = keys.encode
    known: set[tuple[_Names, _Names]] = set()
    first: dict[tuple[_Names, frozenset[Any]], _Names] = {}

    def look(value: Any, path: _Names) -> None:
        if type(value) is dict and (path, order := tuple(value)) not in known:
            if (other := first.get((path, frozenset(order)), order)) != order:
                raise ProgramError(
                    f"Keys of store {store!r} have their fields in two orders, {other!r} and "
                    f"{order!r}, so equal dicts would count as different keys. Build them in one "
                    "order, or use Json(sort_keys=True) wherever they are written, and reset the "
                    "application. To go on as it is, set allow.split.keys=true."
                )
            if len(known) < _MAX_ORDERS and not IS_QUERY.get():
                known.add((path, order))
                first[path, frozenset(order)] = order
        for name, each in value.items() if type(value) is dict else enumerate(value):
            if type(each) in (dict, list, tuple):
                look(each, (*path, name))

    def watched(key: Any) -> bytes:
        if type(key) in (dict, list, tuple):
            look(key, ())
        return encode(key)

    return replace(keys, encode=watched)


def _stored_keys(store: CachedStore) -> Iterator[bytes]:
    layout = store.cache.layout
    start, stop = (bytes([DATA]), bytes([DATA + 1])) if layout.head_bytes else (b"", None)
    while page := layout.backend.scan(start, stop, _SAMPLE, False):
        yield from (key for key, _ in page)
        start = page[-1][0] + b"\0"


def _rewritten(store: CachedStore, stored: bytes) -> bytes:
    """Return the backend key that the entry at `stored` would get from the current serde."""
    layout, keys = store.cache.layout, store.keys
    try:
        if not isinstance(layout, SegmentedLayout):
            return keys.encode(keys.decode(stored))
        key, suffix = (
            stored[layout.head_bytes : -layout.suffix_bytes],
            stored[-layout.suffix_bytes :],
        )
        rewritten, _ = layout.stored_key(keys.encode(keys.decode(key)) + suffix)
        return rewritten
    except ValueError, TypeError, SerializationError:
        return stored


def migrate_keys(store: StateStore) -> None:
    """Move entries whose stored JSON keys differ from what the serde writes for them.

    Such a key lacks a field that has a default, or lists a set in a different order. The whole
    store is scanned only if one of its first `_SAMPLE` keys differs. Call this before the store's
    cache has a listener, the function that forwards updates downstream.
    """
    if not isinstance(store, CachedStore) or not store.keys.is_json:
        return
    if all(_rewritten(store, key) == key for key in islice(_stored_keys(store), _SAMPLE)):
        return
    cache, moved, left = store.cache, 0, 0
    pairs = ((old, _rewritten(store, old)) for old in _stored_keys(store))
    moves = list(islice(((old, new) for old, new in pairs if old != new), _MAX_MOVES))
    for old, new in moves:
        if (entry := cache.peek(old)) is not None and cache.peek(new) is None:
            value, timestamp = entry
            cache.put(new, value, timestamp)
            cache.put(old, None, timestamp)
            moved += 1
        else:
            left += 1
    cache.flush()
    _log.warning(
        "Store %r had keys that its serde writes differently, as without a field's default. %d "
        "were rewritten%s, and %d were left because both forms exist. Behind a repartition topic "
        "of several partitions, such keys may also belong to another task. If so, or if some were "
        "left, run `barnabas streams reset APP --execute` to build the state again.",
        *(store.name, moved, " (restart for more)" * (len(moves) == _MAX_MOVES), left),
    )
