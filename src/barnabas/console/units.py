"""The units of configs. The page shows 604800000 ms as "7 days", and every form takes that too."""

import re
from typing import Final

from barnabas.client.units import size_bytes, span_ms
from barnabas.console.errors import ConsoleError
from barnabas.wording import duration

_UNIT: Final = re.compile(r"\.(ms|seconds|minutes|hours|bytes)$")
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,19}")
_NO_LIMIT: Final = 2**63 - 1
_BYTES: Final = {"TiB": 2**40, "GiB": 2**30, "MiB": 2**20, "KiB": 2**10, "bytes": 1}


def _unit(name: str) -> str:
    return found[1] if (found := _UNIT.search(name)) else ""


def examples(name: str) -> str:
    """Return examples of a config's values with units, or "" if it has no unit."""
    return {"": "", "bytes": "512 MiB, 1 GB"}.get(_unit(name), "30 s, 12 h, 7 days, 2 weeks")


def meaning(name: str, value: str | None) -> str:
    """Format a value in the largest unit that divides it. Returns "" for a config without a unit."""
    if not (unit := _unit(name)) or not _INTEGER.fullmatch(value or ""):
        return ""
    amount = int(value or 0)
    if amount == _NO_LIMIT or (amount == -1 and re.match(r"(log\.)?retention\.", name)):
        return "no limit"
    if amount <= 0:
        return ""
    if own_ms := span_ms(f"1 {unit}"):
        return duration(amount * own_ms, exact=True)
    return next(f"{amount // size:,} {each}" for each, size in _BYTES.items() if not amount % size)


def stored(name: str, typed: str) -> str:
    """Convert what a user has typed to the config's own unit. Raises `ConsoleError`."""
    unit, text = _unit(name), typed.strip()
    if not unit or not text or text.startswith("${") or _INTEGER.fullmatch(text):
        return typed
    if text.lower() == "no limit":
        return "-1" if "retention." in name and "delete." not in name else str(_NO_LIMIT)
    amount = size_bytes(text) if unit == "bytes" else span_ms(text)
    own = span_ms(f"1 {unit}") or 1
    if amount is None or amount % own:
        raise ConsoleError(
            f"{name} cannot be {text!r}. It takes a whole number of {unit}, which may be written "
            f"with a unit: {examples(name)}."
        )
    return str(amount // own)
