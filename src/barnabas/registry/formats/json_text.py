"""Reads and prints the JSON of Avro schemas and JSON Schemas.

The depth of nesting is limited, and numbers keep all their digits.
"""

import re
from decimal import Decimal
from typing import Any, Final

import msgspec

from barnabas.registry.errors import InvalidSchema

MAX_DEPTH: Final = 128
_DECODER: Final = msgspec.json.Decoder(float_hook=Decimal)
_ENCODER: Final = msgspec.json.Encoder(decimal_format="number")
_SORTING: Final = msgspec.json.Encoder(decimal_format="number", order="sorted")
_STRING_OR_COMMENT: Final = re.compile(r'"(?:[^"\\\n]|\\.)*+"?|//[^\n]*|/\*.*?(?:\*/|\Z)', re.S)


def without_comments(text: str) -> str:
    """Replace comments, which Avro's Java tools allow, with spaces.

    The rest of the text keeps its position, so that errors point to the right location.
    """
    return _STRING_OR_COMMENT.sub(
        lambda found: found[0] if found[0][0] == '"' else re.sub(r"[^\n]", " ", found[0]), text
    )


def load(text: str) -> Any:
    """Parse a JSON text, with fractions as `Decimal`. Raises `InvalidSchema`."""
    try:
        value = _DECODER.decode(text.removeprefix("\ufeff"))
    except (ValueError, ArithmeticError) as error:
        raise InvalidSchema(f"it is not JSON: {error}") from None
    except RecursionError:
        raise InvalidSchema(f"it is nested more than {MAX_DEPTH} levels deep") from None
    check_depth(value)
    return value


def check_depth(value: object) -> None:
    """Raise `InvalidSchema` if objects and arrays are nested deeper than `MAX_DEPTH`."""
    level = [value]
    for _ in range(MAX_DEPTH + 1):
        containers = [each for each in level if isinstance(each, dict | list)]
        if not containers:
            return
        level = [
            v for each in containers for v in (each.values() if isinstance(each, dict) else each)
        ]
    raise InvalidSchema(f"it is nested more than {MAX_DEPTH} levels deep")


def as_doubles(value: object) -> object:
    """Round all fractions in a JSON value to doubles, as most libraries do when they parse.

    Whole numbers become ints, so that `1e3`, `1000.0` and `1000` are printed alike.
    """
    if isinstance(value, dict):
        return {name: as_doubles(each) for name, each in value.items()}
    if isinstance(value, list):
        return list(map(as_doubles, value))
    if isinstance(value, Decimal):
        number = float(value)
        return int(Decimal(repr(number))) if number.is_integer() else number
    return value


def dump(value: object, *, sort: bool = False) -> str:
    """Return a value as compact JSON. `sort` sorts the keys of objects."""
    return (_SORTING if sort else _ENCODER).encode(value).decode()
