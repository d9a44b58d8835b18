"""Reads and sets log levels for `/admin/loggers`, with log4j's names for the levels."""

import logging
from typing import Any, Final

from barnabas.host.clock import wall_ms

LEVELS: Final = {
    "ALL": 1,
    "TRACE": 5,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERROR": logging.ERROR,
    "FATAL": logging.CRITICAL,
    "OFF": 100,
}


class LogLevels:
    """The levels of this process's loggers, and when the REST API last changed each of them."""

    def __init__(self) -> None:
        self._modified: dict[str, int] = {}

    def all(self) -> dict[str, Any]:
        """Return each logger's level and the time when it was last set."""
        found = {}
        for name in sorted({"root", *logging.root.manager.loggerDict}):
            number = logging.getLogger(name).getEffectiveLevel()
            level = next((text for text, value in LEVELS.items() if value >= number), "OFF")
            found[name] = {"level": level, "last_modified": self._modified.get(name)}
        return found

    def set(self, namespace: str, level: str) -> list[str]:
        """Set the level of the logger `namespace` and its descendants. Return their names."""
        below = [n for n in self.all() if namespace == "root" or n.startswith(f"{namespace}.")]
        names = sorted({namespace, *below})
        for name in names:
            logging.getLogger(name).setLevel(LEVELS[level])
            self._modified[name] = wall_ms()
        return names
