"""Checks whether the optional extra `registry` is installed, without importing its libraries."""

from importlib.util import find_spec
from typing import Final

LIBRARIES: Final = (
    "httptools",
    "starlette",
    "uvicorn",
    "avro",
    "grpc_tools",
    "jsonschema",
    "pydantic_core",
)


def is_installed() -> bool:
    """Whether all of the extra's libraries can be found."""
    return all(map(find_spec, LIBRARIES))
