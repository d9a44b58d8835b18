"""Kernels: the loops that touch every record, in Python that mypyc compiles.

A batch can hold thousands of records, so these loops decide how fast a client or a validating
leader is. Every module here is compiled, except this one. Begin with `decoding.py`.

* `decoding.py` and `encoding.py` read and write records, and `assembling.py` adds a batch's header.
* `checking.py` decides whether a leader can append a produced batch unchanged.
* `inflating.py` decompresses records within a size limit, with the help of `frames.py`.
* `combining.py` derives a journal frame's checksum from those of its batches.
* `intake.py`, `sending.py`, `arguments.py` and `hashing.py` do the producer's work for each record.
* `receiving.py` does the consumer's, and `json_values.py` checks JSON values for Streams.
* `avro.py` reads and writes Avro values for serializers, converters and SQL.

Compiled code must keep these rules (docs/internals.md, "Compiled code", lists their tests):

* No `i64` may overflow, whatever the input. Native integers wrap around and Python's do not, so the
  compiled and the uncompiled code would give different results.
* Arguments must have exactly the declared types. A `bytearray` is not accepted as `bytes`.
* Compiled code holds the GIL. A loop that can run for long calls `gil.let_other_threads_run`.
* A kernel imports only other kernels, libraries, and the small modules of `records/` and `wire/`
  that have layouts and errors.
* The compiler copies `Final` numbers into the build. If such a number comes from an uncompiled
  module, list that module in `also_read` in `native.py`.
* Make no call in the bounds of a view's slice. mypyc may evaluate the bounds twice.
* Tests cannot patch functions or methods here, because compiled code calls them directly.

The same sources also run uncompiled, with the same results. This plain form is used if no build
matches the sources (as after any edit, until `make kernels`), or if BARNABAS_KERNELS=plain is set.
`native.py` makes the choice when this package is imported.
"""

from typing import Final

from barnabas.native import KERNELS

WHY_PLAIN: Final = KERNELS.load()
"""Why the kernels run uncompiled, or None if they are compiled."""

COMPILED: Final = WHY_PLAIN is None
"""Whether the kernels run as native code."""
