"""Looks up the schema of a Protobuf record, without making its reader depend on the registry.

The schema shows whether the record is of the reader's type. Each request runs in a thread, and
records wait for it only briefly. Until it succeeds they are read unchecked, and it is repeated in the
background. All deserializers of a process that ask the same registry share this state, so a schema
costs them one request, and an outage one wait. The state holds no client.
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
from barnabas.security.errors import is_refused_login
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import PROTOBUF, RegistryUnavailable, SchemaNotFound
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


@dataclass
class _Fetched:
    """A schema's format, and the FileDescriptor if that is Protobuf."""

    format: str = ""
    file: Any = None


class Lookup:
    """Finds the parsers for one schema and class. `parsers` has one for each message seen so far."""

    def __init__(self, registry: bytes, context: str, schema_id: int | str, kind: Any) -> None:
        from barnabas.serialization.registry.protobuf_classes import namesake

        self.parsers: dict[tuple[int, ...], Callable[[bytes], Any]] = {}
        self._kind, self._id = kind, schema_id
        self._outage, self._done = _outage_of(registry), Latch()
        self._asked_ms = self._deadline_ms = -inf
        self._problem, self._is_down = "the registry does not respond", True
        self._has_warned = False
        self._shared, self._own = _fetched(registry, context, schema_id), _Fetched()
        # A test's registry may get the address of an earlier one, with other schemas under the same
        # ids. So a file that was fetched for another class counts only if it has this message.
        if self._shared.file and namesake(self._shared.file, kind.DESCRIPTOR):
            self._own = copy(self._shared)
            self._done.set()

    def waits(self) -> bool:
        """Whether `parser` would block."""
        if self._done.is_set:
            return False
        now = monotonic_ms()
        is_first = self._asked_ms == -inf and now >= self._outage.failed_ms + _OUTAGE_MS
        return is_first or now < self._deadline_ms

    def parser(
        self, registry: RegistryClient, subject: str, path: tuple[int, ...], own: tuple[int, ...]
    ) -> Callable[[bytes], Any]:
        """Return the parser for a record of the message at `path`. The class's is at `own`.

        Raises `ValueError` for a record of another type. If the schema is not known, but the paths
        suggest another type, the error is the one with which the request failed.
        """
        from barnabas.serialization.registry.protobuf_classes import class_parser

        if not self._own.format:
            self._wait(registry, subject)
        if (found := self._own).file:
            self.parsers[path] = class_parser(found.file, self._id, path, self._kind)
            return self.parsers[path]
        if found.format:
            raise ValueError(f"schema {self._id} is of type {found.format}, not {PROTOBUF}")
        if path != own:
            failure = RegistryUnavailable if self._is_down else ValueError
            name = self._kind.DESCRIPTOR.full_name
            raise failure(
                f"schema {self._id} must show that the record is a {name}: {self._problem}"
            )
        if not self._has_warned:
            self._has_warned = True
            _log.warning(_UNCHECKED, self._id, self._problem)
        return self._kind.FromString  # type: ignore[no-any-return]

    def _wait(self, registry: RegistryClient, subject: str) -> None:
        """Start a request if one is due, and wait for the first one."""
        now = monotonic_ms()
        if now >= max(self._asked_ms, self._outage.failed_ms) + RETRY_MS:
            if self.waits():
                self._deadline_ms = now + WAIT_MS
            elif self._outage.failed_ms > -inf:
                self._outage.failed_ms = now
            self._asked_ms = now
            with suppress(RuntimeError):  # The process can start no thread.
                Thread(
                    target=self._ask, args=[registry, subject], name="barnabas-schema", daemon=True
                ).start()
        if now < self._deadline_ms and not self._done.wait((self._deadline_ms - now) / 1000):
            self._outage.failed_ms, self._deadline_ms = now, -inf

    def _ask(self, registry: RegistryClient, subject: str) -> None:
        from barnabas.serialization.registry.any_format import file_descriptor

        try:
            # The copy shares the caches but not the lock, so a slow request holds up no other call.
            registry = copy(registry)
            try:
                schema = registry.schema(self._id, "serialized", subject=subject)
            except SchemaNotFound:  # The record may have been copied from another topic.
                schema = registry.schema(self._id, "serialized")
            file = file_descriptor(registry, schema) if schema.kind == PROTOBUF else None
            self._shared.file, self._is_down = file, False
            self._own = _Fetched(schema.kind, file)
        except Exception as error:
            self._problem, self._is_down = str(error), isinstance(error, RegistryUnavailable)
            self._is_down |= is_refused_login(error)
        self._outage.failed_ms = monotonic_ms() if self._is_down else -inf
        self._done.set()


lookup: Final = lru_cache(maxsize=MAX_SUBJECTS)(Lookup)


@lru_cache(maxsize=MAX_SUBJECTS)
def _fetched(_registry: bytes, _context: str, _schema_id: int | str) -> _Fetched:
    return _Fetched(PROTOBUF)


@lru_cache(maxsize=MAX_SUBJECTS)
def _outage_of(_registry: bytes) -> _Outage:
    return _Outage()
