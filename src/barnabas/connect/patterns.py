"""Regular expressions from configs. RE2 runs them, so no pattern can take exponential time."""

from __future__ import annotations

import re
from typing import Any


def topic_name(text: str) -> str:
    """`text` with '_' for each character that a topic's name can't have."""
    return re.sub(r"[^A-Za-z0-9._-]", "_", text)


def compile_pattern(text: str) -> Any:
    """An object with `fullmatch`, `match` and `search`, as `re` has. Raises `ValueError`."""
    import re2

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(text, options)
    except re2.error as error:
        reason = error.args[0].decode() if isinstance(error.args[0], bytes) else error.args[0]
        raise ValueError(
            f"not a regular expression in RE2's syntax, which has no look-around: {reason}"
        ) from None
