"""What a scenario records, and the program that runs one: observations SCENARIO JOB FILE

This runs on the code of either side, in an empty folder of its own.

An observation has a name whose parts are joined by `/`, from the general to the particular. Both
sides must arrive at the same names, so a name comes from the generated work and never from a result.
"""

import json
import logging
import re
import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from random import Random

import barnabas
from tests.support.seed import FIXED

_FIXED_DAYS = "2025-12-31|2026-01-0"
"""The scenarios' own timestamps fall on these days, and are compared."""
_CHANGING = [
    (r"\b(localhost|127\.0\.0\.1):\d+", "HOST:PORT"),
    (r"\bdb_[0-9a-z_]+", "DATABASE"),
    (r"\b[0-9a-f]{32}\b|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|0x[0-9a-f]{8,}", "ID"),
    (r"(?<![\w-])(?=[\w-]*[A-Z])(?=[\w-]*[a-z])[\w-]{21}[AQgw](?![\w-])", "ID"),
    (rf"\b(?!{_FIXED_DAYS})20\d\d-\d\d-\d\d[T ]\d\d:\d\d(:[\d.]+)?(Z|[+-]\d\d:?\d\d)?", "TIME"),
    (r"\b\d[\d,.]* ?(ms|s|seconds?|bytes|B|[kKMG]i?B)\b", "AMOUNT"),
    (rf"\b{re.escape(barnabas.__version__)}\b", "VERSION"),
]
_RETRY = re.compile("(times in a row|cannot be reached,) and is tried again")
_OF_A_NODE = tuple(
    f"barnabas.{each}" for each in ("server", "request", "host", "quorum", "controller")
)
"""These loggers warn of a busy machine."""


def steady(text):
    """A message without what changes from run to run: addresses, ids, times, sizes and line ends."""
    text = text.replace(str(Path.cwd()), ".")
    for pattern, word in _CHANGING:
        text = re.sub(pattern, word, text)
    return " ".join(text.split())


class Chance(Random):
    """The seed's generator. A `thorough` run does all the work, of which CI has time for a part."""

    thorough = False

    def some(self, items, number):
        """So many of the items, or all of them in a thorough run."""
        items = list(items)
        return items if self.thorough else self.sample(items, number)


class Seen:
    """The observations of one run, as `{kind: {name: value}}`."""

    def __init__(self):
        self.found = {
            kind: {} for kind in ("result", "error", "warnings", "count", "right", "wrong")
        }

    def _add(self, kind, name, value):
        assert name not in self.found[kind], f"the {kind} {name} is recorded twice"
        self.found[kind][name] = value

    def result(self, name, value):
        """An answer, which must be the same on both sides. What JSON lacks becomes its `repr`."""
        self._add("result", name, json.loads(json.dumps(value, default=repr)))

    def checked(self, name, value, *, right):
        """A result that the scenario can judge. An error must not become a wrong answer."""
        self.result(name, value)
        self._add("right" if value == right else "wrong", name, repr(right))

    def error(self, name, text):
        """A failure that may be mended. It stands in place of everything under this name."""
        self._add("error", name, steady(text))

    def refusal(self, name, text):
        """A failure that protects the user, and so must stay."""
        self.result(name, f"refused: {steady(text)}")

    def warnings(self, name, texts):
        """Which warnings came, without what timing decides: order, numbers, and retried requests."""
        kept = (steady(each) for each in texts if not _RETRY.search(each))
        found = {re.sub(r"\b\d[\d,.]*\b", "N", each) for each in kept}
        self._add("warnings", name, sorted(found))

    def count(self, name, number, *, noise=0):
        """A cost, which must not double. Timing alone may add up to `noise`."""
        self._add("count", name, [number, noise])

    @contextmanager
    def attempt(self, name, errors=Exception, *, refused=False):
        """Record the block's exception, as a refusal if one is meant. Any other ends the run."""
        try:
            yield
        except errors as error:
            (self.refusal if refused else self.error)(name, f"{type(error).__name__}: {error}")

    @contextmanager
    def logged(self, name):
        """Record the warnings that our libraries log in this process during the block."""
        texts, handler = [], logging.Handler(logging.WARNING)
        handler.emit = lambda record: texts.append(record.getMessage())
        handler.addFilter(lambda record: not record.name.startswith(_OF_A_NODE))
        logging.getLogger("barnabas").addHandler(handler)
        try:
            yield
        finally:
            logging.getLogger("barnabas").removeHandler(handler)
            self.warnings(name, texts)


def main(scenario, job, file):
    given, seen = json.loads(job), Seen()
    assert Path(barnabas.__file__).is_relative_to(given["source"]), barnabas.__file__
    module, _, function = scenario.partition(".")
    run = getattr(import_module(f"tests.compare.scenarios.{module}"), function)
    chance = Chance(f"{module} {given['seed']}")
    chance.thorough = given["seed"] != FIXED
    run(seen, chance, *given["arguments"])
    Path(file).write_text(json.dumps(seen.found, indent=1, ensure_ascii=False), "utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
