"""The loops that touch every record, in Python that mypyc compiles (docs/internals.md, "Compiled code").

Native integers wrap and Python's don't, so no `i64` in a kernel may overflow, whatever the input.
"""

from __future__ import annotations

from typing import Final

from barnabas.native import KERNELS

WHY_PLAIN: Final = KERNELS.load()
"""Why the sources run, or None."""

COMPILED: Final = WHY_PLAIN is None
"""Whether the kernels run as native code."""
