"""Log levels under log4j's names, for `/admin/loggers`."""

from __future__ import annotations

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
    """The loggers of this process."""

    def __init__(self) -> None:
        self._modified: dict[str, int] = {}

    def all(self) -> dict[str, Any]:
        """The level of each logger and when it was last set."""
        found = {}
        for name in sorted({"root", *logging.root.manager.loggerDict}):
            number = logging.getLogger(name).getEffectiveLevel()
            level = next((text for text, value in LEVELS.items() if value >= number), "OFF")
            found[name] = {"level": level, "last_modified": self._modified.get(name)}
        return found

    def set(self, namespace: str, level: str) -> list[str]:
        """Set a logger and those below it. Returns their names."""
        below = [n for n in self.all() if namespace == "root" or n.startswith(f"{namespace}.")]
        names = sorted({namespace, *below})
        for name in names:
            logging.getLogger(name).setLevel(LEVELS[level])
            self._modified[name] = wall_ms()
        return names
