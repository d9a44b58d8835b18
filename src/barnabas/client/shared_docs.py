"""Gives the blocking clients the docstrings of the asyncio ones, so that each is written once."""

import inspect
import re
from collections.abc import Callable
from typing import TypeVar

C = TypeVar("C", bound=type)
_POINTER = re.compile(r"As `barnabas\.\w+\.(\w+)`\.\s*(.*)", re.DOTALL)


def docs_from(source: type) -> Callable[[C], C]:
    """Return a class decorator that copies method docstrings from the class `source`.

    It replaces each docstring of the form "As `barnabas.Class.method`." with the docstring of that
    method of `source`, without the words `await` and `async`. Any text after the "As ..." sentence
    is kept, and becomes the second paragraph.
    """

    def expand(cls: C) -> C:
        for member in vars(cls).values():
            if not isinstance(member, property) and not inspect.isfunction(member):
                continue
            if pointer := _POINTER.match(inspect.getdoc(member) or ""):
                text = inspect.getdoc(getattr(source, pointer[1])) or ""
                text = re.sub(r"\(await (.*)\)(?=[.\[])", r"\1", text)
                summary, _, rest = re.sub(r"\b(await|async) ", "", text).partition("\n\n")
                member.__doc__ = "\n\n".join(filter(None, (summary, pointer[2], rest)))
        return cls

    return expand
