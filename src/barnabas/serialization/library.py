"""Imports the optional libraries that some formats need."""

from importlib import import_module
from typing import Any

from barnabas.extras import install_hint


def library(name: str, extra: str) -> Any:
    """Import the module `name`. If it is missing, the `ImportError` says to install `extra`."""
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        raise ImportError(
            f"this format needs {name}: {install_hint(extra)}", name=error.name
        ) from error
