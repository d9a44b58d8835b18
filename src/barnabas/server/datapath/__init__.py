"""The data path: all code that runs for each batch or request, in Python that mypyc compiles.

A produced batch goes down through the packages, and a fetched one comes back up:

* `network/` cuts frames, starts requests, and sends the responses in order.
* `handlers/` reads a Produce or a Fetch, and answers it at once or when it has waited.
* `replicas/` appends to a partition, moves its high watermark, and wakes its readers and followers.
* `log/` keeps a log's ends and its tail, and writes rounds to the journal.
* `state/` (pure) has what those decide by: producers' sequences, leader epochs, in-sync replicas.

Each but the last is the compiled half of the package of that name in `server/`. The state lives here,
and only here. The plain half has the rare events, and works on the same objects.

Numbers are Python's `int`, which the compiled form never wraps. docs/internals.md has the rules for
code in this package, and follows a batch through it.
"""

from __future__ import annotations

from typing import Final

from barnabas.native import DATA_PATH
from barnabas.records import kernels

_WHY_PLAIN: Final = kernels.WHY_PLAIN or DATA_PATH.load()

COMPILED: Final = _WHY_PLAIN is None
"""Whether the data path, and the kernels below it, run as native code."""

FORM: Final = "compiled" if COMPILED else f"plain Python: {_WHY_PLAIN}"
"""Which form runs and why, for people."""
