"""CRC-32C (Castagnoli), the checksum of batches and producer snapshots, and the CRC-32 of zlib."""

from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec
from typing import Protocol
from zlib import crc32

from barnabas.wire.primitives import Buffer


class _Checksum(Protocol):
    def __call__(self, data: Buffer, value: int = 0, /) -> int:
        """Return the checksum of `data`. To continue a checksum, pass that of the earlier bytes as
        `value`.
        """


def _load() -> _Checksum:
    """Load `crc32c` directly from the extension module, without importing its package.

    The package's `__init__` imports importlib.metadata, email and a command line tool, which takes
    a tenth of a node's start time. The extension needs none of them.
    """
    package = find_spec("crc32c")
    places = None if package is None else package.submodule_search_locations
    spec = PathFinder.find_spec("_crc32c", None if places is None else list(places))
    if places is None or spec is None or spec.loader is None:
        raise ImportError("the crc32c package is not installed")
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    function: _Checksum = module.crc32c
    return function


crc32c = _load()

__all__ = ["crc32", "crc32c"]
