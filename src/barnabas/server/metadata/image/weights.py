"""Estimates of the memory that configs and quotas take."""

from collections.abc import Mapping
from typing import Final

OWNER_BYTES: Final = 400
OBJECT_BYTES: Final = 50


def weight_of(owner: str, values: Mapping[str, object]) -> int:
    """Estimate the bytes that the configs or quotas of one resource or entity take.

    Its name, `owner`, counts once for each value, because a snapshot repeats it in each record.
    """
    if not values:
        return 0
    return OWNER_BYTES + sum(_size(owner) + _size(k) + _size(v) for k, v in values.items())


def _size(value: object) -> int:
    text = value if isinstance(value, str) else ""
    return OBJECT_BYTES + len(text) * (1 if text.isascii() else 4)
