"""Faster encoding and decoding for a `Json()` serde that has no class. The results are the same."""

from collections.abc import Callable, Sequence
from typing import Any, Final, cast

import msgspec

from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.json_values import Shortcut
from barnabas.serialization.json_text import encode, float_or_decimal, loaded

_decode: Final = msgspec.json.Decoder(float_hook=Shortcut(float, float_or_decimal).number).decode


def encoder(checked: Callable[[Any], bytes]) -> Callable[[Any], bytes]:
    """Return a faster equivalent of the JSON encoder `checked`.

    `checked` verifies each value by parsing its own output. The faster encoder inspects the value's
    types instead, and leaves only unusual values to `checked`. That saves time only in a compiled
    build, so other builds use `checked` itself.
    """
    return cast("Callable[[Any], bytes]", Shortcut(encode, checked).write) if COMPILED else checked


def decode_all(texts: Sequence[bytes], decode: Callable[[bytes], Any] = loaded) -> list[Any]:
    """Parse each JSON text. If the fast decoder fails on one, use the serde's `decode` for all."""
    try:
        return list(map(_decode, texts))
    except msgspec.DecodeError, RecursionError:
        return list(map(decode, texts))
