"""Parses command lines as Java's tools do.

Most of them use jopt-simple: a flag has one dash or two, its value follows `=` or is the next argument, and
other arguments are ignored. Older releases also took a unique prefix of a flag, so that works too.
`kafka-cluster` and `kafka-storage` use argparse4j, which is a port of `argparse`.
"""

import argparse
import re
import textwrap
from collections.abc import Sequence
from typing import Final, NoReturn

from barnabas import __version__
from barnabas.cli.scripts.output import say, warn
from barnabas.operations.exits import Failure

KAFKA_VERSION: Final = "4.4.0"
CONNECTION: Final = "bootstrap-server=HOST:PORT command-config=FILE zookeeper=HOST:PORT"


class Finished(Exception):
    """Ends the script with the exit code `code`. Any output has already been printed."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class Flags:
    """The parsed flags of one command line, looked up by their names without dashes.

    `known` lists the valid flags, separated by spaces: `name` takes no value, `name=VALUE` needs
    one, and `name=[VALUE]` may have one. For an invalid command line, the constructor prints the
    reason and the usage, and raises `Finished`.

    Methods with a parameter `names` or `others` take several flag names, separated by spaces.
    """

    def __init__(self, purpose: str, known: str, arguments: Sequence[str]) -> None:
        entries = (entry.partition("=") for entry in f"{known} help version".split())
        self._known = {name: value for name, _, value in entries}
        self._given: list[tuple[str, str]] = []
        left = list(arguments)
        while left:
            self._take(left)
        if not arguments or "help" in self:
            self.refuse(purpose)
        if "version" in self:
            say(KAFKA_VERSION)
            warn(f"This script is part of Barnabas {__version__}.")
            raise Finished(0)

    def _take(self, left: list[str]) -> None:
        word = left.pop(0)
        if not _is_flag(word):
            # The argument is not printed, because it may be the rest of an unquoted password.
            warn("WARN An argument that belongs to no option is ignored.")
            return
        typed, equals, value = word.lstrip("-").partition("=")
        name = self._complete(typed)
        takes = self._known[name]
        if not takes:
            value = ""
        elif not equals and takes.startswith("["):
            value = left.pop(0) if left and not _is_flag(left[0]) else ""
        elif not equals:
            if not left:
                self.refuse(f"Option {name} requires an argument")
            value = left.pop(0)
        self._given.append((name, value))

    def _complete(self, typed: str) -> str:
        names = [typed] if typed in self._known else [n for n in self._known if n.startswith(typed)]
        if len(names) != 1:
            self.refuse(f"{typed} is not a recognized option")
        return names[0]

    def __contains__(self, name: str) -> bool:
        return bool(self.in_order(name))

    def among(self, names: str) -> list[str]:
        """Return those of `names` that are on the command line."""
        return [name for name in names.split() if name in self]

    def in_order(self, names: str) -> list[tuple[str, str]]:
        """Return each use of these flags with its value, in the order of the command line."""
        return [(name, value) for name, value in self._given if name in names.split()]

    def all(self, names: str) -> list[str]:
        """Return every value of a repeatable flag. `names` are its alternative spellings."""
        return [value for _, value in self.in_order(names)]

    def get(self, names: str) -> str | None:
        """Return a flag's value, or None if it is absent. Raises `Failure` if it is given twice."""
        values = self.all(names)
        if len(values) > 1:
            name = self.among(names)[0]
            raise Failure(f"Found multiple arguments for option {name}, but you asked for only one")
        return values[0] if values else None

    def number(self, name: str) -> int | None:
        """Like `get`, but parse the value as an integer that fits into 64 bits."""
        text = self.get(name)
        if text is None:
            return None
        if not re.fullmatch(r"[+-]?[0-9]{1,19}", text) or abs(int(text)) >> 63:
            raise Failure(f"Cannot parse argument '{text}' of option {name}")
        return int(text)

    def require(self, name: str) -> None:
        """Refuse a command line without this flag."""
        if name not in self:
            self.refuse(f'Missing required argument "[{name}]"')

    def exclude(self, name: str, others: str) -> None:
        """Refuse a command line that has both the flag `name` and one of `others`."""
        for other in self.among(others):
            if name in self and other != name:
                self.refuse(f'Option "[{name}]" can\'t be used with option "[{other}]"')

    def action(self, names: str, message: str) -> str:
        """Return the one flag among `names` that was given.

        Refuses the command line if it has none of these flags, or several.
        """
        found = self.among(names)
        if len(found) != 1:
            self.refuse(f"Command must include exactly one action: {message}")
        return found[0]

    def refuse(self, message: str) -> NoReturn:
        """Print the message and the usage, and end the script."""
        flags = (f"--{name}={value}".rstrip("=") for name, value in sorted(self._known.items()))
        usage = textwrap.fill("  ".join(flags), 100, break_on_hyphens=False)
        warn(f"{message}\n\nBarnabas's version of this script has these options:\n{usage}")
        raise Finished(1)


def _is_flag(word: str) -> bool:
    return word.startswith("-") and bool(word.strip("-"))


class Parser(argparse.ArgumentParser):
    """An `argparse` parser that exits with 1 instead of 2 on errors, as argparse4j does."""

    def exit(self, status: int = 0, message: str | None = None) -> NoReturn:
        """Print `message` if there is one, and end the script by raising `Finished`."""
        if message:
            warn(message.rstrip())
        raise Finished(min(status, 1))
