"""Converts JSON text to plain data and back, without losing any digits."""

import json
import math
import sys
from collections.abc import Callable
from datetime import date, time
from decimal import Decimal, InvalidOperation
from typing import Any, Final

import msgspec

_EXACT_CHARS: Final = 16
"""A number of up to this many characters (15 digits and a point) survives being read as a double.
"""
encode: Final = msgspec.json.Encoder().encode
decode: Final = msgspec.json.Decoder().decode
"""Parses JSON with every fraction as a float. That loses nothing if `encode` wrote the JSON."""
_decode_raw_numbers: Final = msgspec.json.Decoder(float_hook=msgspec.Raw).decode


class Number(float):
    """A float that remembers its JSON text, so that a `Decimal` field gets every digit."""

    __slots__ = ("text",)
    text: str

    def __new__(cls, text: str) -> Number:
        """`text` is a JSON number."""
        self = super().__new__(cls, text)
        self.text = text
        return self

    def __str__(self) -> str:
        return self.text

    def __reduce__(self) -> tuple[Any, ...]:
        return Number, (self.text,)


def decimal(text: str) -> Decimal:
    """Parse a `Decimal`. Invalid text raises `ValueError` instead of an `ArithmeticError`."""
    try:
        return Decimal(text)
    except InvalidOperation:
        raise ValueError(f"{text[:60]!r} is not a decimal number") from None


def float_or_decimal(text: str) -> float | Decimal:
    """Parse a JSON number as a float, or as a `Decimal` if a float would lose digits."""
    number = float(text)
    if (len(text) <= _EXACT_CHARS and 1e-300 < abs(number) < 1e300) or repr(number) == text:
        return number
    exact = decimal(text)
    # C and Java may print a double with 17 digits, such as 0.10000000000000001 for 0.1. Reading
    # such a text as a float loses nothing.
    return number if exact in (Decimal(repr(number)), Decimal(f"{number:.17g}")) else exact


class Loader:
    """Parses JSON, and calls `number` to convert each number that has a fraction or an exponent."""

    def __init__(self, number: Callable[[str], object]) -> None:
        self._number = number
        self._decode = msgspec.json.Decoder(float_hook=number).decode

    def __reduce__(self) -> tuple[Any, ...]:
        return Loader, (self._number,)

    def load(self, data: bytes) -> Any:
        """Parse JSON into plain data. Raises `ValueError`."""
        try:
            try:
                return self._decode(data)
            except msgspec.DecodeError:
                # Try the standard library, which unlike msgspec accepts byte order marks, UTF-16
                # and lone surrogates.
                return json.loads(data, parse_float=self._number, parse_constant=_refuse)
        except RecursionError:
            raise ValueError("the JSON is nested too deep") from None


loaded: Final = Loader(float_or_decimal).load
loaded_as_written: Final = Loader(Number).load


def dumped(plain: object, *, decimals: bool = False, convert: bool = False) -> bytes:
    """Encode plain data as compact JSON in UTF-8. Raises `ValueError` or `TypeError`.

    Tuples become arrays and keys become strings, as with `json.dumps`. A `Decimal` that `loaded`
    would read back as a float is refused, unless `decimals` or `convert` is set. With `convert`, NaN
    and pandas' missing values become null, and dates and times become ISO 8601 text.
    """
    try:
        return encode(_checked(_converted(plain) if convert else plain, decimals or convert))
    except RecursionError:
        raise ValueError("the value is nested too deep, or contains itself") from None


def with_sorted_keys(data: bytes) -> bytes:
    """Return the same JSON with the keys of every object sorted."""
    return msgspec.json.encode(_decode_raw_numbers(data), order="deterministic")


def _checked(value: Any, decimals: bool) -> object:
    """Return `value` with only the types that JSON has, and raise an error for any other type.

    Without this check, msgspec would silently write NaN as null and a date as a string.
    """
    if value is None or type(value) in (str, int, bool):
        return value
    if isinstance(value, dict):
        made = {_key(key): _checked(each, decimals) for key, each in value.items()}
        if len(made) != len(value):
            raise ValueError("two keys of a dict are the same string in JSON")
        return made
    if isinstance(value, list | tuple):
        return [_checked(each, decimals) for each in value]
    if isinstance(value, Number):
        return msgspec.Raw(value.text)
    if isinstance(value, float):
        if math.isnan(value):
            raise ValueError("nan is not allowed in JSON; Json(convert=True) writes it as null")
        return float(value) if math.isfinite(value) else _refuse(str(value))
    if isinstance(value, Decimal):
        return _decimal_number(value, decimals)
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int(value)
    if _is_numpy(value) and value.dtype.kind in "biuf" and value.dtype.itemsize <= 8:
        return _checked(value.tolist(), decimals)
    advice = "declare it as a field of a class, and use Json(TheClass)"
    if _converted(value) is not value:
        advice = f"Json(convert=True) writes it as plain JSON; to read it back as it was, {advice}"
    raise TypeError(f"{type(value).__name__} is not JSON serializable; {advice}")


def _is_numpy(value: object) -> bool:
    numpy = sys.modules.get("numpy")
    return numpy is not None and isinstance(value, numpy.generic | numpy.ndarray)


def _converted(value: Any) -> object:
    """Replace NaN and pandas' missing values with None, and dates and times with ISO 8601 text."""
    if isinstance(value, dict):
        return {key: _converted(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_converted(each) for each in value]
    if isinstance(value, float):
        return None if math.isnan(value) else value
    if (pandas := sys.modules.get("pandas")) and (value is pandas.NA or value is pandas.NaT):
        return None
    if _is_numpy(value):
        if value.ndim:
            return [_converted(each) for each in value]
        if value.dtype.kind == "M":
            return None if str(value) == "NaT" else str(value)
        if value.dtype.kind == "f" and math.isnan(value):
            return None
    return value.isoformat() if isinstance(value, date | time) else value


def _decimal_number(value: Decimal, decimals: bool) -> object:
    if not value.is_finite():
        _refuse(str(value))
    text = str(value)
    if not decimals and not isinstance(loaded(text.encode()), Decimal):
        raise TypeError(
            f"Decimal {text} would not be read back as a Decimal; declare it as a field of a "
            "class, or use Json(decimals=True)"
        )
    return msgspec.Raw(text)


def _key(key: object) -> str:
    if isinstance(key, str):
        return str.__str__(key)
    if key is None or isinstance(key, int | float):
        return json.dumps(key, allow_nan=False)
    raise TypeError(f"a key of type {type(key).__name__} is not JSON serializable")


def _refuse(name: str) -> object:
    raise ValueError(f"{name} is not allowed in JSON")
