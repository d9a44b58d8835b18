"""Looks up the schema of a Protobuf record, without making its reader depend on the registry.

The schema is only needed to notice fields that have moved. So each request runs in a thread, and
records wait for it only briefly. Until it succeeds they are read by number, and it is repeated in the
background. Deserializers with the same client share this state, so an outage costs them one wait.
"""

from collections.abc import Callable
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from functools import lru_cache
from math import inf
from typing import Any, Final

from barnabas.host.background import Latch, Thread
from barnabas.host.clock import monotonic_ms
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import RegistryUnavailable, SchemaNotFound
from barnabas.serialization.registry.subjects import MAX_SUBJECTS
from barnabas.telemetry import get_logger

WAIT_MS: Final = 2_000
RETRY_MS: Final = 30_000
_OUTAGE_MS: Final = 300_000
"""How long after a failure the registry counts as down, unless it responds."""
_UNCHECKED: Final = "Records of schema %s are read by field numbers, unchecked: %s"
_log = get_logger("barnabas.serialization")


@dataclass
class _Outage:
    failed_ms: float = -inf
    """When the registry last failed, or was last tried again. A response resets it."""


class Lookup:
    """Finds the parser for one schema, topic and class. `parse` is None until it is known."""

    def __init__(
        self, registry: RegistryClient, kind: Any, schema_id: int | str, _topic: str
    ) -> None:
        self.parse: Callable[[bytes], Any] | None = None
        self._registry, self._kind, self._id = registry, kind, schema_id
        self._outage, self._done = _outage_of(registry), Latch()
        self._asked_ms = self._deadline_ms = -inf
        self._problem, self._has_warned = "the registry does not respond", False

    def waits(self) -> bool:
        """Whether `parser` would block."""
        if self._done.is_set:
            return False
        now = monotonic_ms()
        is_first = self._asked_ms == -inf and now >= self._outage.failed_ms + _OUTAGE_MS
        return is_first or now < self._deadline_ms

    def parser(self, subject: Callable[[], str]) -> Callable[[bytes], Any]:
        """Return the parser for the next record, and start a request if one is due."""
        now = monotonic_ms()
        if now >= max(self._asked_ms, self._outage.failed_ms) + RETRY_MS:
            if self.waits():
                self._deadline_ms = now + WAIT_MS
            elif self._outage.failed_ms > -inf:
                self._outage.failed_ms = now
            self._asked_ms = now
            with suppress(RuntimeError):  # The process can start no thread.
                Thread(
                    target=self._ask, args=[subject], name="barnabas-schema", daemon=True
                ).start()
        if now < self._deadline_ms and not self._done.wait((self._deadline_ms - now) / 1000):
            self._outage.failed_ms, self._deadline_ms = now, -inf
        if (parse := self.parse) is None and not self._has_warned:
            self._has_warned = True
            _log.warning(_UNCHECKED, self._id, self._problem)
        return parse or self._kind.FromString

    def _ask(self, subject: Callable[[], str]) -> None:
        from barnabas.serialization.registry.any_format import file_descriptor
        from barnabas.serialization.registry.protobuf_versions import class_parser

        is_down = False
        try:
            # The copy shares the caches but not the lock, so a slow request holds up no other call.
            registry = copy(self._registry)
            try:
                schema = registry.schema(self._id, "serialized", subject=subject())
            except SchemaNotFound:  # The record may have been copied from another topic.
                schema = registry.schema(self._id, "serialized")
            self.parse = class_parser(file_descriptor(registry, schema), self._id, self._kind)
        except Exception as error:
            self._problem, is_down = str(error), isinstance(error, RegistryUnavailable)
        self._outage.failed_ms = monotonic_ms() if is_down else -inf
        self._done.set()


lookup: Final = lru_cache(maxsize=MAX_SUBJECTS)(Lookup)


@lru_cache(maxsize=MAX_SUBJECTS)
def _outage_of(_registry: RegistryClient) -> _Outage:
    return _Outage()
