"""Run one target under atheris: `python -m tests.fuzz TARGET CORPUS [EVERY] [libFuzzer's options]`.

CORPUS is a directory, which gets the seeds (each EVERY-th), or a file with one input.
"""

import os
import sys
from collections.abc import Callable
from contextlib import nullcontext
from importlib import import_module
from itertools import islice
from pathlib import Path
from typing import Any

import atheris

from tests.fuzz.names import MODULES

#: A run of a few inputs mutates all seeds blindly: to instrument the code takes longer than the run.
GUIDED = "-keep_seed=1" not in sys.argv

# Native code shows no coverage. Three targets need the compiled form, and the others search the sources.
if GUIDED and sys.argv[1] not in ("forms", "kernels", "avro"):
    os.environ["BARNABAS_KERNELS"] = "plain"

with atheris.instrument_imports(include=["barnabas"]) if GUIDED else nullcontext():
    from barnabas.wire import codec, reading

    TARGETS = import_module(MODULES[sys.argv[1]]).TARGETS


def instrument_readers() -> None:
    """Readers are compiled when they are needed: they are instrumented then."""
    compile_reader = reading.compile_reader

    def instrumented(cls: Any, version: int, **options: Any) -> Callable[..., tuple[Any, int]]:
        found: Callable[..., tuple[Any, int]] = atheris.instrument_func(
            compile_reader(cls, version, **options)
        )
        return found

    vars(codec)["compile_reader"] = instrumented


def main() -> None:
    """Write the seeds, then fuzz; ends the process."""
    name, corpus, *options = sys.argv[1:]
    every = int(options.pop(0)) if options and options[0].isdecimal() else 1
    target = TARGETS[name]
    directory = Path(corpus)
    if directory.is_dir():
        for number, seed in islice(enumerate(target.seeds()), 0, None, every):
            (directory / f"seed-{number:04d}").write_bytes(seed)
    if GUIDED:
        instrument_readers()
    atheris.Setup([sys.argv[0], *options, corpus], target.run)
    atheris.Fuzz()


main()
