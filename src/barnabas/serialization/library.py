"""Libraries that not everybody needs."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from barnabas.extras import install_hint


def library(name: str, extra: str) -> Any:
    """An optional library. Raises `ImportError` that says what to install."""
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        raise ImportError(
            f"this format needs {name}: {install_hint(extra)}", name=error.name
        ) from error
