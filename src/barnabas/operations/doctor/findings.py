"""The doctor's findings. Each has a severity, a description and a suggested fix."""

from enum import IntEnum
from typing import NamedTuple


class Level(IntEnum):
    """The severity of a finding, in ascending order."""

    OK = 0
    NOTE = 1
    """Worth knowing, but no action is needed."""
    WARNING = 2
    """Something works, but is likely to cause trouble."""
    ERROR = 3
    """Something does not work, or breaks a guarantee."""


class Finding(NamedTuple):
    """The result of one check. `fix` is empty if no action is needed."""

    level: Level
    area: str
    text: str
    fix: str = ""


def ok(area: str, text: str) -> Finding:
    """Return the finding for a check that passed."""
    return Finding(Level.OK, area, text)


def note(area: str, text: str) -> Finding:
    """Return a finding that is worth knowing but needs no action."""
    return Finding(Level.NOTE, area, text)


def warning(area: str, text: str, fix: str) -> Finding:
    """Return a finding about something that should be changed."""
    return Finding(Level.WARNING, area, text, fix)


def error(area: str, text: str, fix: str) -> Finding:
    """Return a finding about something that must be changed."""
    return Finding(Level.ERROR, area, text, fix)
