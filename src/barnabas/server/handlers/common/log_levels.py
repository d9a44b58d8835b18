"""Reads and changes the levels of the process's loggers, as BROKER_LOGGER configs (KIP-412).

Levels have Kafka's names. A change takes effect immediately, applies to every node in the process,
and lasts until the process ends. Clients see the existing Barnabas loggers and `root`. A logger
that has no level set inherits the level of `root`.
"""

import logging
from collections.abc import Sequence
from typing import Final

from barnabas.server.metadata.controller.config_changes import Operation
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.incremental_alter_configs_request import AlterableConfig

log = get_logger("barnabas.server")

ROOT: Final = "root"
_OURS: Final = "barnabas"
LEVELS: Final = {
    "TRACE": 5,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERROR": logging.ERROR,
    "FATAL": logging.CRITICAL,
}
"""Python's number for each of Kafka's level names, in ascending order."""


def levels() -> dict[str, str]:
    """Every logger with its effective level."""
    names = [name for name in logging.Logger.manager.loggerDict if name.startswith(f"{_OURS}.")]
    found = {name: _name(logging.getLogger(name)) for name in sorted([_OURS, *names])}
    return found | {ROOT: _name(logging.getLogger())}


def _name(logger: logging.Logger) -> str:
    """The most severe of Kafka's levels that is not above the logger's."""
    number = logger.getEffectiveLevel()
    return next((name for name in reversed(LEVELS) if LEVELS[name] <= number), "TRACE")


def check(changes: Sequence[AlterableConfig]) -> None:
    """Validate all changes of one request, without applying any.

    Raises:
        KafkaError: INVALID_CONFIG for an unknown logger or level. INVALID_REQUEST for an operation
            other than SET and DELETE, or for deleting the level of `root`.
    """
    known = levels()
    for change in changes:
        operation = change.config_operation
        if operation not in (Operation.SET, Operation.DELETE):
            raise KafkaError(
                ErrorCode.INVALID_REQUEST,
                f"Operation {operation} does not apply to the level of a logger.",
            )
        if change.name not in known:
            raise KafkaError(ErrorCode.INVALID_CONFIG, f"There is no logger {change.name}.")
        if operation == Operation.SET and change.value not in LEVELS:
            raise KafkaError(
                ErrorCode.INVALID_CONFIG,
                f"{change.value} is no level of a logger; the levels are {', '.join(LEVELS)}.",
            )
        if operation == Operation.DELETE and change.name == ROOT:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"{ROOT} must have a level.")


def apply(changes: Sequence[AlterableConfig]) -> None:
    """Apply changes that have passed `check`."""
    for change in changes:
        logger = logging.getLogger(None if change.name == ROOT else change.name)
        if change.config_operation == Operation.SET:
            logger.setLevel(LEVELS[change.value or ""])
            text = "the level of logger %s is %s from now on"
            fields = {"event": "log_level", "target": change.name}
            log.warning(text, change.name, change.value, extra=fields)
        else:
            logger.setLevel(logging.NOTSET)
            log.warning("logger %s has no level of its own any more", change.name)
