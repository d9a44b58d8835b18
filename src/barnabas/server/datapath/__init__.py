"""The data path: all code that runs for each batch or request, in Python that mypyc compiles.

A produced batch passes through these packages from top to bottom, and a fetched one from bottom to
top. To follow a batch, begin with `handlers/delayed_produce.py`.

* `network/` splits received bytes into requests, starts them, and sends the responses in order.
* `handlers/` parses a Produce or a Fetch, and responds immediately or after a wait.
* `replicas/` appends to a partition, moves its high watermark, and wakes its readers and followers.
* `log/` tracks a log's end offsets, writes new batches, and keeps the newest ones in memory.
* `state/` (pure) holds producers' sequences, leader epochs, the in-sync replicas and the lease.

Each of the first four is the compiled half of the package with the same name in `server/`. Most of
the state is kept here. The uncompiled ("plain") half in `server/` handles the rare events, such as
a duplicate batch or a read that has to wait for the disk, and works on the same objects.

The package is compiled because a request usually has a small batch for each of many partitions, so
the cost of each batch counts. Every module is compiled except the `__init__.py` files.

Compiled code must keep these rules (docs/internals.md, "Compiled code", lists their tests):

* Pass exactly the declared types. A `bytearray` is not accepted as `bytes`.
* Use only Python's `int`, and convert each number that is read from bytes immediately. mypyc's
  native integers wrap around on overflow, and `int` never does.
* Call plain Python for rare events or once for a request, but not for each ordinary batch.
* Define no coroutines. Work that has to await runs in a task of the plain half.
* The compiler copies `Final` numbers into the build. If such a number comes from a plain module,
  list that module in `also_read` in `native.py`. Otherwise an edit there leaves the build stale.
* Make no call in the bounds of a view's slice. mypyc may evaluate the bounds twice.
* Tests cannot patch functions or methods here, because compiled code calls them directly. Change an
  attribute of the object instead.

The same sources also run uncompiled. This plain form is used if no build matches the sources (as
after any edit, until `make kernels`), if `records/kernels/` runs uncompiled, or if
BARNABAS_KERNELS=plain is set. `native.py` makes the choice when this package is imported.
"""

from typing import Final

from barnabas.native import DATA_PATH
from barnabas.records import kernels

WHY_PLAIN: Final = kernels.WHY_PLAIN or DATA_PATH.load()

COMPILED: Final = WHY_PLAIN is None
"""Whether the data path, and the record kernels that it calls, run as native code."""
