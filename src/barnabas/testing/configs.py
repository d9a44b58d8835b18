"""Converts configs given as Python values to Kafka's text form."""

from collections.abc import Mapping


def as_properties(config: Mapping[str, object]) -> dict[str, str]:
    """Convert config values to text, such as 3 to "3" and True to "true".

    Raises `TypeError` for a value that is not a string, number or boolean.
    """
    return {name: _as_text(name, value) for name, value in config.items()}


def _as_text(name: str, value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str | int | float):
        return str(value)
    raise TypeError(f"{name}: {value!r} is neither text nor a number nor a boolean")
